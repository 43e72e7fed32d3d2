//! SENTINEL: the questions by which clients of Redis Sentinel find their master.
//!
//! Every store is a sentinel. The master is the store that leads the Region of slot 0, and the
//! other stores are its replicas. A client that holds on to a former master loses nothing, because
//! a proxy forwards its commands.

pub(crate) mod port;

use neokv_resp::Reply;

use super::container::subcommand_help;
use super::declare::{SessionCx, commands, session};
use super::{Args, Command, CommandResult, args};
use crate::error::{CommandError, shown};
use crate::peers::topology::{NodeInfo, Topology, replicated_by, split_address};
use crate::state::host::Host;

/// The commands of this file.
pub(super) const COMMANDS: &[Command] = commands! { Server;
    "sentinel", -2, Container, [], "2.8.4", "Depends on which subcommand is run",
        "Find the leader as a client of Redis Sentinel does.",
        subcommands: commands! { Server;
            "sentinel|get-master-addr-by-name", 3, session!(address), [NoScript Loading Stale],
                "2.8.4", "O(N) for N stores",
                "Return the leader's host and port, or nil while none is known.",
                arguments: &[string("name")],
                help: &["GET-MASTER-ADDR-BY-NAME <name>", "    The leader's host and port."],
                roles: &[Essential];
            "sentinel|help", 2, session!(subcommand_help), [Loading Stale], "6.2.0", "O(1)",
                "List the SENTINEL subcommands.";
            "sentinel|master", 3, session!(master), [NoScript Loading Stale], "2.8.4",
                "O(N) for N stores", "Describe the leader.",
                arguments: &[string("name")],
                help: &["MASTER <name>", "    Describes the leader."],
                roles: &[Essential];
            "sentinel|masters", 2, session!(masters), [NoScript Loading Stale], "2.8.4",
                "O(N) for N stores", "Describe the leader, in a list of one.",
                help: &["MASTERS", "    Describes the leader, in a list of one."],
                roles: &[Essential];
            "sentinel|replicas", 3, session!(replicas), [NoScript Loading Stale], "5.0.0",
                "O(N) for N stores", "Describe the stores that do not lead.",
                arguments: &[string("name")],
                help: &["REPLICAS <name>", "    Describes the stores that do not lead."],
                roles: &[Essential];
            "sentinel|sentinels", 3, session!(sentinels), [NoScript Loading Stale], "2.8.4",
                "O(N) for N stores", "Describe the other stores, which answer SENTINEL too.",
                arguments: &[string("name")],
                help: &["SENTINELS <name>", "    Describes the other stores."],
                roles: &[Essential];
            "sentinel|slaves", 3, session!(replicas), [NoScript Loading Stale], "2.8.0",
                "O(N) for N stores", "Do what SENTINEL REPLICAS does, for older clients.",
                arguments: &[string("name")],
                roles: &[Essential];
        },
        roles: &[ForSentinels];
};

const NEEDS_PROXY: &str = "ERR SENTINEL needs stores that are started with --proxy";
const CUT_OFF: &str = "TRYAGAIN this store cannot reach a quorum; ask another sentinel";

/// The store that clients of Sentinel are sent to, unless none is known to lead.
pub(crate) fn leader(topology: &dyn Topology) -> Option<NodeInfo> {
    let store = topology.region_of_slot(0)?.leader?;
    topology.nodes().into_iter().find(|node| node.store == store)
}

/// The same, unless this store is cut off. It would not hear of the next leader, and clients,
/// which believe the first sentinel that names one, would never find it.
fn trusted_leader(host: &dyn Host) -> Option<NodeInfo> {
    leader(host.topology()).filter(|_| !is_cut_off(host))
}

/// Whether this store reaches no quorum of the voters.
fn is_cut_off(host: &dyn Host) -> bool {
    host.topology().region_of_slot(0).is_some_and(|region| {
        let voters = region.followers.iter().chain(&region.leader);
        let reached = voters.clone().filter(|store| !host.is_unreachable(**store));
        reached.count() <= voters.count() / 2
    })
}

/// Whether clients can use a store. Probes tell sooner than the meta servers, and without them.
pub(crate) fn is_up(host: &dyn Host, node: &NodeInfo) -> bool {
    node.is_up && !host.is_unreachable(node.store)
}

/// The master, if INFO and HELLO call this store a replica.
///
/// StackExchange.Redis writes to any store that calls itself a master there, whatever the sentinels
/// say, and never to a replica. Behind a load balancer it therefore needs every store to be a
/// master, so only proxies with a Sentinel port are ever replicas.
pub(crate) fn replica_of(host: &dyn Host) -> Option<(String, u16)> {
    if !host.is_proxy() {
        return cluster_master(host)?.address;
    }
    let has_port = host.clients().sentinel_port.get().is_some();
    if !has_port || host.settings().config.cluster_mode {
        return None;
    }
    if is_cut_off(host) {
        return Some(unknown_address());
    }
    leader(host.topology()).filter(|it| it.store != host.identity().store_id)?.address
}

/// The leader of the first Region that this store follows, if it leads none.
fn cluster_master(host: &dyn Host) -> Option<NodeInfo> {
    let regions = host.topology().regions();
    let store = replicated_by(&regions, host.identity().store_id).first()?.leader?;
    host.topology().nodes().into_iter().find(|node| node.store == store)
}

/// What Sentinel shows for a master that it does not know.
fn unknown_address() -> (String, u16) {
    ("?".into(), 0)
}

/// The reply to ROLE on a proxy that knows another store to lead, or on a store that only follows.
pub(super) fn follower_role(cx: &SessionCx<'_>, applied: u64) -> Option<Reply> {
    let leader = if cx.host.is_proxy() {
        leader(cx.host.topology()).filter(|it| !is_here(cx, it))?
    } else {
        cluster_master(cx.host)?
    };
    let (host, port) = leader.address?;
    Some(Reply::Array(vec![
        Reply::bulk("slave"),
        Reply::bulk(host),
        Reply::Integer(port.into()),
        Reply::bulk("connected"),
        Reply::count(applied),
    ]))
}

fn address(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    stores(cx)?;
    let leader = trusted_leader(cx.host).filter(|_| check_name(cx, args).is_ok());
    Ok(leader.map_or(Reply::NilArray, |leader| {
        let (host, port) = host_and_port(cx, &leader);
        Reply::Array(vec![Reply::bulk(host), Reply::bulk(port.to_string())])
    }))
}

fn master(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    check_name(cx, args)?;
    let master = describe_master(cx)?;
    // node-redis asks the next sentinel only after an error, not if the master is down.
    if is_cut_off(cx.host) { Err(CommandError::custom(CUT_OFF)) } else { Ok(master) }
}

fn masters(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Ok(Reply::Array(vec![describe_master(cx)?]))
}

fn describe_master(cx: &SessionCx<'_>) -> CommandResult {
    let stores = stores(cx)?;
    let others = stores.len().saturating_sub(1).to_string();
    // A client skips a master that is down, and asks the next sentinel.
    let (node, flags) = match trusted_leader(cx.host) {
        Some(leader) => (Some(leader), "master"),
        None => (stores.into_iter().find(|it| is_here(cx, it)), "master,s_down,o_down"),
    };
    let node = node.ok_or_else(|| CommandError::custom("TRYAGAIN no store is known yet"))?;
    let name = cx.host.settings().config.sentinel_name.clone();
    let counts = [("num-slaves", others.clone()), ("num-other-sentinels", others)];
    Ok(describe(cx, &node, (name, flags.into()), counts))
}

fn replicas(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    check_name(cx, args)?;
    let leader = trusted_leader(cx.host);
    let (link, (master_host, master_port)) = match &leader {
        Some(leader) => ("ok", host_and_port(cx, leader)),
        None => ("err", unknown_address()),
    };
    let master = [
        ("master-link-status", link.into()),
        ("master-host", master_host),
        ("master-port", master_port.to_string()),
    ];
    let leader = leader.map(|leader| leader.store);
    let followers = stores(cx)?.into_iter().filter(|node| Some(node.store) != leader);
    let described = followers.map(|node| {
        let (host, port) = host_and_port(cx, &node);
        describe(cx, &node, (format!("{host}:{port}"), flags(cx, "slave", &node)), master.clone())
    });
    Ok(Reply::Array(described.collect()))
}

/// Lists the same kind of port that the client has come to.
fn sentinels(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    check_name(cx, args)?;
    let others = stores(cx)?.into_iter().filter(|node| !is_here(cx, node));
    let described = others.filter_map(|mut node| {
        if cx.session.client.is_for_sentinel {
            node.address = Some(split_address(&cx.host.sentinel_address(node.store)?)?);
        }
        Some(describe(cx, &node, (node.id.clone(), flags(cx, "sentinel", &node)), []))
    });
    Ok(Reply::Array(described.collect()))
}

/// All stores. Without `--proxy` a former leader would answer MOVED, which these clients do not
/// follow.
fn stores(cx: &SessionCx<'_>) -> Result<Vec<NodeInfo>, CommandError> {
    let nodes = cx.host.topology().nodes();
    if nodes.len() > 1 && !cx.host.is_proxy() {
        return Err(CommandError::custom(NEEDS_PROXY));
    }
    // A store on an empty volume takes over an address, and clients know servers only by that.
    let is_replaced = |old: &NodeInfo| {
        !old.is_up && nodes.iter().any(|new| new.address == old.address && new.store > old.store)
    };
    Ok(nodes.iter().filter(|node| !is_replaced(node)).cloned().collect())
}

fn check_name(cx: &SessionCx<'_>, args: &Args) -> Result<(), CommandError> {
    let asked = args::get(args, 2)?;
    let name = cx.host.settings().config.sentinel_name.clone();
    if asked == name.as_bytes() {
        return Ok(());
    }
    // Clients recognize the first words.
    let asked = shown(asked);
    let text = format!("ERR No such master with that name: '{asked}'; use {name}");
    Err(CommandError::custom(text))
}

fn describe<const N: usize>(
    cx: &SessionCx<'_>,
    node: &NodeInfo,
    (name, flags): (String, String),
    more: [(&'static str, String); N],
) -> Reply {
    let (host, port) = host_and_port(cx, node);
    let (port, id) = (port.to_string(), node.id.clone());
    let fields = [("name", name), ("ip", host), ("port", port), ("runid", id), ("flags", flags)];
    let fields = fields.into_iter().chain(more);
    Reply::Map(fields.map(|(field, value)| (Reply::bulk(field), Reply::bulk(value))).collect())
}

fn flags(cx: &SessionCx<'_>, role: &str, node: &NodeInfo) -> String {
    if is_up(cx.host, node) { role.into() } else { format!("{role},s_down,disconnected") }
}

fn is_here(cx: &SessionCx<'_>, node: &NodeInfo) -> bool {
    node.store == cx.host.identity().store_id
}

fn host_and_port(cx: &SessionCx<'_>, node: &NodeInfo) -> (String, u16) {
    let (client, local) = (&cx.session.client, cx.session.client.local);
    let port = if client.is_for_sentinel { cx.host.identity().port() } else { local.port() };
    node.address.clone().unwrap_or_else(|| (local.ip().to_canonical().to_string(), port))
}
