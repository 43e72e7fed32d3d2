//! One grammar for the input of every NeoKV program: flags, variables and configuration files.
//!
//! ```
//! use std::time::Duration;
//!
//! use neokv_options::{parse_duration, parse_size};
//!
//! let second = Duration::from_secs(1);
//! assert_eq!(parse_duration("30", second), Ok(Duration::from_secs(30)));
//! assert_eq!(parse_duration("1h30m", second), parse_duration("1.5h", second));
//! assert_eq!(parse_size("1.5gb"), Ok(1536 << 20));
//! ```
//!
//! Each module uses only those above it:
//!
//! | module | contents |
//! | --- | --- |
//! | `value` | durations, sizes and booleans |
//! | `path`, `text` | `~` in paths, and bounded reads of text files |
//! | `secret` | passwords from files, flags and variables |
//! | `file` | TOML configuration files |
//! | `table` | a server's options: their flags, variables, keys and printed file |
//! | `loader` | the servers' precedence of flags, variables and the file |
//!
//! # Guarantees
//!
//! * No error contains a secret, or a line of a configuration file.
//! * Every read is bounded: [`MAX_CONFIG_BYTES`] and [`MAX_SECRET_BYTES`].
//!
//! This crate declares no options. Each program has its own table, with defaults and ranges.
//!
//! Try `cargo run -p neokv-options --example parse -- 1h30m 1.5gb`.

mod file;
pub mod loader;
mod path;
mod secret;
pub mod table;
mod text;
mod value;

pub use file::{ConfigFile, FileError, MAX_CONFIG_BYTES, nearest, toml_comment, toml_string};
pub use path::{expand_home, unexpanded_home_warning};
pub use secret::{
    MAX_SECRET_BYTES, SecretError, check_secret, has_outer_whitespace, hide_stray_argument,
    read_secret, read_secret_pair,
};
pub use text::{TextError, read_text, read_text_file};
pub use value::{ValueError, parse_bool, parse_duration, parse_size};
