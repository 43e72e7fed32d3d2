//! The masters of the target, and commands that no position guards.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use neokv_encoding::slot::slot_of;
use neokv_resp::client::{Value, encode_command};

use super::halt::{Halt, Result, failed, not_cut_over};
use crate::events;
use crate::fence;
use crate::follow::KEY_PREFIX;
use crate::listing::{SCAN_COUNT, databases_in};
use crate::live::{Live, scan_page};
use crate::redis::Connection;
use crate::redis::{is_about_value, items};
use crate::slot_map::SlotMap;

/// The codes of errors that a failover, a restart or a moving slot causes.
const TEMPORARY: [&str; 11] = [
    "MOVED",
    "ASK",
    "TRYAGAIN",
    "CLUSTERDOWN",
    "LOADING",
    "BUSY",
    "READONLY",
    "MASTERDOWN",
    "NOREPLICAS",
    "THROTTLED",
    "EXECABORT",
];

/// Redis 6 lacks PEXPIRETIME, functions and the counters of streams.
const OLDEST_RELEASE: u32 = 7;

/// A command, and the slot by which it is routed.
pub(super) struct Request(u16, BytesMut);

impl Request {
    /// A command whose key follows its name, which may be two words.
    pub(super) fn new(name: &str, key: &[u8], rest: &[&[u8]]) -> Request {
        let words = name.split(' ').map(str::as_bytes).chain([key]).chain(rest.iter().copied());
        Request::routed(key, &words.collect::<Vec<_>>())
    }

    /// Any command about this key.
    pub(super) fn routed(key: &[u8], words: &[&[u8]]) -> Request {
        let mut bytes = BytesMut::new();
        encode_command(words, &mut bytes);
        Request(slot_of(key), bytes)
    }
}

/// Connections to the target. After any error they may have unread replies, until `reconnect`.
pub(super) struct Nodes<'a> {
    live: &'a Live,
    pub place: String,
    pub is_neokv: bool,
    pub is_cluster: bool,
    /// The masters and their slots.
    slots: SlotMap,
    /// All nodes of a cluster. A replica may be the only one that is left.
    pub members: BTreeSet<String>,
    /// By master and number, each with the database that it has selected.
    connections: BTreeMap<(usize, usize), (Connection, u64)>,
    /// The databases that the target is known to have.
    selectable: BTreeSet<u64>,
}

impl<'a> Nodes<'a> {
    /// Connects, and refuses a server that cannot take an export.
    pub(super) fn open(live: &'a Live) -> Result<Nodes<'a>> {
        let mut nodes = Nodes {
            live,
            place: live.url.address(),
            is_neokv: false,
            is_cluster: false,
            slots: SlotMap::new(vec![live.url.address()]),
            members: BTreeSet::new(),
            connections: BTreeMap::new(),
            selectable: BTreeSet::new(),
        };
        nodes.reconnect()?;
        let addresses = nodes.slots.addresses().to_vec();
        for (master, address) in addresses.iter().enumerate() {
            let info = nodes.call((master, 0), &["INFO"])?;
            nodes.is_neokv = field(&info, "neokv_version").is_some();
            nodes.is_cluster = field(&info, "cluster_enabled") == Some("1");
            let version = field(&info, "redis_version").unwrap_or_default();
            let major = version.split('.').next().and_then(|major| major.parse().ok());
            let (why, hint) = if nodes.is_neokv {
                continue;
            } else if major < Some(OLDEST_RELEASE) {
                (format!("its version is {version}"), "use Redis 7.0 or later, or Valkey")
            } else if field(&info, "role") != Some("master") {
                ("it is not a master".to_owned(), "name the master in --to")
            } else if fence::is_set(live, address).is_ok_and(|is_set| is_set) {
                let why = "it refuses writes since the cut-over of an import".to_owned();
                let hint = "once no client uses it, send it and its replicas CONFIG SET \
                            min-replicas-to-write 0 and CONFIG REWRITE";
                (why, hint)
            } else {
                continue;
            };
            return Err(unfit(address, why, hint));
        }
        nodes.find_members().map(|()| nodes)
    }

    /// Closes all connections, and finds the masters again through any node that answers.
    pub(super) fn reconnect(&mut self) -> Result<()> {
        self.connections.clear();
        self.selectable = [0].into();
        let others = self.members.iter().filter(|address| **address != self.place);
        let found = self.live.slot_map(others);
        self.slots = found.map_err(|error| Halt::unavailable(&self.place, error.why()))?;
        self.find_members()
    }

    /// Updates `members`. Redis lists a replica only once that has received a write.
    pub(super) fn find_members(&mut self) -> Result<()> {
        if self.is_cluster {
            let ranges = self.call((0, 0), &["CLUSTER", "SLOTS"])?;
            let nodes = items(&ranges).iter().flat_map(items);
            self.members = nodes.filter_map(|node| self.live.node_address(node)).collect();
        }
        Ok(())
    }

    /// Fails if a master may evict keys: later writes would rebuild them from nothing.
    pub(super) fn expect_no_eviction(&mut self) -> Result<()> {
        let infos = self.on_each(&["INFO", "memory"])?;
        for (info, address) in infos.iter().zip(self.slots.addresses()) {
            let policy = field(info, "maxmemory_policy").unwrap_or("unknown");
            if policy != "noeviction" {
                let hint = "send it CONFIG SET maxmemory-policy noeviction; if it has evicted \
                            exported keys, add --full-copy";
                return Err(unfit(address, format!("its maxmemory-policy is {policy}"), hint));
            }
        }
        Ok(())
    }

    /// Fails unless every master is known to send these keyspace events.
    pub(super) fn expect_events(&mut self, wanted: &str) -> Result<()> {
        if events::are_sent(wanted, "") {
            return Ok(());
        }
        for master in self.masters() {
            let connection = self.connection((master, 0), 0)?;
            let reply = connection.call(&["CONFIG", "GET", events::SETTING])?;
            let found = items(&reply).get(1).and_then(Value::as_text);
            if !events::are_sent(wanted, found.unwrap_or_default()) {
                let what = "a setting of the source does not move";
                let why = format!("{} is {wanted} on the source", events::SETTING);
                let hint = "set that on the target's masters and replicas; if no client needs \
                            these events, or the target refuses CONFIG GET, cut over with \
                            --allow-other-settings";
                return Err(not_cut_over(what, connection.address(), why, hint));
            }
        }
        Ok(())
    }

    /// Whether the target is a NeoKV that removes expired keys by itself.
    pub(super) fn lacks_import_mode(&mut self) -> Result<bool> {
        Ok(self.is_neokv && self.call((0, 0), &["IMPORTMODE"])? == Value::Integer(0))
    }

    /// Fails if a scan may have missed the keys of a moving slot. Once the move is complete, the
    /// next use of the slot's position fails with MOVED.
    pub(super) fn expect_no_moving_slot(&mut self) -> Result<()> {
        let is_migrating = |it: &Value| it.as_text().is_some_and(|it| it.contains("->-"));
        if self.is_cluster && self.on_each(&["CLUSTER", "NODES"])?.iter().any(is_migrating) {
            return Err(Halt::unavailable(&self.place, "a slot is being migrated"));
        }
        Ok(())
    }

    /// Whether the fields of a hash can expire there.
    pub(super) fn has_field_expiry(&mut self) -> Result<bool> {
        let known = self.on_each(&["COMMAND", "INFO", "HPEXPIRETIME"])?;
        Ok(known.iter().flat_map(items).any(|command| !items(command).is_empty()))
    }

    /// The numbers of the masters.
    pub(super) fn masters(&self) -> std::ops::Range<usize> {
        0..self.slots.addresses().len()
    }

    pub(super) fn owner(&self, slot: u16) -> usize {
        self.slots.owner(slot)
    }

    /// One of the connections to a master, in this database.
    pub(super) fn connection(
        &mut self,
        (master, number): (usize, usize),
        database: u64,
    ) -> Result<&mut Connection> {
        let address = self.slots.address(master).unwrap_or(&self.place);
        let (connection, selected) = match self.connections.entry((master, number)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let opened = self.live.connect(address);
                place.insert((opened.map_err(|error| Halt::unavailable(address, error.why()))?, 0))
            }
        };
        if *selected != database {
            // After a failed SELECT, NeoKV refuses data commands until one succeeds.
            *selected = u64::MAX;
            let reply = connection.call(&["SELECT", &database.to_string()])?;
            checked(address, reply, || format!("database {database}"))?;
            *selected = database;
        }
        Ok(connection)
    }

    /// Fails if the target lacks a database. Inside a transaction, the commands after a failed
    /// SELECT would run in another one.
    pub(super) fn expect_database(&mut self, database: u64) -> Result<()> {
        if !self.selectable.contains(&database) {
            for master in self.masters() {
                self.connection((master, 0), database)?;
            }
            self.selectable.insert(database);
        }
        Ok(())
    }

    /// Runs a command that must succeed.
    pub(super) fn call(
        &mut self,
        (master, database): (usize, u64),
        words: &[impl AsRef<[u8]>],
    ) -> Result<Value> {
        let reply = self.connection((master, 0), database)?.call(words)?;
        let name = words.first().map(AsRef::as_ref).unwrap_or_default();
        checked(&self.place, reply, || name.escape_ascii().to_string())
    }

    pub(super) fn on_each(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Vec<Value>> {
        self.masters().map(|master| self.call((master, 0), words)).collect()
    }

    /// Runs commands on the masters of their slots. The only errors among the replies
    /// [are about a value](is_about_value).
    pub(super) fn pipeline(
        &mut self,
        database: u64,
        requests: impl IntoIterator<Item = Request>,
    ) -> Result<Vec<Value>> {
        let (mut masters, mut output) = (Vec::new(), BTreeMap::<usize, Vec<u8>>::new());
        for Request(slot, bytes) in requests {
            masters.push(self.owner(slot));
            output.entry(self.owner(slot)).or_default().extend_from_slice(&bytes);
        }
        for (master, bytes) in output {
            self.connection((master, 0), database)?.send_encoded(&bytes)?;
        }
        let reply = |master| match self.connection((master, 0), database)?.reply()? {
            Value::Error(why) if is_about_value(&why) => Ok(Value::Error(why)),
            reply => checked(&self.place, reply, || format!("database {database}")),
        };
        masters.into_iter().map(reply).collect()
    }

    /// The databases that may have keys.
    pub(super) fn databases(&mut self) -> Result<BTreeSet<u64>> {
        Ok(self.on_each(&["INFO", "keyspace"])?.iter().flat_map(databases_in).chain([0]).collect())
    }

    /// Visits the keys of a database in pages, without the position keys.
    pub(super) fn scan(
        &mut self,
        database: u64,
        mut visit: impl FnMut(&mut Self, Vec<Bytes>) -> Result<()>,
    ) -> Result<()> {
        for master in self.masters() {
            self.pages((master, database), &[b"SCAN"], |nodes, mut keys| {
                keys.retain(|key| !key.starts_with(KEY_PREFIX.as_bytes()));
                if keys.is_empty() { Ok(()) } else { visit(nodes, keys) }
            })?;
        }
        Ok(())
    }

    /// The next cursor and one page of a command that takes a cursor after these words.
    pub(super) fn page(
        &mut self,
        place: (usize, u64),
        command: &[&[u8]],
        cursor: &str,
    ) -> Result<(String, Vec<Bytes>)> {
        let rest = [cursor, "COUNT", SCAN_COUNT].map(str::as_bytes);
        let page = scan_page(&self.call(place, &[command, &rest].concat())?);
        page.ok_or_else(|| Halt::refused(&self.place, "unexpected reply to a scan"))
    }

    /// Visits the pages of a command that takes a cursor after these words.
    pub(super) fn pages(
        &mut self,
        place: (usize, u64),
        command: &[&[u8]],
        mut visit: impl FnMut(&mut Self, Vec<Bytes>) -> Result<()>,
    ) -> Result<()> {
        let mut cursor = "0".to_owned();
        loop {
            let (next, words) = self.page(place, command, &cursor)?;
            visit(self, words)?;
            if next == "0" {
                return Ok(());
            }
            cursor = next;
        }
    }
}

/// A reply, unless it is an error. `subject` says what was asked for.
pub(super) fn checked(place: &str, reply: Value, subject: impl Fn() -> String) -> Result<Value> {
    let Value::Error(why) = reply else { return Ok(reply) };
    if why.split(' ').next().is_some_and(|code| TEMPORARY.contains(&code)) {
        return Err(Halt::unavailable(place, why));
    }
    // An unknown command is repeated with its arguments.
    let why = why.split(", with args").next().unwrap_or_default();
    Err(Halt::refused(place, format!("{}: {why}", subject())))
}

fn field<'i>(info: &'i Value, name: &str) -> Option<&'i str> {
    info.as_text()?.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

pub(super) fn unfit(place: &str, why: impl ToString, hint: &'static str) -> Halt {
    failed("the target cannot take an export", place, why, hint).into()
}
