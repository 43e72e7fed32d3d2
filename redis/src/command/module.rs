//! MODULE. Nothing can be loaded, but JSON, search and Bloom filters are listed as the modules that
//! they are in Redis, because tools look for those before they send their commands.

use neokv_resp::Reply;

use super::container::subcommand_help;
use super::declare::{SessionCx, commands, session};
use super::{Args, Command, CommandResult};

/// A family of commands that is a module in Redis.
pub(super) struct Module {
    pub(super) name: &'static str,
    /// The ACL category of its commands.
    pub(super) category: &'static str,
}

pub(super) const MODULES: [Module; 3] = [
    Module { name: "ReJSON", category: "@json" },
    Module { name: "search", category: "@search" },
    Module { name: "bf", category: "@bloom" },
];

/// Release 8.0.4, whose filters and JSON.DEL are those of NeoKV. Later ones have options that it
/// lacks.
pub(super) const VERSION: i64 = 80004;

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Server;
    "module", -2, Container, [], "4.0.0", "Depends on which subcommand is run",
        "Answer tools that ask for modules. None can be loaded.",
        subcommands: commands! { Server;
            "module|help", 2, session!(subcommand_help), [Loading Stale], "5.0.0", "O(1)",
                "List the MODULE subcommands.";
            "module|list", 2, session!(list), [Admin NoScript], "4.0.0", "O(1)",
                "List the built-in JSON, search and Bloom commands as modules.",
                tips: &["nondeterministic_output_order"],
                help: &["LIST", "    Lists the built-in commands that are modules in Redis."];
        },
        unsupported: Some("ERR unknown subcommand: modules are not supported, only MODULE LIST");
};

fn list(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Ok(available(cx))
}

/// The modules whose commands this connection can use, for MODULE LIST and HELLO.
pub(super) fn available(cx: &SessionCx<'_>) -> Reply {
    if cx.session.client.is_for_sentinel {
        return Reply::Array(Vec::new());
    }
    let describe = |module: &Module| {
        let fields = [
            ("name", Reply::bulk(module.name)),
            ("ver", Reply::Integer(VERSION)),
            ("path", Reply::bulk("")),
            ("args", Reply::Array(Vec::new())),
        ];
        Reply::Map(fields.map(|(name, value)| (Reply::bulk(name), value)).into())
    };
    Reply::Array(MODULES.iter().map(describe).collect())
}
