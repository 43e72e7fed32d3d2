//! The servers whose replies count as right.

use std::io;
use std::path::Path;

use neokv_resp::client::Value;

use super::commands::SHAPES;
use super::compare::same_but_for_scores;
use super::generator::Generator;
use super::newer;
use super::template::TemplateError;
use crate::process::Server;

/// Where `make setup` installs Valkey, below the home directory.
const VALKEY: &str = ".cache/neokv/valkey/bin/valkey-server";

/// The server that a run compares NeoKV with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Oracle {
    /// Redis 7.0, for all that it has.
    Redis,
    /// Valkey 9.1, for what Redis 7.0 lacks or later releases have corrected.
    Valkey,
}

impl Oracle {
    /// Starts it in memory, with these further arguments.
    pub fn start(self, extra: &[&str]) -> io::Result<Server> {
        let program = Path::new(&std::env::var_os("HOME").unwrap_or_default()).join(VALKEY);
        // A blocked command times out only at the next tick, by default up to 100 ms later.
        let extra = &[&["--hz", "500"], extra].concat();
        match self {
            Oracle::Redis => Server::redis(extra),
            Oracle::Valkey if program.is_file() => Server::valkey_at(&program, extra),
            Oracle::Valkey => Err(io::Error::other(format!("~/{VALKEY} is missing: `make setup`"))),
        }
    }

    /// The random commands that it can judge.
    pub fn generator(self, seed: u64, now_ms: u64) -> Result<Generator, TemplateError> {
        match self {
            Oracle::Redis => Generator::of(SHAPES.iter().collect(), &[], seed, now_ms),
            Oracle::Valkey => Generator::of(newer::all().collect(), SHAPES, seed, now_ms),
        }
    }

    /// Whether two replies to a command differ only in a way that is known and intended.
    pub(super) fn excuses(self, name: &[u8], ours: &Value, theirs: &Value) -> bool {
        let first = name.iter().find(|letter| !letter.eq_ignore_ascii_case(&b'b'));
        let has_scores = first.is_some_and(|first| first.eq_ignore_ascii_case(&b'z'));
        let same_score = |ours: &str, theirs: &str| match self {
            // Redis forgets the sign of a zero in a compact sorted set and keeps it in one with a
            // long member; here a zero has no sign. A negative weight turns the difference round.
            Oracle::Redis => [ours, theirs].iter().all(|text| ["0", "-0"].contains(text)),
            // Valkey prints the fewest digits that are exact, and Redis 7.0 prints 17.
            Oracle::Valkey => ours.parse::<f64>().is_ok_and(|ours| theirs.parse() == Ok(ours)),
        };
        match (self, ours, theirs) {
            // Valkey words the errors about a script's calls differently.
            (Oracle::Valkey, Value::Error(ours), Value::Error(theirs)) => {
                ours.replace("Redis command", "command") == *theirs
                    || ours.starts_with("ERR Unknown Redis command called from script")
                        && theirs.starts_with("ERR unknown subcommand")
            }
            (Oracle::Redis, Value::Error(ours), Value::Error(theirs)) => {
                ours.replace(", BYBOX and BYPOLYGON", " and BYBOX") == *theirs
            }
            _ => has_scores && same_but_for_scores(ours, theirs, &same_score),
        }
    }
}
