#![doc = include_str!("../README.md")]
//!
//! # Modules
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
