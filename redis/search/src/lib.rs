#![doc = include_str!("../README.md")]
//!
//! ```text
//! Documents ──► Index::update ──► Batch ──► your store ──► Rows ──► Search::run ──► Part ──► Reply
//! ```
//!
//! # Modules
//!
//! A module uses only those above it in this list:
//!
//! | module | what it is |
//! | --- | --- |
//! | `error`, `memory`, `limits`, `words` | errors, limits, and reading arguments |
//! | `source`, `keys` | the caller's rows and documents, and the keys of index rows |
//! | `json` | the JSON values of a document |
//! | `text`, `geo`, `vector` | words and patterns; positions; distances, codes and the graph |
//! | `definition`, `alter` | FT.CREATE and FT.ALTER |
//! | `extract` | what is indexed of a document |
//! | `index` | updates, the backfill, and a check of all rows |
//! | `query` | the query language |
//! | `figures`, `part` | one store's sizes and counts, and its result |
//! | `aggregate` | the steps of FT.AGGREGATE |
//! | `filter` | the expression of an index's FILTER; `definition` calls down to compile it |
//! | `excerpt` | HIGHLIGHT and SUMMARIZE |
//! | `search` | the arguments of FT.SEARCH and FT.AGGREGATE |
//! | `run` | matching, scoring and ranking |
//! | `reply` | merging the parts into a reply |
//! | `info` | the reply to FT.INFO |
//! | `schema`, `hits` | definitions, searches and results for Rust programs |
//!
//! # Invariants
//!
//! * A search returns its whole result or an error. Only a graph approximates.
//! * A reply depends only on the documents, not on their IDs or on how slots are shared out among
//!   stores. A graph is the exception again.
//! * Whatever a search keeps is counted in its [`Memory`], until it is dropped.
//! * Any change to what is indexed of a document needs a new [`VERSION`].

mod aggregate;
mod alter;
mod definition;
mod error;
mod excerpt;
mod extract;
mod figures;
mod filter;
mod geo;
mod hits;
mod index;
mod info;
mod json;
mod keys;
mod limits;
mod memory;
mod part;
mod query;
mod reply;
mod run;
mod schema;
mod search;
mod source;
mod text;
mod vector;
mod words;

pub use definition::Definition;
pub use error::{Error, Result};
pub use hits::{Hit, Hits, Order, Query};
pub use index::Index;
pub use info::{Facts, Usage};
pub use memory::{Held, Memory};
pub use part::Part;
pub use reply::Table;
pub use run::Scope;
pub use schema::{Field, Schema};
pub use search::Search;
pub use source::{Batch, Document, Documents, KeyType, Rows, Visit};
pub use vector::Metric;
pub use vector::nodes::Cache;

/// The version of the tokenizer, the stemmers and the rows. Rebuild an index of another one.
pub const VERSION: u32 = 4;
