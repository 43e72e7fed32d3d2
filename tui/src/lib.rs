//! `neotui`: a cluster, a server or the directory of a dead one, live in a terminal.
//!
//! ```text
//!   keys, mouse ──┐                      ┌─▶ Model ─▶ view ─▶ cells ─▶ terminal, or export
//!   polls ────────┼─▶ Message ─▶ update ─┤
//!   answers ──────┘                      └─▶ Effect ─▶ threads that ask ─▶ answers
//! ```
//!
//! [`update::update`] and [`view::view`] do no IO and read no clock, so the screen never waits and
//! a script of key presses tests all of it.
//!
//! Each screen is a list and the details of its selection. All screens share one [`model::Focus`]:
//! a key, its slot, its Region, a store. So to change the screen is to jump to what is related.
//! Most details are pages of `neoctl`, under the command that prints them.
//!
//! # The modules
//!
//! Each uses only those above it; a test of the workspace holds that. They are internal, and hidden
//! from this documentation.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`screen`] | which screens there are |
//! | [`theme`] | what things look like |
//! | `text` | truncation, word wrap and short numbers |
//! | `findings` | the colours of findings |
//! | [`export`] | cells as text, ANSI, JSON and SVG |
//! | [`keymap`] | the one table of actions and their keys |
//! | `fuzzy` | what filters and menus match |
//! | [`query`] | what screens ask of a store, and the code that asks |
//! | [`poll`] | what is requested from the servers once per interval |
//! | `history` | the result of one poll, with its latency percentiles |
//! | [`model`] | all state |
//! | `health` | whether the source is healthy, and why not |
//! | `header` | the focus, the health and its reason |
//! | `layout` | where the parts of a screen are |
//! | `content` | what each screen shows, one file each |
//! | `menu` | the entries of help and palette |
//! | [`update`] | what a message changes |
//! | [`view`] | from the model to cells |
//! | [`once`] | without a terminal, and without threads |
//! | `terminal` | with both |
//! | `args` | the command line |

mod args;
mod content;
#[doc(hidden)]
pub mod export;
mod findings;
mod fuzzy;
mod header;
mod health;
mod history;
#[doc(hidden)]
pub mod keymap;
mod layout;
mod menu;
#[doc(hidden)]
pub mod model;
#[doc(hidden)]
pub mod once;
#[doc(hidden)]
pub mod poll;
#[doc(hidden)]
pub mod query;
#[doc(hidden)]
pub mod screen;
mod terminal;
mod text;
#[doc(hidden)]
pub mod theme;
#[doc(hidden)]
pub mod update;
#[doc(hidden)]
pub mod view;

use std::io::{self, IsTerminal as _, Write as _};

use neoctl::output::paint::Paint;
use neoctl::{CliError, now_ms, with_process};

use self::args::Args;
pub use self::args::command;
use self::once::Once;
use self::poll::Poller;
use self::query::Query;

/// The program. It ends without the destructors of C++, because a thread may still read RocksDB.
pub fn main() -> ! {
    let code = match Args::read().and_then(|args| run(&args)) {
        Ok(code) => code,
        Err(CliError::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => 0,
        Err(error) => {
            let _closed = io::stderr()
                .write_all(neoctl::output::report(&error, None, Paint::new(false)).as_bytes());
            error.code().exit.code().into()
        }
    };
    signal_hook::low_level::exit(code)
}

fn run(args: &Args) -> Result<i32, CliError> {
    let (model, capture) = (args.model()?, args.capture());
    let mut poller = Poller::new(&capture.target)?;
    let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
    if !args.once && !is_dumb && io::stdin().is_terminal() && io::stdout().is_terminal() {
        poller.keep_live();
        let options = terminal::Options { interval: args.interval, panics: args.panic };
        return terminal::run(model, capture, poller, options)
            .map_err(|why| CliError::local("use the terminal", why));
    }
    let ask = Box::new(move |query: &Query| query.ask(&capture, now_ms()));
    let mut once = Once { model, ask };
    for number in 0..args.samples {
        if number > 0 {
            std::thread::sleep(args.interval);
        }
        let now_ms = now_ms();
        once.polled(now_ms, Ok(poller.poll(now_ms)?));
    }
    args.press.split_whitespace().for_each(|keys| once.press(keys));
    let printed = args.export.write(&view::cells(&once.model), once.model.theme);
    with_process(|environment| neoctl::output::write(printed.as_bytes(), environment)).map(|()| 0)
}
