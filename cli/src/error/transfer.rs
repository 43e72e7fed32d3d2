//! Errors to and from `neokv_backup` and `neokv_migrate`.

use neokv_inspect::transfer_error::{CallerError, ErrorKind, TransferError};

use super::CliError;
use crate::code::Code;

impl From<TransferError> for CliError {
    fn from(error: TransferError) -> CliError {
        match error {
            TransferError::Usage { what, why, hint } => CliError::Usage { what, why, hint },
            TransferError::Local { what, why } => CliError::Local { what, why },
            TransferError::Failed { code, what, place, why, hint } => {
                CliError::Transfer { code: code_of(code), what, place, why, hint }
            }
            TransferError::Inspect(error) => CliError::Inspect(error),
            TransferError::Redis { address, why } => CliError::Redis { address, why },
            TransferError::Runtime(error) => CliError::Runtime(error),
            TransferError::Caller(error) => CliError::returned(error),
        }
    }
}

fn code_of(kind: ErrorKind) -> &'static Code {
    match kind {
        ErrorKind::Location => &Code::LOCATION,
        ErrorKind::Missing => &Code::MISSING,
        ErrorKind::BadBackup => &Code::BAD_BACKUP,
        ErrorKind::NewerBackup => &Code::NEWER_BACKUP,
        ErrorKind::NotEmpty => &Code::NOT_EMPTY,
        ErrorKind::Unfit => &Code::UNFIT,
        ErrorKind::Unfinished => &Code::UNFINISHED,
        ErrorKind::CannotOpen => &Code::CANNOT_OPEN,
        ErrorKind::Unreachable => &Code::UNREACHABLE,
        ErrorKind::NoAnswer => &Code::NO_ANSWER,
        ErrorKind::Rdb => &Code::RDB,
        ErrorKind::Redis => &Code::REDIS,
        ErrorKind::CutOver => &Code::CUT_OVER,
        ErrorKind::Damaged => &Code::DAMAGED,
        ErrorKind::System => &Code::SYSTEM,
    }
}

impl From<CliError> for TransferError {
    fn from(error: CliError) -> TransferError {
        match error {
            CliError::Inspect(error) => TransferError::Inspect(error),
            other => TransferError::Caller(Box::new(other)),
        }
    }
}

impl CallerError for CliError {
    fn why(&self) -> String {
        CliError::why(self)
    }

    fn in_one_line(&self) -> String {
        CliError::in_one_line(self)
    }
}
