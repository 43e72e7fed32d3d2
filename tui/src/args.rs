//! The command line. Sources and profiles are those of `neoctl`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use neoctl::capture::Capture;
use neoctl::target::Target;
use neoctl::{CliError, input, profile, variables, with_process};
use ratatui::layout::Size;

use crate::export::Format;
use crate::keymap::Keymap;
use crate::model::Model;
use crate::screen::Screen;
use crate::theme::Theme;

const EXAMPLES: &str = "\
Examples:
  neotui                          the server or the files of ./neokv-data
  neotui --meta 10.0.0.1:8010     a live cluster
  neotui --screen learn           lessons; they need no server of yours
  neotui --once --size 80x24 --press 'g greeting enter'

Press ? for the keys, and q to quit.";

/// A live terminal UI for a NeoKV cluster, server or data directory
#[derive(Debug, Parser)]
#[command(
    name = "neotui",
    version,
    long_version = neokv_encoding::level::version(),
    before_help = EXAMPLES,
    help_template = "{about}\n\n{before-help}{usage-heading} {usage}\n\n{all-args}",
    term_width = 80
)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// Connection profile from ~/.config/neokv/neoctl.toml
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// Allow changes: transfer, split, merge, drain, and commands that write
    #[arg(short, long)]
    write: bool,
    /// Screen to start on
    #[arg(long, value_enum, default_value_t)]
    screen: Screen,
    /// Colour theme [default: dark; mono with NO_COLOR]
    #[arg(long, value_enum)]
    theme: Option<Theme>,
    /// Use only ASCII characters to draw the UI
    #[arg(long)]
    ascii: bool,
    /// File of key bindings, with lines such as: pause = "P f5"
    #[arg(long, value_name = "FILE")]
    keymap: Option<PathBuf>,
    /// Refresh interval
    #[arg(long, value_name = "TIME", default_value = "1s")]
    #[arg(value_parser = neoctl::cluster::duration)]
    pub(crate) interval: Duration,
    /// Print one screen and exit (the default without a terminal)
    #[arg(long)]
    pub(crate) once: bool,
    /// Size of the printed screen
    #[arg(long, value_name = "COLUMNSxLINES", default_value = "120x40", value_parser = size)]
    size: Size,
    /// Number of polls before the screen is printed; rates and graphs need at least 2
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=600))]
    pub(crate) samples: u16,
    /// Keystrokes and text to simulate before the screen is printed
    #[arg(long, value_name = "KEYS", default_value = "", hide_default_value = true)]
    pub(crate) press: String,
    /// Format of the printed screen
    #[arg(long, value_enum, value_name = "FORM", default_value = "text")]
    pub(crate) export: Format,
    /// Panic after the first frame, to show that the terminal is restored
    #[arg(long, hide = true)]
    pub(crate) panic: bool,
}

/// The command line of `neotui`, with its environment variables.
#[must_use]
pub fn command() -> clap::Command {
    // A screen should show soon that a server is unreachable.
    variables::declare(Args::command()).mut_arg("timeout", |timeout| timeout.default_value("2s"))
}

impl Args {
    /// Those of this process. Help and mistakes end it.
    pub(crate) fn read() -> Result<Args, CliError> {
        let command = command();
        let line: Vec<_> = std::env::args_os().collect();
        let parsed = command.clone().try_get_matches_from(&line);
        let mut matches = parsed.unwrap_or_else(|error| input::without_secret(error, &line).exit());
        if let Some(name) = matches.get_one::<String>("profile") {
            matches = with_process(|environment| {
                let parsed =
                    profile::apply(command, name, environment)?.try_get_matches_from(&line);
                parsed.map_err(|error| profile::invalid(name, error, environment))
            })?;
        }
        let mut args = Args::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
        args.target.note_given(&matches);
        Ok(args)
    }

    /// The state before anything is known.
    pub(crate) fn model(&self) -> Result<Model, CliError> {
        let mut keymap = Keymap::default();
        if let Some(file) = &self.keymap {
            let patched = input::read_small_file(file).and_then(|text| keymap.patch(&text));
            let what = format!("failed to load the keymap {}", file.display());
            patched.map_err(|why| {
                CliError::usage(
                    what,
                    why,
                    "write one binding per line, such as pause = \"P f5\"; the command palette \
                     lists the action names",
                )
            })?;
        }
        let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let theme = self.theme.unwrap_or(if no_color { Theme::Mono } else { Theme::Dark });
        Ok(Model {
            size: self.size,
            theme,
            keymap,
            screen: self.screen,
            may_write: self.write,
            is_ascii: self.ascii,
            interval: self.interval,
            ..Model::default()
        })
    }

    /// How commands of `neoctl` are run.
    pub(crate) fn capture(&self) -> Capture {
        let password = std::env::var_os(neoctl::redis::PASSWORD);
        Capture {
            target: self.target.clone(),
            columns: self.size.width.into(),
            may_write: self.write,
            password,
        }
    }
}

fn size(text: &str) -> Result<Size, &'static str> {
    let side = |text: &str| text.parse().ok().filter(|side| (1..=1000).contains(side));
    let size = text
        .split_once('x')
        .and_then(|(width, height)| Some(Size::new(side(width)?, side(height)?)));
    size.ok_or("expected COLUMNSxLINES such as 120x40, each from 1 to 1000")
}
