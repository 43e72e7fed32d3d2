//! Errors to and from `neokv_backup`.

use neokv_backup::error::{BackupError, ErrorKind, TargetError};
use neokv_meta::registry::MetaError;

use super::CliError;
use crate::code::Code;

#[doc(hidden)]
impl From<BackupError> for CliError {
    fn from(error: BackupError) -> CliError {
        match error {
            BackupError::Usage { what, why, hint } => CliError::Usage { what, why, hint },
            BackupError::Local { what, why } => CliError::Local { what, why },
            BackupError::Failed { code, what, place, why, hint } => {
                CliError::Transfer { code: code_of(code), what, place, why, hint }
            }
            BackupError::Inspect(error) => CliError::Inspect(error),
            BackupError::Runtime(error) => CliError::Runtime(error),
            BackupError::Target(error) => CliError::returned(error),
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
    }
}

#[doc(hidden)]
impl From<CliError> for BackupError {
    fn from(error: CliError) -> BackupError {
        match error {
            CliError::Inspect(error) => BackupError::Inspect(error),
            other => BackupError::Target(Box::new(other)),
        }
    }
}

#[doc(hidden)]
impl TargetError for CliError {
    fn why(&self) -> String {
        CliError::why(self)
    }

    fn in_one_line(&self) -> String {
        CliError::in_one_line(self)
    }

    fn meta_error(&self) -> Option<&MetaError> {
        let CliError::Cluster { source, .. } = self else { return None };
        Some(source)
    }
}
