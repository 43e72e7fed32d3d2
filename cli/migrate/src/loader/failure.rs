//! The errors of reading a source.

use crate::error::{ErrorKind, MigrateError};

/// The cause of an I/O error that is a fault of compressed data, and not of the system.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadGzip {
    #[error("the gzip data is truncated")]
    Truncated,
    #[error("the gzip data is corrupt: {0}")]
    Corrupt(std::io::Error),
}

/// Why a source was not read to its end.
pub(crate) enum Failure {
    /// Its bytes are wrong, or cannot be read.
    Input(neokv_rdb::Error),
    Other(MigrateError),
}

impl From<neokv_rdb::Error> for Failure {
    fn from(error: neokv_rdb::Error) -> Failure {
        Failure::Input(error)
    }
}

impl From<MigrateError> for Failure {
    fn from(error: MigrateError) -> Failure {
        Failure::Other(error)
    }
}

impl Failure {
    /// The error for the source `place`. `at` says how far that was read.
    pub(crate) fn locate(self, place: &str, at: &str) -> MigrateError {
        use neokv_rdb::Error::{Io, NotRdb, TooLarge, UnknownType, Version};
        let error = match self {
            Failure::Input(error) => error,
            Failure::Other(error) => return error,
        };
        let (code, hint): (ErrorKind, &'static str) = match error {
            Io(ref error) if error.get_ref().is_some_and(|cause| cause.is::<BadGzip>()) => {
                (ErrorKind::Rdb, "check the file with gzip -t, or copy the source again")
            }
            NotRdb => (ErrorKind::Rdb, "unpack an archive, or any compression but gzip, first"),
            Io(_) => (ErrorKind::System, "fix the cause above, then run the import again"),
            TooLarge(_) => (ErrorKind::Rdb, "if the source is intact, raise --max-element-size"),
            Version(_) | UnknownType(_) => {
                (ErrorKind::Rdb, "use data of Redis 8.10, Valkey 9.1 or an earlier release")
            }
            _ => (ErrorKind::Rdb, "check a file with redis-check-rdb, or copy the source again"),
        };
        let (place, why) = (place.to_owned(), format!("{at}: {error}"));
        MigrateError::Failed { code, what: "failed to read the RDB data", place, why, hint }
    }
}
