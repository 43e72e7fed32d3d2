//! MODULE. Nothing can be loaded, but JSON is listed as the module that it is in Redis, because
//! tools look for that before they send a JSON command.

use neokv_encoding::level;
use neokv_resp::Reply;

use super::container::subcommand_help;
use super::declare::{SessionCx, session, specs};
use super::{Args, CommandResult, CommandSpec};

pub(super) const JSON_NAME: &str = "ReJSON";

/// Release 8.0.4, whose filters and JSON.DEL are those of NeoKV. Later ones have options that it
/// lacks.
pub(super) const JSON_VERSION: i64 = 80004;

/// The commands of this file.
pub(crate) const SPECS: &[CommandSpec] = specs! { Server;
    "module", -2, Container, [], "4.0.0", "Depends on which subcommand is run",
        "Answer tools that ask for modules. None can be loaded.",
        subcommands: specs! { Server;
            "module|help", 2, session!(subcommand_help), [Loading Stale], "5.0.0", "O(1)",
                "List the MODULE subcommands.";
            "module|list", 2, session!(list), [Admin NoScript], "4.0.0", "O(1)",
                "List the built-in JSON commands as the module ReJSON.",
                tips: &["nondeterministic_output_order"],
                help: &["LIST", "    Lists the built-in JSON commands as the module ReJSON."];
        },
        +unsupported: "ERR unknown subcommand: modules are not supported, only MODULE LIST";
};

fn list(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Ok(available(cx))
}

/// The modules whose commands this connection can use, for MODULE LIST and HELLO.
pub(super) fn available(cx: &SessionCx<'_>) -> Reply {
    if cx.session.client.is_for_sentinel || cx.host.services().level.get() < level::JSON {
        return Reply::Array(Vec::new());
    }
    let fields = [
        ("name", Reply::bulk(JSON_NAME)),
        ("ver", Reply::Integer(JSON_VERSION)),
        ("path", Reply::bulk("")),
        ("args", Reply::Array(Vec::new())),
    ];
    Reply::Array(vec![Reply::Map(fields.map(|(name, value)| (Reply::bulk(name), value)).into())])
}
