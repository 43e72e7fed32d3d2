//! What differs on `--sentinel-port`, where a store presents itself as a sentinel and nothing else.

use neokv_resp::Reply;

use super::{host_and_port, trusted_leader};
use crate::command::declare::{CommandGroup, Role, SessionCx};
use crate::command::table;
use crate::command::{Args, Command, args};

/// The error for a command that the port lacks.
#[cold]
pub(crate) fn refusal(command: &Command) -> Option<String> {
    let name = command.name.split('|').next()?;
    let is_allowed = command.group == CommandGroup::Connection
        || command.is(Role::ForSubscribers)
        || table::lookup(name.as_bytes()).is_some_and(|it| it.is(Role::ForSentinels));
    // Clients that probe for a command look for the first words.
    let text = || format!("ERR unknown command '{name}' on the Sentinel port; use the Redis port");
    (!is_allowed).then(text)
}

/// The reply to ROLE.
pub(crate) fn role(cx: &SessionCx<'_>) -> Reply {
    let masters = vec![Reply::bulk(cx.host.settings().config.sentinel_name.clone())];
    Reply::Array(vec![Reply::bulk("sentinel"), Reply::Array(masters)])
}

/// The reply to INFO with these section names.
pub(crate) fn info(cx: &SessionCx<'_>, names: &Args) -> Reply {
    let is_named = |word: &str| names.iter().any(|name| args::is(name, word));
    let shows_all = names.is_empty() || ["default", "all", "everything"].into_iter().any(is_named);
    let sections = [("Server", server(cx)), ("Sentinel", masters(cx))];
    let shown = sections.iter().filter(|(title, _)| shows_all || is_named(title));
    let texts = shown.map(|(title, lines)| format!("# {title}\r\n{}\r\n", lines.join("\r\n")));
    Reply::Verbatim("txt", texts.collect::<Vec<_>>().join("\r\n").into())
}

fn server(cx: &SessionCx<'_>) -> Vec<String> {
    vec![
        format!("redis_version:{}", cx.host.settings().config.redis_version),
        format!("neokv_version:{}", env!("CARGO_PKG_VERSION")),
        "redis_mode:sentinel".into(),
        format!("process_id:{}", std::process::id()),
        format!("run_id:{}", cx.host.identity().run),
        format!("tcp_port:{}", cx.session.client.local.port()),
    ]
}

fn masters(cx: &SessionCx<'_>) -> Vec<String> {
    let (status, (host, port)) = match trusted_leader(cx.host) {
        Some(leader) => ("ok", host_and_port(cx, &leader)),
        None => ("odown", super::unknown_address()),
    };
    let (name, stores) =
        (cx.host.settings().config.sentinel_name.clone(), cx.host.topology().nodes().len());
    let counts = format!("slaves={},sentinels={stores}", stores.saturating_sub(1));
    let master = format!("master0:name={name},status={status},address={host}:{port},{counts}");
    vec!["sentinel_masters:1".into(), "sentinel_tilt:0".into(), master]
}
