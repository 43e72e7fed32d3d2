//! Hints for users who give the name of a Redis option: `appendfsync` is `--sync` here.
//!
//! The names are not accepted as aliases, because few of them mean the same. `save`, for
//! example, makes Redis write snapshots, while `--sync` says when the log is synced.

use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::parameters::Parameter;
use super::program::Program;

/// What to use instead of the Redis option `name`; `None` if it is ours too, or not Redis's.
pub(super) fn hint(program: Program, name: &str) -> Option<String> {
    let name = name.to_ascii_lowercase();
    if program.options().any(|option| option.name == name) {
        return None;
    }
    let instead = |ours: &str| {
        let option = program.options().find(|option| option.name == ours)?;
        Some(format!("--{} ({} in the file)", option.name, option.toml()))
    };
    let advice = match name.as_str() {
        "dbfilename" => "BGSAVE always writes dump.rdb in --dir; remove this setting".to_owned(),
        "appendfsync" | "appendonly" | "save" | "appendfilename" => match instead("sync") {
            Some(sync) => format!("every write is logged, and {sync} sets the fsync policy"),
            None => "neostore logs and fsyncs every write; remove this setting".to_owned(),
        },
        "maxmemory-clients" => format!("use {}", instead("client-output-buffer-limit")?),
        "client-query-buffer-limit" => format!("use {}", instead("proto-max-bulk-len")?),
        "tls-auth-clients" => format!("use {}", instead("redis-tls-ca")?),
        "aclfile" | "user" => format!("use {}", instead("requirepass-file")?),
        "cluster-announce-ip" | "cluster-announce-port" => format!("use {}", instead("advertise")?),
        "cluster-port" => format!("use {}", instead("store-port")?),
        "replicaof" | "slaveof" | "masterauth" | "cluster-config-file" => {
            "for replication, run neostore with --meta and --cluster-secret-file".to_owned()
        }
        "daemonize" | "pidfile" | "supervised" | "logfile" => {
            "NeoKV runs in the foreground and logs to stderr; remove this setting".to_owned()
        }
        _ => match program.options().find(|option| option.config_get == name) {
            Some(option) => format!("use {}", instead(option.name)?),
            None if Parameter::of(name.as_bytes()).is_some() => {
                "NeoKV has no equivalent; remove this setting".to_owned()
            }
            None => return None,
        },
    };
    Some(format!("'{name}' is a Redis option; {advice}"))
}

/// Replaces clap's guess for an unknown flag with the [`hint`], if there is one.
pub(super) fn add_hint(program: Program, error: &mut clap::Error) {
    let advice = match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::UnknownArgument, Some(ContextValue::String(flag))) => {
            flag.strip_prefix("--").and_then(|name| hint(program, name))
        }
        _ => None,
    };
    if let Some(advice) = advice {
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::Usage);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice.into()]));
    }
}
