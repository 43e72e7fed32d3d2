//! `audit`, `log-level` and `debug bundle`.

mod audit;
mod bundle;
mod log_level;
mod servers;

use crate::args::{Debugging, Diagnose, Globals};
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;

pub(super) fn run(
    args: &Globals,
    diagnose: &Diagnose,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    match diagnose {
        Diagnose::Audit(options) => audit::run(args, options, environment),
        Diagnose::LogLevel { level } => log_level::run(args, level.as_deref(), environment),
        Diagnose::Debug(Debugging::Bundle { file }) => bundle::run(args, file, environment),
    }
}
