//! Why bytes cannot be read or written.

use std::io;

use crate::value::Unsupported;

/// A failure to read or write. The reader or writer must not be used afterwards.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The underlying stream failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The input does not begin like an RDB file.
    #[error("not an RDB file: it does not begin with REDIS or VALKEY and a version")]
    NotRdb,
    /// The input was written by a newer server.
    #[error("RDB version {0} is not supported; versions 1 to 15 and Valkey's 80 are")]
    Version(u16),
    /// The input ends early, or a length in it is false.
    #[error("the data is truncated, or a length in it is corrupt")]
    Truncated,
    /// The CRC-64 at the end is not that of the data.
    #[error("the checksum does not match")]
    Checksum,
    /// The input breaks this rule of the format.
    #[error("the data is corrupt: {0}")]
    Corrupt(&'static str),
    /// A type or opcode whose length cannot be known, so it cannot be skipped either.
    #[error("unknown type or opcode {0}")]
    UnknownType(u8),
    /// Something that must be in memory at once exceeds the limit, which is this many bytes.
    #[error("an element exceeds the limit of {0} bytes, or its length is corrupt")]
    TooLarge(usize),
    /// A value, or a part of one, has no elements. A file reports a whole value as a record.
    #[error("{0} is not supported")]
    Unsupported(Unsupported),
    /// The elements given to a writer do not match their value's type, size or order.
    #[error("invalid value: {0}")]
    Invalid(&'static str),
}

pub(crate) type Result<T> = std::result::Result<T, Error>;
