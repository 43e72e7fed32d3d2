//! Configuration: every option is declared once, in the table of [`options`].
//!
//! ```text
//!                 ┌─ flags ──────── --port 7000            command_line
//! OPTIONS table ──┼─ environment ── NEOKV_PORT=7000        load
//!   (options)     ├─ file ───────── [network] port = 7000  load
//!                 └─ default ────── 16379                  options
//!                          │
//!              Settings: Config (typed) + list with sources
//!                          │
//!        node, server ─────┼───── CONFIG GET ───── --print-config (print)
//! ```
//!
//! * [`load`](load()) merges the layers, first found wins, and refuses what is not allowed with a
//!   [`ConfigError`] that names the place and the range. Unknown flags and unknown file keys are
//!   refused with a suggestion; an unknown `NEOKV_` variable is only noted, because other programs
//!   may own it.
//!   The name of a Redis option is answered with its equivalent here.
//! * [`Config`] has a typed field for every option.
//! * [`print()`] writes the effective settings as a file that [`load`](load()) reads back.
//!
//! Two programs read the table, `neokv` and `neostore`; [`Program`] says what differs. The code
//! that finds and prints values is in `neokv_options`, and serves `neometa` too.
//!
//! A few options, such as `maxmemory`, can change while the server runs. Of the others, CONFIG SET
//! accepts the present value only: a restart is quick, and a changed value would not survive it.
//! What Redis has and this server has not is in [`parameters`](PARAMETERS).

mod buffer_limit;
mod command_line;
mod error;
mod event_classes;
mod group;
mod load;
mod options;
mod parameters;
mod print;
mod program;
mod redis_names;
mod source;
#[cfg(test)]
mod tests;
mod value;

pub use buffer_limit::{buffer_limit_text, is_buffer_limit};
pub use command_line::command;
pub use error::ConfigError;
pub use event_classes::{EventClasses, EventSetting};
pub use load::{Request, Setting, Settings, defaults, load, load_for};
pub use options::{Config, ConfigOption, DamagedLog, LogFormat, OPTIONS, OptionGroup, Sync};
pub use parameters::{PARAMETERS, Parameter, ParameterStore, ParameterValues};
pub use print::print;
pub use program::Program;
pub use source::Source;
pub(crate) use value::HIDDEN;
pub use value::{Choice, OptionKind, OptionValue, Unit, format_bytes, parse_bytes};
