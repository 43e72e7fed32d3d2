//! The rows of search indexes, in family `default`.
//!
//! Each store derives them from its own keys. No log, snapshot or backup holds them.
//!
//! ```text
//! "search/" · namespace u32 · index u64 · kind u8 · the rest, by kind
//! ```
//!
//! | [`Kind`] | the rest | value |
//! | --- | --- | --- |
//! | definition | | the words of FT.CREATE |
//! | header | | [`Header`] |
//! | key | user key | [`Entries`]: the document's ID, and all that is indexed of it |
//! | summary | ID | [`Summary`]: its key and sort values |
//! | sizes | block | [`Size`] of 256 IDs |
//! | term, stem, missing | field · term · 0 · block | [`Posting`]s of 1,024 IDs |
//! | number | field · number · ID | empty |
//! | place | field · latitude · longitude · ID | empty |
//! | deadline | time · field · slot · ID | empty |
//! | codes | field · block | the first vector of each document, in one byte per dimension |
//! | further codes | field · block · ID | the other vectors of one document |
//! | links | field · [`VectorId`] | the neighbours in each layer of the graph |
//! | start | field | the [`VectorId`] at which a search enters the graph |
//!
//! Further rows belong to the store: [`PREFIXES`], [`QUEUE`] and the [`BACKLOG`].

mod key;
mod value;
mod vector;

pub(crate) use self::key::read_key;
pub use self::key::{
    BACKLOG, HIDDEN, IndexId, Kind, PREFIXES, QUEUE, ROWS, SCORE, WHOLE_KEY, backlog_key,
    decode_backlog_key, is_row,
};
pub(crate) use self::value::read_value;
pub use self::value::{
    Entries, Header, POSTINGS_PER_BLOCK, Posting, Queue, SIZES_PER_BLOCK, Size, SortValue, Summary,
    decode_id, decode_strings, encode_strings,
};
pub use self::vector::{VectorId, decode_links, encode_links};
