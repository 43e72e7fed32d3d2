//! Nothing is changed by accident.
//!
//! ```text
//!   plan ──► --dry-run? ──no──► --write? ──yes──► final? ──no──────────────────► WriteToken
//!               │ yes              │ no             └─yes─► --yes, or its id typed ──┘
//!        the plan is printed    refused
//! ```
//!
//! Every function that changes something takes a [`WriteToken`], and only this module makes one.

use clap::Args;
use serde::Serialize;

use crate::environment::Environment;
use crate::error::CliError;

/// Title of these options in help.
const HEADING: &str = "Changes";

/// What the user allows. No environment variable and no profile stands for these.
#[derive(Clone, Copy, Debug, Args)]
#[group(skip)]
pub struct Options {
    /// Allow the command to modify the cluster or store
    #[arg(short, long, global = true, help_heading = HEADING)]
    pub write: bool,
    /// Print what the command would do without doing it
    #[arg(long, global = true, help_heading = HEADING)]
    pub dry_run: bool,
    /// Skip the confirmation prompt for irreversible changes
    #[arg(long, global = true, help_heading = HEADING)]
    pub yes: bool,
}

/// What a command is about to change.
#[derive(Clone, Debug, Serialize)]
pub struct Plan {
    /// What happens, as it follows "it would".
    pub effect: String,
    /// What the user must type, if the change cannot be taken back.
    pub confirmation: Option<String>,
}

/// Proof that the user has allowed one change.
#[derive(Debug)]
pub struct WriteToken(());

impl neokv_backup::target::WritePermit for WriteToken {}
impl neokv_migrate::target::WritePermit for WriteToken {}

impl Plan {
    /// A change that can be taken back.
    #[must_use]
    pub fn new(effect: String) -> Plan {
        Plan { effect, confirmation: None }
    }

    /// A change that removes what has this id for good.
    #[must_use]
    pub fn removal(effect: String, id: u64) -> Plan {
        Plan { effect, confirmation: Some(id.to_string()) }
    }

    /// Asks whether the plan may be carried out. `None` in a dry run.
    ///
    /// # Errors
    /// The user has not allowed it.
    pub fn allow(
        &self,
        options: Options,
        environment: &mut Environment<'_>,
    ) -> Result<Option<WriteToken>, CliError> {
        let effect = &self.effect;
        let refused =
            |what, hint| CliError::NotAllowed { what, why: format!("it would {effect}"), hint };
        if options.dry_run {
            return Ok(None);
        }
        if !options.write {
            return Err(refused("this command requires --write", "rerun with --write (-w)"));
        }
        if self.confirmation.is_some() && options.yes {
            environment.note(&format!("this will {effect}"));
        } else if let Some(id) = &self.confirmation {
            let question = format!("This will {effect}.\nType {id} to confirm");
            // A script would wait for ever, or lose a line of its input.
            let is_confirmed = environment.stdin_is_terminal
                && environment.ask(&question).map_err(CliError::Input)?.trim() == id;
            if !is_confirmed {
                let hint = "rerun with --yes, or type the id at the prompt in a terminal";
                return Err(refused("this irreversible change was not confirmed", hint));
            }
        }
        Ok(Some(WriteToken(())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_id_typed_at_a_terminal_confirms() {
        let confirms = |typed: &str, stdin_is_terminal| {
            let mut environment = Environment {
                stdin: &mut typed.as_bytes(),
                stdout: &mut Vec::new(),
                stderr: &mut Vec::new(),
                columns: None,
                lines: None,
                stderr_is_terminal: false,
                stdin_is_terminal,
                now_ms: 0,
                variable: &|_| None,
            };
            let options = Options { write: true, dry_run: false, yes: false };
            Plan::removal("remove store 4".into(), 4).allow(options, &mut environment).is_ok()
        };
        assert!(confirms("4\n", true));
        assert!(!confirms("4\n", false));
        assert!(!["", "\n", "y\n", "44\n"].iter().any(|typed| confirms(typed, true)));
    }
}
