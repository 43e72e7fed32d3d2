#![doc = include_str!("../README.md")]
//!
//! # Modules
//!
//! Each module uses only those above it:
//!
//! | module | what it is |
//! | --- | --- |
//! | `value`, `error` | keys and elements; why bytes are refused |
//! | `format`, `checksum` | type bytes, opcodes and versions; CRC-64 |
//! | `input`, `lzf`, `string` | numbers and lengths; decompression; strings |
//! | `packed` | listpacks, ziplists, zipmaps and intsets |
//! | `decode`, `encode` | one value to elements, and back |
//! | `libraries` | function libraries, and their payloads |
//! | `module` | what a module keeps outside the keyspace |
//! | `reader`, `writer`, `dump` | files and payloads |

#![deny(clippy::arithmetic_side_effects)]

mod checksum;
mod decode;
mod dump;
mod encode;
mod error;
mod format;
mod input;
mod libraries;
mod lzf;
mod module;
mod packed;
mod reader;
mod string;
mod value;
mod writer;

pub use dump::{Dump, DumpBuilder};
pub use error::Error;
pub use format::needs_redis_8_8;
pub use libraries::{dump_libraries, parse_libraries};
pub use module::{ModuleData, ModuleField};
pub use reader::{Item, Reader};
pub use value::{
    Consumer, Difference, Element, Group, Id, KeyHead, Pending, StreamInfo, Unsupported, ValueType,
};
pub use writer::Writer;
