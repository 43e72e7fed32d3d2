//! `import`, `import-users` and `export`: moving data in from Redis, and out again.
//!
//! ```text
//! import   `file`, or `live` server ──► loader ──► sender ──► the Redis ports of the leaders
//!          and then the server's writes, with `follow`, until the `cutover`; or those of an `aof`
//! export   stored rows ──► neokv_commands::keyspace::export ──► file
//! ```

mod aof;
mod cutover;
mod export;
mod fence;
mod file;
mod follow;
mod import;
mod library;
mod live;
mod loader;
mod preflight;
mod sender;
mod status;
mod url;
mod users;

use crate::args::Args;
use crate::args::Transfer;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;

pub(super) fn run(
    args: &Args,
    transfer: &Transfer,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    match transfer {
        Transfer::Import(options) => import::run(args, options, environment),
        Transfer::ImportUsers(options) => users::run(args, options, environment),
        Transfer::Health(command) => super::live::health::run(args, *command, environment),
        Transfer::Diagnose(command) => super::diagnose::run(args, command, environment),
        Transfer::Web(_) => Err(super::not_nested()),
        Transfer::Export(options) => export::run(args, options, environment),
    }
}
