//! One server's copy of the catalog of users, function libraries and settings.

use std::path::Path;

use neokv_encoding::catalog::{Catalog, FILE, LEVEL};
use neokv_inspect::Source;
use neokv_inspect::online::Session;

use crate::error::CliError;

const READ: &str = "read the catalog";

/// Asks the server if it runs, and otherwise reads its directory.
pub(crate) fn read(source: &Source, dir: &Path) -> Result<Catalog, CliError> {
    match &source.session {
        // A release without a catalog does not know the question.
        Some(_) if source.identity.is_none_or(|it| it.format_version < LEVEL) => {
            Ok(Catalog::default())
        }
        Some(session) => ask(session),
        None => neokv_redis::catalog::read(dir).map_err(|why| CliError::local(READ, why)),
    }
}

/// Asks a running server.
pub(crate) fn ask(session: &Session) -> Result<Catalog, CliError> {
    let bytes = session.state_file(FILE)?.unwrap_or_default();
    Catalog::from_bytes(&bytes).map_err(|why| CliError::local(READ, why))
}
