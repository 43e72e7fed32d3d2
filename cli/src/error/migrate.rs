//! Errors to and from `neokv_migrate`.

use neokv_migrate::error::{ErrorKind, MigrateError};

use super::CliError;
use crate::code::Code;

#[doc(hidden)]
impl From<MigrateError> for CliError {
    fn from(error: MigrateError) -> CliError {
        match error {
            MigrateError::Usage { what, why, hint } => CliError::Usage { what, why, hint },
            MigrateError::Local { what, why } => CliError::Local { what, why },
            MigrateError::Failed { code, what, place, why, hint } => {
                CliError::Transfer { code: code_of(code), what, place, why, hint }
            }
            MigrateError::Inspect(error) => CliError::Inspect(error),
            MigrateError::Redis { address, why } => CliError::Redis { address, why },
            MigrateError::Caller(error) => CliError::returned(error),
        }
    }
}

fn code_of(kind: ErrorKind) -> &'static Code {
    match kind {
        ErrorKind::Rdb => &Code::RDB,
        ErrorKind::Redis => &Code::REDIS,
        ErrorKind::CutOver => &Code::CUT_OVER,
        ErrorKind::Damaged => &Code::DAMAGED,
        ErrorKind::System => &Code::SYSTEM,
    }
}

#[doc(hidden)]
impl From<CliError> for MigrateError {
    fn from(error: CliError) -> MigrateError {
        MigrateError::Caller(Box::new(error))
    }
}
