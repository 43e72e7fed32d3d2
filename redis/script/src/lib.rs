#![doc = include_str!("../README.md")]
//!
//! # The modules
//!
//! Each uses only those above it; a test of the workspace holds that.
//!
//! | module | what it is |
//! | --- | --- |
//! | `limits`, `shebang` | what ends a script, and what its first line declares |
//! | `state` | what belongs to one run, and the accounting of memory outside Lua |
//! | `native` | arguments and errors of functions written in Rust |
//! | `convert` | replies to Lua values and back |
//! | `loader` | source to functions, around the faults of Lua's parser |
//! | `pattern`, `strings` | Lua's patterns, with a depth limit and cancellation |
//! | `numbers`, `json`, `msgpack`, `structs` | `bit` and `math.random`, `cjson`, `cmsgpack`, `struct` |
//! | `redis` | the table `redis` |
//! | `library` | the first line of a function library, and `redis.register_function` |
//! | `sandbox` | the globals that a script sees |
//! | `interpreter` | compiling, caching and running |

mod convert;
mod interpreter;
mod json;
mod library;
mod limits;
mod loader;
mod msgpack;
mod native;
mod numbers;
mod pattern;
mod redis;
mod sandbox;
mod shebang;
mod state;
mod strings;
mod structs;

pub use interpreter::{Interpreter, Invocation};
pub use library::{FunctionInfo, Library, library_name};
pub use limits::{Abort, KillSwitch, Limits};
pub use redis::{Host, sha1_hex};
pub use shebang::{Flags, flags};
