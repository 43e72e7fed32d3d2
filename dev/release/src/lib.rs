//! The command lines of the five programs, and the man pages and completions made from them.
//!
//! This crate's tests guard a release: the installed files work as shipped, data that earlier
//! releases wrote opens whole, and no released name disappears (`release/promised`).

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use clap::Command;
use clap_complete::env::Shells;
use clap_complete::{Generator as _, Shell};
use clap_mangen::Man;
use neokv_redis::config::{self, Program};

/// The command line of each program that users run.
#[must_use]
pub fn programs() -> [Command; 5] {
    [
        config::command(Program::Neokv),
        config::command(Program::Neostore),
        neokv_meta::config::command(),
        neoctl::args::declaration(),
        neotui::command(),
    ]
}

/// Writes man pages and completions below `share`, where `man` and the shells look for them.
///
/// # Errors
/// A file cannot be written.
pub fn write_manuals(share: &Path) -> io::Result<()> {
    for program in programs() {
        let name = program.get_name();
        for (shell, path) in [
            (Shell::Bash, format!("bash-completion/completions/{name}")),
            (Shell::Zsh, format!("zsh/site-functions/_{name}")),
            (Shell::Fish, format!("fish/vendor_completions.d/{name}.fish")),
        ] {
            write_completions(&program, shell, &mut create(&share.join(path))?)?;
        }
        let mut program = program.disable_help_subcommand(true);
        program.build();
        write_man_pages(&program, &share.join("man/man1"))?;
    }
    Ok(())
}

fn create(path: &Path) -> io::Result<File> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    File::create(path)
}

fn write_completions(program: &Command, shell: Shell, file: &mut File) -> io::Result<()> {
    let name = program.get_name();
    // neoctl completes at run time, because it also offers the ids of Regions and stores.
    if name == "neoctl" {
        let shells = Shells::builtins();
        let completer = shells.completer(&shell.to_string()).ok_or(io::ErrorKind::Unsupported)?;
        return completer.write_registration(neoctl::completion::VARIABLE, name, name, name, file);
    }
    let mut program = program.clone().bin_name(name);
    program.build();
    shell.try_generate(&program, file)
}

/// Writes the page of a command and those of its subcommands, such as `neoctl-raft-log.1`.
fn write_man_pages(command: &Command, dir: &Path) -> io::Result<()> {
    let page = Man::new(command.clone());
    let mut file = create(&dir.join(page.get_filename()))?;
    page.render(&mut file)?;
    // clap_mangen leaves out the text before the usage line, which holds the examples.
    if let Some(examples) = command.get_before_help() {
        writeln!(file, ".SH EXAMPLES\n.nf")?;
        for line in examples.to_string().lines().filter(|line| *line != "Examples:") {
            let escaped = line.replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq");
            writeln!(file, "\\&{escaped}")?;
        }
        writeln!(file, ".fi")?;
    }
    let mut visible = command.get_subcommands().filter(|below| !below.is_hide_set());
    visible.try_for_each(|below| write_man_pages(below, dir))
}
