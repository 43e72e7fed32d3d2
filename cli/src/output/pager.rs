//! A page that is longer than the terminal goes through `PAGER`, or `less`.

use std::io::Write as _;
use std::process::{Command, Stdio};

use crate::environment::Environment;

/// Shows a page until the reader has quit. False if it needs no pager, or there is none.
pub(super) fn show(page: &[u8], environment: &Environment<'_>) -> bool {
    if environment.lines.is_none_or(|lines| page.split(|byte| *byte == b'\n').count() <= lines) {
        return false;
    }
    let named = (environment.variable)("PAGER").unwrap_or_else(|| "less".into());
    let words = shlex::split(&named.to_string_lossy()).unwrap_or_default();
    let Some((program, words)) = words.split_first() else { return false };
    // Colour passes, the page stays on the screen, and Ctrl-C ends less together with neoctl.
    let less = (environment.variable)("LESS").unwrap_or_else(|| "FRXK".into());
    let Ok(mut pager) =
        Command::new(program).args(words).env("LESS", less).stdin(Stdio::piped()).spawn()
    else {
        return false;
    };
    // A reader who quits early closes the pipe.
    let _closed = pager.stdin.take().map(|mut stdin| stdin.write_all(page));
    pager.wait().is_ok()
}
