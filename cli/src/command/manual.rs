//! `man`: the page follows from the declaration of the command line.

use clap_mangen::Man;

use crate::args::Invocation;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;

/// Prints the manual page of a command in roff; without words that of the program.
///
/// # Errors
/// There is no such command, or the page cannot be printed.
pub fn page(words: &[String], environment: &mut Environment<'_>) -> Result<Exit, CliError> {
    let mut program = Invocation::with_variables();
    program.build();
    let command = words.iter().try_fold(&program, |above, word| {
        above.find_subcommand(word).ok_or_else(|| CliError::Usage {
            what: "no such man page".into(),
            why: format!("{} has no command {word}", above.get_name()),
            hint: "neoctl --help lists the commands".into(),
        })
    })?;
    Man::new(command.clone()).render(environment.stdout).map_err(CliError::Output)?;
    Ok(Exit::Ok)
}
