//! What a preflight asks one master of the source.
//!
//! A command that would have an effect is tried with an invalid argument. A server complains about
//! that only if it has the command and the user may run it.

use std::collections::BTreeSet;

use neokv_encoding::opaque::Opaque;
use neokv_redis::command::table;
use neokv_resp::client::Value;

use crate::error::{ErrorKind, MigrateError};
use crate::follow::{MasterInfo, NEEDS_PSYNC};
use crate::live::{Live, of_source};
use crate::redis::Connection;

/// Parts of the errors for a command that is missing or forbidden.
const REFUSALS: [&str; 4] = ["noperm", "unknown command", "unknown subcommand", "not allowed"];

/// What every cut-over runs. CLIENT UNPAUSE has no harmless form, and a pause ends by itself.
const CUT_OVER: [&str; 7] = [
    "SCAN preflight",
    "EXISTS neoctl:preflight",
    "MEMORY USAGE neoctl:preflight",
    "PEXPIRETIME neoctl:preflight",
    "DUMP neoctl:preflight",
    "FUNCTION LIST",
    "CLIENT PAUSE preflight WRITE",
];

const FENCE: [&str; 2] =
    ["CONFIG GET min-replicas-to-write", "CONFIG SET min-replicas-to-write preflight"];

/// Commands that NeoKV lacks, but that these checks run themselves.
const OWN_COMMANDS: [&str; 2] = ["FT.CONFIG", "FT.SYNDUMP"];

const NO_CUT_OVER: &str = "the source cannot be cut over";

/// A connection to a master.
pub(super) struct Source<'a> {
    address: &'a str,
    connection: Connection,
    pub info: MasterInfo,
}

impl<'a> Source<'a> {
    pub(super) fn open(live: &Live, address: &'a str) -> Result<Source<'a>, MigrateError> {
        let info = MasterInfo::read(live, address)?;
        Ok(Source { address, connection: live.connect(address)?, info })
    }

    /// Its version, if that is before Redis 7.0. Valkey reports 7.2.
    fn old_version(&self) -> Option<&str> {
        let version = self.info.field("redis_version")?;
        (version.split('.').next()?.parse::<u32>().ok()? < 7).then_some(version)
    }

    pub(super) fn check_replication(&mut self) -> Result<(), MigrateError> {
        // An old server answers an invalid offset with a snapshot. Without arguments, it tells at
        // least whether it has the command.
        let psync = if self.old_version().is_some() { "PSYNC" } else { "PSYNC ? preflight" };
        self.try_all(&[psync, "REPLCONF capa eof"], "the source cannot be followed", NEEDS_PSYNC)
    }

    pub(super) fn check_cut_over(&mut self, checks_keys: bool) -> Result<(), MigrateError> {
        if let Some(version) = self.old_version() {
            let why = format!("it is Redis {version}, and a cut-over needs Redis 7.0 or Valkey");
            let hint = "upgrade the source; or stop the application, and import without --follow";
            return Err(self.finding(NO_CUT_OVER, why, hint));
        }
        self.try_all(&CUT_OVER, NO_CUT_OVER, "allow the user in --from to run these commands")?;
        // Database 0 need not be among those that move.
        if checks_keys { self.check_key_access() } else { Ok(()) }
    }

    /// Tries one of the source's keys, since a user may be limited to some patterns.
    fn check_key_access(&mut self) -> Result<(), MigrateError> {
        let Value::Bulk(key) = self.call(&["RANDOMKEY"])? else { return Ok(()) };
        match self.connection.call(&[&b"PEXPIRETIME"[..], &key]).map_err(of_source)? {
            Value::Error(why) if why.starts_with("NOPERM") => {
                Err(self.finding(NO_CUT_OVER, why, "allow the user in --from to read all keys"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check_fence(&mut self) -> Result<(), MigrateError> {
        let hint = "allow CONFIG GET and CONFIG SET on the source, or stop the application first \
                    and cut over with --keep-source-writable";
        self.try_all(&FENCE, NO_CUT_OVER, hint)
    }

    /// Fails with all of these commands that the server refuses.
    fn try_all(
        &mut self,
        lines: &[&str],
        what: &'static str,
        hint: &'static str,
    ) -> Result<(), MigrateError> {
        let mut refusals = Vec::new();
        for line in lines {
            let words: Vec<&str> = line.split(' ').collect();
            let Value::Error(why) = self.call(&words)? else { continue };
            let lower = why.to_lowercase();
            // A user may be limited to the keys that the source really has.
            if REFUSALS.iter().any(|it| lower.contains(it)) && !lower.contains("to access") {
                let why = why.split(", with args").next().unwrap_or_default();
                refusals.push(format!("{}: {why}", words.first().copied().unwrap_or_default()));
            }
        }
        if refusals.is_empty() {
            Ok(())
        } else {
            Err(self.finding(what, refusals.join("; "), hint))
        }
    }

    /// Warnings about the commands that the server has run since it started, reads included. `unit`
    /// is what the keys of one command must share on the target.
    pub(super) fn review_commands(
        &mut self,
        unit: Option<&str>,
    ) -> Result<Vec<MigrateError>, MigrateError> {
        let (mut missing, mut multi_key) = (Vec::new(), Vec::new());
        let mut of_opaque_types = Vec::new();
        for described in self.used_commands()? {
            let Value::Array(fields) = described else { continue };
            let [name, _, Value::Array(flags), first, last, ..] = &fields[..] else { continue };
            let name = name.as_text().unwrap_or_default().to_uppercase();
            let has = |flag: &str| flags.iter().any(|it| it.as_text() == Some(flag));
            // The nodes of a cluster send each other search commands that begin with `_`.
            if OWN_COMMANDS.contains(&name.as_str()) || name.starts_with("_FT.") {
                continue;
            }
            if table::lookup(name.as_bytes()).is_none() {
                missing.extend((has("write") || has("readonly")).then_some(name));
            } else if Opaque::of_command(name.as_bytes()).is_some() {
                of_opaque_types.push(name);
            } else if name == "EXEC" || ((first != last || has("movablekeys")) && name != "EXISTS")
            {
                // EXISTS is left out because these checks run it themselves.
                multi_key.push(name);
            }
        }
        let mut warnings = Vec::new();
        if !missing.is_empty() {
            let what = "the source has run commands that NeoKV lacks";
            let hint = "check that the application does not need them";
            warnings.push(self.finding(what, missing.join(", "), hint));
        }
        if !of_opaque_types.is_empty() {
            let what = "the source has run commands whose keys cannot be imported";
            let hint = "import with --skip-unsupported, and add their items to the target";
            warnings.push(self.finding(what, of_opaque_types.join(", "), hint));
        }
        let is_cluster = self.info.field("cluster_enabled") == Some("1");
        if let Some(unit) = unit.filter(|_| !is_cluster && !multi_key.is_empty()) {
            let what = "the source has run commands that can have several keys";
            let why = format!("the target needs them in one {unit}: {}", multi_key.join(", "));
            let hint = "unless such keys share a hash tag, run the target with \
                        --cluster-mode no, and --proxy in a cluster";
            warnings.push(self.finding(what, why, hint));
        }
        Ok(warnings)
    }

    /// COMMAND INFO of each command in the statistics. Empty if the server does not tell.
    fn used_commands(&mut self) -> Result<Vec<Value>, MigrateError> {
        let statistics = self.call(&["INFO", "commandstats"])?;
        let lines = statistics.as_text().unwrap_or_default().lines();
        let names = lines.filter_map(|it| it.strip_prefix("cmdstat_")?.split([':', '|']).next());
        // Without any name, the server would describe all its commands.
        let names: BTreeSet<&str> = names.chain(["info"]).collect();
        let words: Vec<&str> = ["COMMAND", "INFO"].into_iter().chain(names).collect();
        Ok(if let Value::Array(commands) = self.call(&words)? { commands } else { Vec::new() })
    }

    fn call(&mut self, words: &[&str]) -> Result<Value, MigrateError> {
        self.connection.call(words).map_err(of_source)
    }

    fn finding(&self, what: &'static str, why: String, hint: &'static str) -> MigrateError {
        MigrateError::Failed {
            code: ErrorKind::Redis,
            what,
            place: self.address.to_owned(),
            why,
            hint,
        }
    }
}
