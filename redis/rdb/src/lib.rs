//! Redis's serialisation: RDB files and the payloads of DUMP and RESTORE.
//!
//! ```text
//! file      "REDIS0010" · (database | expiry | type · key · value | …)* · 0xff · CRC-64
//! payload   type · value · version 2 · CRC-64
//! ```
//!
//! A value is handed over as a sequence of [`Element`]s, whatever its encoding, so a key never has
//! to fit into memory. [`Reader`] and [`Dump`] produce elements; [`Writer`] and [`DumpBuilder`]
//! consume them.
//!
//! ```
//! use neokv_rdb::{Element, Error, KeyHead, ValueType, Reader, Item, Writer};
//!
//! let key = KeyHead::new(0, b"queue".to_vec(), None, ValueType::List);
//! let mut writer = Writer::new(Vec::new());
//! writer.begin_key(&key, 1)?;
//! writer.push(Element::Member(b"job"))?;
//! let file = writer.finish()?;
//!
//! let mut reader = Reader::new(&file[..], 1 << 20)?;
//! assert_eq!(reader.next_item()?, Some(Item::Key(key)));
//! reader.elements(|element| {
//!     assert_eq!(element, Element::Member(b"job"));
//!     Ok::<(), Error>(())
//! })?;
//! assert_eq!(reader.next_item()?, None);
//! # Ok::<(), Error>(())
//! ```
//!
//! It reads RDB versions 1 to 14 (Redis up to 8.8, Valkey up to 8) and 80 (Valkey 9), and writes
//! version 10, which Redis 7.0 and everything later loads. Version 10 cannot hold the expiry of
//! hash fields, so a payload or file that has any gets version 80. The methods that end in
//! `with_expiry` carry those times. One with a stream entry that [`needs_redis_8_8`] gets
//! version 14.
//!
//! # Limits
//!
//! No length in the input is trusted: memory is allocated for bytes that were read or decompressed.
//! The caller gives a limit, and these must each fit into it, or [`Error::TooLarge`] is returned:
//!
//! * a key, a field, a member, a list element or a JSON document;
//! * a compact encoding, such as a listpack, which Redis keeps at a few kilobytes by default;
//! * a stream entry, with 32 bytes for each of its fields and values;
//! * a consumer group, with 64 bytes for each of its consumers and pending entries.
//!
//! A string value has no limit, because it arrives in parts. Repeated fields and members are not
//! detected, as that takes memory for the whole key. What has no [`Element`] is reported as
//! [`Unsupported`], and a value that is repaired or lacks a part as a [`Difference`]. The source of
//! a function library is available from [`Reader::library`].
//!
//! RESTORE decodes payloads during apply. A change to what [`Dump`] accepts or yields therefore
//! needs a new format level.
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
