//! CLUSTER: the slots and who serves them, in the words of Redis Cluster.
//!
//! The answers come from the [`Topology`](crate::peers::topology::Topology), not from a constant: a
//! standalone node is a cluster of one that serves the slots of its Regions, and a Region that is
//! missing shows. COUNTKEYSINSLOT and GETKEYSINSLOT read keys: they run where the slot is served,
//! whichever node is asked.
//!
//! # Masters and replicas
//!
//! In Redis Cluster a node is either a master or a replica. Here a node leads some Regions and
//! follows others, and clients must not take it for a mere replica. So a node is called a master,
//! with the slots that it leads, unless it only follows:
//!
//! | reply | shows |
//! | --- | --- |
//! | SLOTS | who leads which slots |
//! | SLOTS, after READONLY or with one Region | each Region with its master and its replicas |
//! | SHARDS | slots that have the same master and the same replicas, with both |
//! | NODES | masters with the slots that they lead; a replica under the first node that it follows |
//! | REPLICAS | the nodes that follow a Region which the named one leads |
//!
//! Clients find their way by SLOTS. Those that read from replicas say READONLY on each of their
//! connections (redis-py, redis-rs, go-redis), and so they hear of replicas. Others do not, because
//! replicas would mislead them:
//!
//! * ioredis knows one role for each node. A node that leads anything is a master to it, where it
//!   never says READONLY. Each read that it sent to such a replica would come back with MOVED.
//! * redis-py changes the role of a master when one of its replicas takes a slot over. It would
//!   leave a node that still leads other slots out of the masters that it asks for KEYS or DBSIZE.
//!
//! With one Region, neither can happen, and all clients hear of replicas. redis-py forgets every
//! node that SLOTS does not name, so it would otherwise know of none once the leader has died.
//!
//! ioredis and node-redis can opt in by the name of their connections, which then count as READONLY
//! ([`Session::reads_followers`](crate::session::Session::reads_followers)).
//!
//! redis-py also gives a node the role in which it hears of it first. So after READONLY each master
//! that is a replica as well comes first, with one slot and without replicas, and the rest follows.
//! Regions are not joined then, because redis-py moves a whole entry when one of its slots moves.
//!
//! While the leader of a Region is not known, one of its voters is shown in its place; only INFO
//! counts its slots as failed.
//!
//! Subcommands that change a cluster by hand (MEET, ADDSLOTS, FAILOVER, …) do not exist: who serves
//! what is the scheduler's decision, and a client that expects otherwise should be told at once.

mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{UserKey, metadata_slot_prefix};
use neokv_encoding::slot::{SLOTS, SlotRange, slot_of};
use neokv_engine::{Direction, KeyRange};
use neokv_raftstore::transport::Connected;
use neokv_resp::{Reply, parse_integer};

pub(super) use self::view::visible_nodes;
use self::view::{ClusterView, NodeView, Served, append};
use super::container::subcommand_help;
use super::declare::{SessionCx, commands, session};
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::View;
use crate::number;

/// CLUSTER.
pub(crate) const COMMANDS: &[Command] = commands! { Cluster;
    "cluster", -2, Container, [], "3.0.0", "Depends on which subcommand is run",
        "Inspect slots, nodes and Raft connections.",
        subcommands: commands! { Cluster;
            "cluster|countkeysinslot", 3, Read(count_keys_in_slot, Latest), [Stale], "3.0.0",
                "O(1)",
                "Return the key count of a slot, as tracked by the Region that owns it.",
                scope: Some(Slot(slot_argument)),
                arguments: &[integer("slot")],
                help: &[
                    "COUNTKEYSINSLOT <slot>", "    Returns the slot's key count, as tracked by its \
                        Region.",
                ];
            "cluster|getkeysinslot", 4, Read(get_keys_in_slot, Budgeted), [Stale], "3.0.0",
                "O(N) where N is the number of keys returned",
                "List up to count keys of a slot, sorted by name.",
                scope: Some(Slot(slot_argument)),
                arguments: &[integer("slot"), integer("count")],
                tips: &["nondeterministic_output"],
                help: &[
                    "GETKEYSINSLOT <slot> <count>",
                    "    Lists up to <count> keys of the slot, sorted by name.",
                ];
            "cluster|help", 2, session!(subcommand_help), [Loading Stale], "5.0.0", "O(1)",
                "List the CLUSTER subcommands with their syntax.";
            "cluster|info", 2, session!(info), [Stale], "3.0.0", "O(1)",
                "Report cluster health, slot coverage and node counts.",
                tips: &["nondeterministic_output"],
                help: &["INFO", "    Reports health, slot coverage and node counts."];
            "cluster|keyslot", 3, session!(|_, args| key_slot(args)), [Stale], "3.0.0",
                "O(N) for a key of N bytes",
                "Return the hash slot of a key.",
                arguments: &[string("key")],
                help: &["KEYSLOT <key>", "    Returns the hash slot of the key."],
                in_script: Some(|_, args| key_slot(args));
            "cluster|links", 2, session!(links), [Stale], "7.0.0", "O(N) for N nodes",
                "List this node's Raft connections, one per peer and direction.",
                tips: &["nondeterministic_output"],
                help: &[
                    "LINKS",
                    "    Lists this node's Raft connections, one per peer and direction.",
                ];
            "cluster|myid", 2, session!(my_id), [Stale], "3.0.0", "O(1)",
                "Return this node's 40-character ID.",
                help: &["MYID", "    Returns this node's 40-character ID."];
            "cluster|myshardid", 2, session!(my_id), [Stale], "7.2.0", "O(1)",
                "Return this node's ID, because the slots of a node can be in several shards.",
                help: &["MYSHARDID", "    Returns the same as MYID."];
            "cluster|nodes", 2, session!(nodes), [Stale], "3.0.0", "O(N) for N nodes",
                "List all nodes, one per line, with the slots each one leads.",
                tips: &["nondeterministic_output"],
                help: &[
                    "NODES",
                    "    Lists all nodes, one per line. One that only follows is a replica:",
                    "    <node-id> <address>@0 <flags> - 0 0 <epoch> <state> <slots it leads>",
                ];
            "cluster|replicas", 3, session!(replicas), [Admin Stale], "5.0.0", "O(1)",
                "List the followers of the Regions that the given node leads.",
                arguments: &[string("node-id")],
                tips: &["nondeterministic_output"],
                help: &[
                    "REPLICAS <node-id>",
                    "    Lists the followers of the Regions that <node-id> leads.",
                ];
            "cluster|shards", 2, session!(shards), [Stale], "7.0.0", "O(N) for N nodes",
                "Group slot ranges by their leader and followers.",
                tips: &["nondeterministic_output"],
                help: &[
                    "SHARDS",
                    "    Groups slot ranges by their leader and followers.",
                ];
            "cluster|slaves", 3, session!(replicas), [Admin Stale], "3.0.0", "O(1)",
                "Deprecated alias of CLUSTER REPLICAS.",
                arguments: &[string("node-id")],
                deprecated: Some(("5.0.0", "`CLUSTER REPLICAS`")),
                tips: &["nondeterministic_output"];
            "cluster|slots", 2, session!(slots), [Stale], "3.0.0", "O(N) for N nodes",
                "List slot ranges with their leader and, in some cases, their followers.",
                history: &[
                    ("4.0.0", "Node entries include the node ID."),
                    ("7.0.0", "Node entries include a metadata field, which is empty in NeoKV."),
                ],
                deprecated: Some(("7.0.0", "`CLUSTER SHARDS`")),
                tips: &["nondeterministic_output"],
                help: &[
                    "SLOTS",
                    "    Lists slot ranges: first slot, last slot, then the leader's host, port",
                    "    and ID. After READONLY, the followers come next.",
                ];
        };
};

fn info(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Ok(Reply::Verbatim("txt", info_text(&ClusterView::of(cx)).into()))
}

fn info_text(cluster: &ClusterView) -> String {
    let state = if cluster.is_ok() { "ok" } else { "fail" };
    let (assigned, epoch, served) = (cluster.assigned, cluster.epoch, cluster.slots_ok());
    let failed = assigned.saturating_sub(served);
    let (known, size) = (cluster.nodes.len(), cluster.leading().count());
    format!(
        "cluster_state:{state}\r\ncluster_slots_assigned:{assigned}\r\n\
         cluster_slots_ok:{served}\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:{failed}\r\n\
         cluster_known_nodes:{known}\r\ncluster_size:{size}\r\n\
         cluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\n\
         cluster_stats_messages_sent:0\r\ncluster_stats_messages_received:0\r\n\
         total_cluster_links_buffer_limit_exceeded:0\r\n"
    )
}

fn nodes(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Ok(Reply::Verbatim("txt", nodes_text(&ClusterView::of(cx)).into()))
}

fn nodes_text(cluster: &ClusterView) -> String {
    let line = |(at, node): (usize, &NodeView)| {
        let followed = cluster.served.iter().find(|region| region.followers.contains(&at));
        let master = followed.filter(|_| node.slots.is_empty());
        let master = master.and_then(|region| cluster.nodes.get(region.leader));
        let ranges = node.slots.iter().map(|range| format!(" {range}"));
        node_line(cluster, node, master.map(|it| &*it.id)) + &ranges.collect::<String>() + "\n"
    };
    cluster.nodes.iter().enumerate().map(line).collect()
}

/// A node in the words of NODES, without its slots; as a replica, if a master is named. The port
/// of the bus is 0: there is no gossip.
fn node_line(cluster: &ClusterView, node: &NodeView, master: Option<&str>) -> String {
    let NodeView { id, ip, port, is_here, is_up, .. } = node;
    let myself = if *is_here { "myself," } else { "" };
    let role = if master.is_some() { "slave" } else { "master" };
    let (failed, link) = if *is_up { ("", "connected") } else { (",fail", "disconnected") };
    let (master, epoch) = (master.unwrap_or("-"), cluster.epoch);
    format!("{id} {ip}:{port}@0 {myself}{role}{failed} {master} 0 0 {epoch} {link}")
}

fn replicas(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    replicas_reply(&ClusterView::of(cx), args::get(args, 2)?)
}

/// Every node that follows a Region which the named one leads.
fn replicas_reply(cluster: &ClusterView, id: &[u8]) -> CommandResult {
    let is_named = |node: &NodeView| node.id.as_bytes().eq_ignore_ascii_case(id);
    let Some(master) = cluster.nodes.iter().position(is_named) else {
        let id = neokv_resp::text::from_bytes(id);
        return Err(CommandError::custom(format!("ERR Unknown node {id}")));
    };
    let led = cluster.served.iter().filter(|region| region.leader == master);
    let followers: BTreeSet<usize> = led.flat_map(|region| &region.followers).copied().collect();
    let master = cluster.nodes.get(master).map(|node| &*node.id);
    let nodes = followers.into_iter().filter_map(|at| cluster.nodes.get(at));
    Ok(Reply::Array(nodes.map(|node| Reply::bulk(node_line(cluster, node, master))).collect()))
}

/// There is no gossip: the links are Raft's connections, all lanes of one direction as one.
fn links(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    let topology = cx.host.topology();
    let (nodes, connections) = (topology.nodes(), topology.connections());
    let is_tenant = cx.session.is_tenant();
    let links = nodes.iter().flat_map(|node| {
        let with_it = connections.iter().filter(|connected| connected.store == node.store);
        with_it.map(|connected| link(&node.id, connected, is_tenant))
    });
    Ok(Reply::Array(links.collect()))
}

fn link(node: &str, connected: &Connected, is_tenant: bool) -> Reply {
    let Connected { is_outgoing, since, waiting_bytes, .. } = *connected;
    // These bytes are the writes of all namespaces.
    let waiting_bytes = if is_tenant { 0 } else { waiting_bytes };
    let since = since.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    Reply::Map(vec![
        (Reply::bulk("direction"), Reply::bulk(if is_outgoing { "to" } else { "from" })),
        (Reply::bulk("node"), Reply::bulk(node.to_owned())),
        (Reply::bulk("create-time"), Reply::count(u64::try_from(since).unwrap_or(0))),
        (Reply::bulk("events"), Reply::bulk(if waiting_bytes > 0 { "rw" } else { "r" })),
        (Reply::bulk("send-buffer-allocated"), Reply::count(waiting_bytes as u64)),
        (Reply::bulk("send-buffer-used"), Reply::count(waiting_bytes as u64)),
    ])
}

fn my_id(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Ok(Reply::bulk(cx.host.identity().node.clone()))
}

fn key_slot(args: &Args) -> CommandResult {
    Ok(integer(slot_of(args::get(args, 2)?)))
}

fn integer(value: impl Into<i64>) -> Reply {
    Reply::Integer(value.into())
}

fn slots(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    let cluster = ClusterView::of(cx);
    let has_replicas = cx.session.reads_followers() || cluster.served.len() == 1;
    Ok(if has_replicas { slots_and_replicas(&cluster) } else { slots_of_masters(&cluster) })
}

/// Which node leads which slots. See the module about replicas.
fn slots_of_masters(cluster: &ClusterView) -> Reply {
    let leading = cluster.leading();
    let mut ranges: Vec<(SlotRange, &NodeView)> =
        leading.flat_map(|node| node.slots.iter().map(move |range| (*range, node))).collect();
    ranges.sort_by_key(|(range, _)| range.start);
    Reply::Array(ranges.into_iter().map(|(range, node)| slots_entry(range, [node])).collect())
}

/// Which nodes have which Region. See the module about the order.
fn slots_and_replicas(cluster: &ClusterView) -> Reply {
    let mut announced = BTreeSet::new();
    let (mut masters, mut regions) = (Vec::new(), Vec::new());
    for Served { slots, leader, followers } in &cluster.served {
        let Some(node) = cluster.nodes.get(*leader) else { continue };
        let mut slots = *slots;
        if node.follows && announced.insert(leader) {
            let first = SlotRange { start: slots.start, end: slots.start + 1 };
            masters.push(slots_entry(first, [node]));
            slots.start = first.end;
        }
        if !slots.is_empty() {
            let followers = followers.iter().filter_map(|at| cluster.nodes.get(*at));
            let followers = followers.filter(|node| node.is_up);
            regions.push(slots_entry(slots, std::iter::once(node).chain(followers)));
        }
    }
    masters.append(&mut regions);
    Reply::Array(masters)
}

/// A range of slots and its nodes, the master first.
fn slots_entry<'a>(range: SlotRange, nodes: impl IntoIterator<Item = &'a NodeView>) -> Reply {
    let address = |node: &NodeView| {
        Reply::Array(vec![
            Reply::bulk(node.ip.clone()),
            integer(node.port),
            Reply::bulk(node.id.clone()),
            Reply::Array(Vec::new()),
        ])
    };
    let slots = [integer(range.start), integer(range.end - 1)];
    Reply::Array(slots.into_iter().chain(nodes.into_iter().map(address)).collect())
}

fn shards(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Ok(shards_reply(&ClusterView::of(cx)))
}

/// A shard is what has the same master and the same replicas.
fn shards_reply(cluster: &ClusterView) -> Reply {
    let mut shards: BTreeMap<(usize, &[usize]), Vec<SlotRange>> = BTreeMap::new();
    for Served { slots, leader, followers } in &cluster.served {
        append(shards.entry((*leader, followers.as_slice())).or_default(), *slots);
    }
    let shard = |((leader, followers), slots): ((usize, &[usize]), Vec<SlotRange>)| {
        let ranges = slots.iter().flat_map(|range| [integer(range.start), integer(range.end - 1)]);
        let node = |at: &usize| cluster.nodes.get(*at);
        let master = node(&leader).map(|node| shard_node(node, "master"));
        let replicas = followers.iter().filter_map(node).map(|node| shard_node(node, "replica"));
        Reply::Map(vec![
            (Reply::bulk("slots"), Reply::Array(ranges.collect())),
            (Reply::bulk("nodes"), Reply::Array(master.into_iter().chain(replicas).collect())),
        ])
    };
    Reply::Array(shards.into_iter().map(shard).collect())
}

fn shard_node(node: &NodeView, role: &'static str) -> Reply {
    let health = if node.is_up { "online" } else { "fail" };
    Reply::Map(vec![
        (Reply::bulk("id"), Reply::bulk(node.id.clone())),
        (Reply::bulk("port"), integer(node.port)),
        (Reply::bulk("ip"), Reply::bulk(node.ip.clone())),
        (Reply::bulk("endpoint"), Reply::bulk(node.ip.clone())),
        (Reply::bulk("role"), Reply::bulk(role)),
        (Reply::bulk("replication-offset"), Reply::count(node.applied)),
        (Reply::bulk("health"), Reply::bulk(health)),
    ])
}

/// The slot that COUNTKEYSINSLOT and GETKEYSINSLOT name, if there is such a slot.
fn slot_argument(args: &Args) -> Option<u16> {
    let slot = u16::try_from(parse_integer(args.get(2)?)?).ok()?;
    (slot < SLOTS).then_some(slot)
}

fn count_keys_in_slot(view: &View<'_>, args: &Args) -> CommandResult {
    number::integer(args::get(args, 2)?)?;
    let slot = slot_argument(args).ok_or_else(|| CommandError::custom("ERR Invalid slot"))?;
    Ok(Reply::count(view.slot_keys(slot)?))
}

fn get_keys_in_slot(view: &View<'_>, args: &Args) -> CommandResult {
    number::integer(args::get(args, 2)?)?;
    let wanted = usize::try_from(number::integer(args::get(args, 3)?)?).ok();
    let (Some(slot), Some(wanted)) = (slot_argument(args), wanted) else {
        return Err(CommandError::custom("ERR Invalid slot or number of keys"));
    };
    let (mut keys, mut limit) = (Vec::new(), view.reply_limit());
    if wanted > 0 {
        each_key(view, slot, |key| {
            limit.add(key.len())?;
            keys.push(Reply::Bulk(key));
            Ok(keys.len() < wanted)
        })?;
    }
    Ok(Reply::Array(keys))
}

/// Calls `visit` with the keys of a slot by name, until it returns false. Like DBSIZE this includes
/// keys that have expired but which the cleaner has not removed.
fn each_key(
    view: &View<'_>,
    slot: u16,
    mut visit: impl FnMut(Bytes) -> Result<bool, CommandError>,
) -> Result<(), CommandError> {
    let range = KeyRange::prefix(&metadata_slot_prefix(slot, view.namespace()));
    let mut cursor = view.read().cursor(Family::Metadata, range, Direction::Forward)?;
    while let Some((row, _)) = cursor.next()? {
        if !visit(UserKey::decode_metadata(row)?.key)? {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use neokv_encoding::region::Epoch;

    use super::*;
    use crate::peers::topology::{NodeInfo, RegionInfo};
    use crate::testing::{show, wire, words};

    const ME: &str = "c1c17f85da05c5393df415b6b78c584712292a15";

    fn region(start: u16, end: u16, leader: Option<u64>) -> RegionInfo {
        RegionInfo {
            id: u64::from(start),
            slots: SlotRange { start, end },
            epoch: Epoch { version: 1, conf_ver: 1 },
            leader,
            followers: Vec::new(),
            is_led_here: leader == Some(1),
            is_here: true,
        }
    }

    /// A Region with a replica on each of the stores 1 to 3.
    fn replicated(start: u16, end: u16, leader: u64) -> RegionInfo {
        let followers = (1..=3).filter(|store| *store != leader).collect();
        RegionInfo { followers, ..region(start, end, Some(leader)) }
    }

    fn id(store: u64) -> String {
        if store == 1 { ME.to_owned() } else { store.to_string().repeat(40) }
    }

    fn node(store: u64, address: Option<(&str, u16)>) -> NodeInfo {
        NodeInfo {
            store,
            id: id(store),
            address: address.map(|(ip, port)| (ip.to_owned(), port)),
            is_up: true,
            applied: 9,
        }
    }

    fn cluster(regions: &[RegionInfo], nodes: Vec<NodeInfo>) -> ClusterView {
        ClusterView::new(regions.to_vec(), nodes, ME, ("127.0.0.1".to_owned(), 26380))
    }

    fn alone(ranges: &[(u16, u16)]) -> ClusterView {
        let regions: Vec<_> =
            ranges.iter().map(|(start, end)| region(*start, *end, Some(1))).collect();
        cluster(&regions, vec![node(1, None)])
    }

    /// Three nodes; each leads some Regions and follows the others.
    fn three_nodes() -> (Vec<RegionInfo>, Vec<NodeInfo>) {
        let regions = vec![
            replicated(0, 100, 1),
            replicated(100, 200, 1),
            replicated(200, 300, 2),
            replicated(300, 16384, 3),
        ];
        let ports = [(1, 7001), (2, 7002), (3, 7003)];
        (regions, ports.map(|(store, port)| node(store, Some(("10.0.0.1", port)))).to_vec())
    }

    /// SLOTS in short: the range, and the ports of its nodes.
    fn brief(slots: &Reply) -> Vec<String> {
        let Reply::Array(entries) = slots else { panic!("{slots:?}") };
        let entry = |entry: &Reply| {
            let Reply::Array(parts) = entry else { panic!("{entry:?}") };
            let port = |node: &Reply| match node {
                Reply::Array(node) => show(&node[1]),
                _ => panic!("{node:?}"),
            };
            let ports: Vec<_> = parts[2..].iter().map(port).collect();
            format!("{}-{} {}", show(&parts[0]), show(&parts[1]), ports.join(" "))
        };
        entries.iter().map(entry).collect()
    }

    #[test]
    fn one_node_serves_all_slots() {
        let cluster = alone(&[(0, 16384)]);
        assert!(
            info_text(&cluster).starts_with("cluster_state:ok\r\ncluster_slots_assigned:16384\r\n")
        );
        assert_eq!(
            nodes_text(&cluster),
            format!("{ME} 127.0.0.1:26380@0 myself,master - 0 0 1 connected 0-16383\n")
        );
        assert_eq!(
            wire(&slots_of_masters(&cluster)),
            format!(
                "*1\r\n*3\r\n:0\r\n:16383\r\n*4\r\n$9\r\n127.0.0.1\r\n:26380\r\n\
                 $40\r\n{ME}\r\n*0\r\n"
            )
        );
    }

    #[test]
    fn a_missing_region_is_a_failed_cluster() {
        let cluster = alone(&[(200, 300), (0, 100), (100, 200), (400, 401)]);
        let info = info_text(&cluster);
        assert!(info.starts_with("cluster_state:fail\r\ncluster_slots_assigned:301\r\n"), "{info}");
        assert!(nodes_text(&cluster).ends_with(" connected 0-299 400\n"));
    }

    #[test]
    fn a_region_without_slots_is_not_served() {
        let cluster = alone(&[(0, 0), (0, 16384)]);
        assert!(nodes_text(&cluster).ends_with(" connected 0-16383\n"));
        let joining = alone(&[(0, 0)]);
        assert!(nodes_text(&joining).ends_with(" connected\n"));
        assert_eq!(wire(&slots_of_masters(&joining)), "*0\r\n");
        assert_eq!(wire(&shards_reply(&joining)), "*0\r\n");
    }

    #[test]
    fn a_region_without_a_leader_is_assigned_and_not_served() {
        let regions = [region(0, 100, Some(1)), region(100, 16384, None)];
        let cluster = cluster(&regions, vec![node(1, None)]);
        let info = info_text(&cluster);
        assert!(
            info.starts_with("cluster_state:fail\r\ncluster_slots_assigned:16384\r\n"),
            "{info}"
        );
        assert!(info.contains("cluster_slots_ok:100\r\n"), "{info}");
        assert!(info.contains("cluster_slots_fail:16284\r\n"), "{info}");
    }

    #[test]
    fn slots_have_no_hole_while_a_leader_is_unknown() {
        let (mut regions, mut nodes) = three_nodes();
        regions[1] = RegionInfo { followers: vec![1, 2, 3], ..region(100, 200, None) };
        nodes[1].is_up = false;
        regions.remove(2);
        regions[2].slots.start = 200;
        let cluster = cluster(&regions, nodes);
        assert_eq!(brief(&slots_of_masters(&cluster)), ["0-99 7001", "100-16383 7003"]);
        assert!(nodes_text(&cluster).ends_with(" connected 100-16383\n"));
        assert!(show(&shards_reply(&cluster)).contains("[100, 16383]"));
        let info = info_text(&cluster);
        assert!(
            info.starts_with("cluster_state:fail") && info.contains("slots_fail:100\r"),
            "{info}"
        );
    }

    #[test]
    fn several_nodes_serve_what_they_lead() {
        let regions =
            [region(0, 100, Some(2)), region(100, 300, Some(1)), region(300, 16384, Some(2))];
        let nodes =
            vec![node(1, None), node(2, Some(("10.0.0.2", 7000))), node(3, Some(("10.0.0.3", 7)))];
        let cluster = cluster(&regions, nodes);
        let text = nodes_text(&cluster);
        assert!(text.contains(" 127.0.0.1:26380@0 myself,master - 0 0 1 connected 100-299\n"));
        assert!(text.contains(" 10.0.0.2:7000@0 master - 0 0 1 connected 0-99 300-16383\n"));
        assert!(text.contains(" 10.0.0.3:7@0 master - 0 0 1 connected\n"));
        let slots = wire(&slots_of_masters(&cluster));
        assert!(slots.starts_with("*3\r\n*3\r\n:0\r\n:99\r\n*4\r\n$8\r\n10.0.0.2\r\n"), "{slots}");
        assert!(wire(&shards_reply(&cluster)).starts_with("*2\r\n"));
        assert!(info_text(&cluster).contains("cluster_known_nodes:3\r\ncluster_size:2\r\n"));
    }

    #[test]
    fn slots_name_the_masters() {
        let (regions, nodes) = three_nodes();
        let slots = slots_of_masters(&cluster(&regions, nodes));
        assert_eq!(brief(&slots), ["0-199 7001", "200-299 7002", "300-16383 7003"]);
    }

    /// As redis-py does it: a node has the role in which it was named first. No slot comes twice.
    #[test]
    fn slots_with_replicas_name_each_master_as_such_first() {
        let (regions, nodes) = three_nodes();
        let slots = brief(&slots_and_replicas(&cluster(&regions, nodes)));
        assert_eq!(
            slots,
            [
                "0-0 7001",
                "200-200 7002",
                "300-300 7003",
                "1-99 7001 7002 7003",
                "100-199 7001 7002 7003",
                "201-299 7002 7001 7003",
                "301-16383 7003 7001 7002",
            ]
        );
    }

    #[test]
    fn slots_without_replicas_are_the_same_for_all() {
        let cluster = alone(&[(0, 16384)]);
        assert_eq!(slots_and_replicas(&cluster), slots_of_masters(&cluster));
    }

    #[test]
    fn a_node_that_is_down_is_no_replica_and_fails_its_slots() {
        let (regions, mut nodes) = three_nodes();
        nodes[1].is_up = false;
        let cluster = cluster(&regions, nodes);
        assert!(brief(&slots_and_replicas(&cluster)).contains(&"1-99 7001 7003".to_owned()));
        let line = format!("{} 10.0.0.1:7002@0 master,fail - 0 0 1 disconnected 200-299\n", id(2));
        assert!(nodes_text(&cluster).contains(&line));
        assert!(
            show(&shards_reply(&cluster))
                .contains(r#""role": "replica", "replication-offset": 9, "health": "fail""#)
        );
        let info = info_text(&cluster);
        assert!(
            info.starts_with("cluster_state:fail\r\ncluster_slots_assigned:16384\r\n"),
            "{info}"
        );
        assert!(info.contains("cluster_slots_fail:100\r\n"), "{info}");
    }

    #[test]
    fn replicas_are_the_nodes_that_follow_what_another_leads() {
        let (mut regions, nodes) = three_nodes();
        regions[2].followers = vec![3];
        let cluster = cluster(&regions, nodes);
        let lines = |store| show(&replicas_reply(&cluster, id(store).as_bytes()).unwrap());
        let slave = |store, port, myself, of| {
            format!("{} 10.0.0.1:{port}@0 {myself}slave {} 0 0 1 connected", id(store), id(of))
        };
        assert_eq!(lines(2), format!("[{:?}]", slave(3, 7003, "", 2)));
        let both = (slave(1, 7001, "myself,", 3), slave(2, 7002, "", 3));
        assert_eq!(lines(3), format!("[{:?}, {:?}]", both.0, both.1));
        let error = replicas_reply(&cluster, b"abc").unwrap_err();
        assert_eq!(error.to_string(), "ERR Unknown node abc");
    }

    #[test]
    fn a_shard_has_one_set_of_nodes() {
        let (mut regions, nodes) = three_nodes();
        regions[3].leader = Some(1);
        regions[3].followers = vec![2];
        let text = show(&shards_reply(&cluster(&regions, nodes)));
        let shards: Vec<&str> = text.split("\"slots\": ").skip(1).collect();
        let slots: Vec<_> =
            shards.iter().map(|shard| shard.split(", \"nodes").next().unwrap()).collect();
        assert_eq!(slots, ["[300, 16383]", "[0, 199]", "[200, 299]"]);
        let roles: Vec<_> = shards.iter().map(|shard| shard.matches("replica\"").count()).collect();
        assert_eq!(roles, [1, 2, 2]);
    }

    #[test]
    fn shards_name_the_slots_and_the_node() {
        let text = wire(&shards_reply(&alone(&[(0, 16384)])));
        assert!(
            text.starts_with(
                "*1\r\n*4\r\n$5\r\nslots\r\n*2\r\n:0\r\n:16383\r\n$5\r\nnodes\r\n*1\r\n*14\r\n"
            ),
            "{text}"
        );
        assert!(text.ends_with("$6\r\nhealth\r\n$6\r\nonline\r\n"), "{text}");
    }

    #[test]
    fn slots_in_arguments() {
        let slot = |text: &str| slot_argument(&words(&format!("cluster countkeysinslot {text}")));
        assert_eq!((slot("0"), slot("16383")), (Some(0), Some(16383)));
        assert_eq!((slot("16384"), slot("-1"), slot("x")), (None, None, None));
    }
}
