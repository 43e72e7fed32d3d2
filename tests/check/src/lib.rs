#![doc = include_str!("../README.md")]
//!
//! # The modules
//!
//! Each uses only those above it; a test of the workspace holds that.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`history`] | what clients wrote down, and its text |
//! | [`model`] | what a key of Redis does |
//! | [`search`] | looks for an order that explains a history |

pub mod history;
pub mod model;
pub mod search;
