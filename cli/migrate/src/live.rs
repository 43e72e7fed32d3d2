//! Reading a running Redis or Valkey, or every master of a Redis Cluster.
//!
//! A server sends the snapshot that it would send a replica. Hosted servers often refuse that, and
//! are read with SCAN and DUMP instead, which is no snapshot. Kvrocks has a reader of its own.

mod indexes;
mod kvrocks;
mod stream;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::Read;
use std::net::TcpStream;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::slot::slot_of;
use neokv_inspect::show;
use neokv_rdb::{Dump, KeyHead};
use neokv_redis::command::table;
use neokv_resp::client::Value;

use crate::error::{ErrorKind, MigrateError};
use crate::existing::{LIST_LIBRARIES, Libraries, libraries_in};
use crate::loader::{Failure, Loader};
use crate::now_ms;
use crate::redis::{self, Connection, Credentials, tls};
use crate::sender::{MIN_REPLY_TIMEOUT, Stores};
use crate::slot_map::{Master, Reported, SlotMap};
use crate::url::{Role, Url};

/// Where distributions keep the certificates of public CAs.
const SYSTEM_CAS: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// Keys per SCAN. The source buffers all their payloads, if the import is slower than it.
const SCAN_COUNT: &str = "256";

/// Longest line that is read as the answer to SYNC.
const LINE_BYTES: usize = 1024;

const USE_MASTER: &str =
    "import from the master, or wait until INFO on the replica shows master_link_status:up";

/// A server to copy, or one node of a cluster.
pub struct Live {
    pub(crate) url: Url,
    credentials: Credentials,
    timeout: Duration,
}

impl Live {
    /// Reads the files that the options name.
    pub(crate) fn new(
        (url, Role { name, flag }): (Url, Role),
        tls: tls::Options,
        password: impl FnOnce() -> Result<Option<String>, MigrateError>,
        timeout: Duration,
    ) -> Result<Live, MigrateError> {
        if !url.is_tls && (tls.ca.is_some() || tls.cert.is_some()) {
            return Err(MigrateError::usage(
                format!("certificates were given for a {name} without TLS"),
                "a redis:// URL does not use TLS",
                "begin the URL with rediss://",
            ));
        }
        let system = || SYSTEM_CAS.into_iter().map(PathBuf::from).find(|file| file.exists());
        let ca = match tls.ca.clone().or_else(system) {
            _ if !url.is_tls => None,
            Some(ca) => Some(ca),
            None => {
                let why = "this system has no CA certificates in the usual places";
                return Err(MigrateError::usage(
                    format!("cannot verify the {name}"),
                    why,
                    format!("add {flag}-ca FILE"),
                ));
            }
        };
        let (user, password) = match password()? {
            // With the password elsewhere, a lone word before `@` can only be the user.
            Some(password) => {
                let password = OsString::from(password);
                (url.user.clone().or_else(|| url.lone_word.clone()), Some(password))
            }
            None => {
                let password = url.password.clone().or_else(|| url.lone_word.clone());
                (url.user.clone(), password.map(OsString::from_vec))
            }
        };
        let credentials = Credentials::of_user(user, password, &tls::Options { ca, ..tls })?;
        Ok(Live { url, credentials, timeout: timeout.max(MIN_REPLY_TIMEOUT) })
    }

    /// The server as a NeoKV to write to, with these further stores.
    pub(crate) fn stores(&self, mut addresses: Vec<String>) -> Stores {
        addresses.retain(|address| *address != self.url.address());
        addresses.push(self.url.address());
        Stores::at(addresses, self.credentials.clone(), self.timeout)
    }

    /// Hands all keys to `loader`.
    pub(crate) fn copy(&self, loader: &mut Loader<'_, '_>) -> Result<(), MigrateError> {
        let address = self.url.address();
        if !self.is_cluster(&address)? {
            return self.copy_servers(&SlotMap::new(vec![address]), loader);
        }
        let slots = self.cluster_slots(&address)?;
        self.copy_servers(&slots, loader)?;
        if self.cluster_slots(&address)? != slots {
            return Err(failed(&address, "slots moved during the copy, so keys may be missing"));
        }
        Ok(())
    }

    /// The server itself, or the masters of its cluster in the order of their first slots.
    pub(crate) fn masters(&self) -> Result<Vec<Master>, MigrateError> {
        Ok(self.slot_map([])?.masters())
    }

    /// Asks the server who serves each slot. If that fails, it asks these other nodes in turn.
    pub(crate) fn slot_map<'a>(
        &self,
        others: impl IntoIterator<Item = &'a String>,
    ) -> Result<SlotMap, MigrateError> {
        let ask = |address: &str| {
            if self.is_cluster(address)? {
                self.cluster_slots(address)
            } else {
                Ok(SlotMap::new(vec![address.to_owned()]))
            }
        };
        others.into_iter().fold(ask(&self.url.address()), |found, it| found.or_else(|_| ask(it)))
    }

    /// The function libraries, unless the server does not tell.
    pub(crate) fn libraries(&self) -> Result<Option<Libraries>, MigrateError> {
        self.open(&self.url.address())?.libraries()
    }

    pub(crate) fn connect(&self, address: &str) -> Result<Connection, MigrateError> {
        Ok(self.open(address)?.connection)
    }

    /// A connection, and a handle of its socket.
    pub(crate) fn open_with_socket(
        &self,
        address: &str,
    ) -> Result<(Connection, TcpStream), MigrateError> {
        Connection::open_with_socket(address, &self.credentials, self.timeout).map_err(of_source)
    }

    fn is_cluster(&self, address: &str) -> Result<bool, MigrateError> {
        Ok(self.open(address)?.info("cluster")?.contains("cluster_enabled:1"))
    }

    fn cluster_slots(&self, address: &str) -> Result<SlotMap, MigrateError> {
        let Value::Array(ranges) = self.open(address)?.call(&["CLUSTER", "SLOTS"])? else {
            return Err(failed(address, "unexpected reply to CLUSTER SLOTS"));
        };
        let reported = ranges.iter().filter_map(|range| self.slot_range(range)).collect();
        SlotMap::of_cluster(&reported)
            .ok_or_else(|| failed(address, "some slots of the cluster have no master"))
    }

    fn slot_range(&self, range: &Value) -> Option<Reported> {
        let Value::Array(range) = range else { return None };
        let [Value::Integer(first), Value::Integer(last), master, ..] = range.as_slice() else {
            return None;
        };
        Some(Reported { first: *first, last: *last, address: self.node_address(master)? })
    }

    /// The address of a node in a reply to CLUSTER SLOTS.
    pub(crate) fn node_address(&self, node: &Value) -> Option<String> {
        let Value::Array(node) = node else { return None };
        let [host, Value::Integer(port), ..] = node.as_slice() else { return None };
        // No name means the host that was asked.
        let host = host.as_text().filter(|host| !host.is_empty()).unwrap_or(&self.url.host);
        Some(redis::with_brackets(&format!("{host}:{port}")))
    }

    /// Copies each server in turn, and notes those that have taken writes by the end.
    fn copy_servers(
        &self,
        slots: &SlotMap,
        loader: &mut Loader<'_, '_>,
    ) -> Result<(), MigrateError> {
        let addresses = BTreeSet::from_iter(slots.addresses());
        let before: Vec<_> = addresses.iter().map(|address| self.write_calls(address)).collect();
        addresses.iter().try_for_each(|address| self.copy_server(address, slots, loader))?;
        for (address, before) in addresses.iter().zip(before) {
            let finding = match before.zip(self.write_calls(address)) {
                Some((before, now)) if before == now => continue,
                Some(_) => format!("{address} took writes during the copy"),
                None => format!(
                    "{address} shows no INFO commandstats, so it may have taken writes during the \
                     copy"
                ),
            };
            if loader.options.allow_busy || loader.options.is_dry_run {
                loader.status.note(&finding);
            } else {
                loader.counts.written_meanwhile.push(finding);
            }
        }
        Ok(())
    }

    /// How many write commands a server has run, if it tells.
    fn write_calls(&self, address: &str) -> Option<u64> {
        let statistics = self.open(address).ok()?.info("commandstats").ok()?;
        // It has run at least our own INFO. A tenant's proxy may lack the counts of some stores.
        if !statistics.contains("cmdstat_") || statistics.contains("stats_incomplete:1") {
            return None;
        }
        let calls = statistics.lines().filter_map(|line| {
            let (name, rest) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
            let words: Vec<Bytes> = name.split('|').map(|it| it.to_owned().into()).collect();
            table::find(&words).ok().filter(|(_, command)| command.is_write())?;
            rest.split(',').next()?.parse().ok()
        });
        Some(calls.fold(0, u64::saturating_add))
    }

    fn copy_server(
        &self,
        address: &str,
        slots: &SlotMap,
        loader: &mut Loader<'_, '_>,
    ) -> Result<(), MigrateError> {
        let mut server = self.open(address)?;
        server.check(loader)?;
        if !loader.options.scan && !server.is_kvrocks() {
            match server.request_snapshot() {
                Ok(mut snapshot) => {
                    self.copy_indexes(address, true, loader)?;
                    return loader.file(&mut snapshot, address, None).map(drop);
                }
                Err(why) => loader.status.note(&format!(
                    "{address} sent no snapshot ({why}); copying with SCAN and DUMP"
                )),
            };
        }
        self.copy_indexes(address, false, loader)?;
        let mut server = self.open(address)?;
        server.scan(slots, loader)?;
        // A replica may have lost its master meanwhile, and may have been emptied for a resync.
        if loader.options.allow_stale { Ok(()) } else { server.check(loader) }
    }

    pub(crate) fn open<'a>(&self, address: &'a str) -> Result<Server<'a>, MigrateError> {
        self.open_within(address, self.timeout)
    }

    pub(crate) fn open_within<'a>(
        &self,
        address: &'a str,
        timeout: Duration,
    ) -> Result<Server<'a>, MigrateError> {
        let connection = Connection::open(address, &self.credentials, timeout);
        Ok(Server { address, connection: connection.map_err(of_source)? })
    }
}

/// A connection to the source.
pub(crate) struct Server<'a> {
    address: &'a str,
    connection: Connection,
}

impl Server<'_> {
    /// Runs a command, whose error reply is a failure.
    pub(crate) fn call(&mut self, words: &[&str]) -> Result<Value, MigrateError> {
        self.connection.send(words).map_err(of_source)?;
        self.reply()
    }

    fn reply(&mut self) -> Result<Value, MigrateError> {
        match self.connection.reply().map_err(of_source)? {
            Value::Error(why) => Err(failed(self.address, why)),
            reply => Ok(reply),
        }
    }

    /// The reply to a command on this key, which a failure names.
    fn reply_about(&mut self, name: &[u8]) -> Result<Value, MigrateError> {
        match self.connection.reply().map_err(of_source)? {
            Value::Error(why) => Err(self.failed_at(name, &why)),
            reply => Ok(reply),
        }
    }

    fn failed_at(&self, name: &[u8], why: &str) -> MigrateError {
        failed(self.address, format!("{why} (key {})", show::quoted(name)))
    }

    fn libraries(&mut self) -> Result<Option<Libraries>, MigrateError> {
        Ok(libraries_in(&self.connection.call(&LIST_LIBRARIES).map_err(of_source)?))
    }

    pub(crate) fn info(&mut self, section: &str) -> Result<String, MigrateError> {
        Ok(self.call(&["INFO", section])?.as_text().unwrap_or_default().to_owned())
    }

    /// Refuses a server that would answer with fewer keys than the data set has.
    fn check(&mut self, loader: &mut Loader<'_, '_>) -> Result<(), MigrateError> {
        let info = self.info("default")?;
        let has = |field: &str| info.lines().any(|line| line == field);
        if has("loading:1") || has("async_loading:1") {
            return Err(failed(self.address, "LOADING the server is still loading its data"));
        }
        if has("redis_mode:sentinel") || has("server_mode:sentinel") {
            let hint = "name the master in --from; SENTINEL MASTERS lists its address";
            return Err(failed_with(self.address, "this is a Sentinel, which has no keys", hint));
        }
        if has("master_link_status:down") {
            let why = "this is a replica whose link to its master is down, so its keys may be \
                       old or missing";
            return loader.stale(ErrorKind::Redis, self.address, why, USE_MASTER);
        }
        Ok(())
    }

    /// Asks for an RDB file, and returns the input at its first byte. The file itself tells where
    /// it ends, so its announced length or end mark is not needed.
    fn request_snapshot(&mut self) -> Result<impl Read, String> {
        // Older servers refuse these, and send the file all the same. Valkey breaks off at a hash
        // with expiring fields, unless the replica names a release which has them.
        for [name, value] in [["capa", "eof"], ["rdb-only", "1"], ["version", "9.1.0"]] {
            self.connection.call(&["REPLCONF", name, value]).map_err(|error| error.why())?;
        }
        self.connection.send(&["SYNC"]).map_err(|error| error.why())?;
        let (mut input, mut line) = (self.connection.unparsed(), Vec::new());
        while !line.ends_with(b"\r\n") && line.len() < LINE_BYTES {
            let mut byte = [0_u8];
            input.read_exact(&mut byte).map_err(|error| error.to_string())?;
            // The server sends empty lines while it prepares the file.
            if !line.is_empty() || byte != *b"\n" {
                line.extend(byte);
            }
        }
        if line.starts_with(b"$") {
            return Ok(input);
        }
        Err(String::from_utf8_lossy(&line).trim_start_matches('-').trim_end().to_owned())
    }

    fn scan(&mut self, slots: &SlotMap, loader: &mut Loader<'_, '_>) -> Result<(), MigrateError> {
        // A server that refuses this command cannot tell of its functions in any other way.
        for (name, source) in self.libraries()?.unwrap_or_default() {
            loader.library(name, Some(&source), self.address)?;
        }
        let is_kvrocks = self.is_kvrocks();
        // A proxy may have keys, and list no database.
        let mut databases = BTreeMap::from([(0, 0)]);
        databases.extend(self.info("keyspace")?.lines().filter_map(database_size));
        for (database, keys) in databases {
            if loader.is_selected(database) {
                self.scan_database(database, is_kvrocks, slots, loader)?;
            } else {
                loader.counts.other_databases = loader.counts.other_databases.saturating_add(keys);
            }
        }
        Ok(())
    }

    /// Databases must come in ascending order: 0 needs no SELECT, which a cluster may refuse.
    fn scan_database(
        &mut self,
        database: u64,
        is_kvrocks: bool,
        slots: &SlotMap,
        loader: &mut Loader<'_, '_>,
    ) -> Result<(), MigrateError> {
        if database != 0 {
            self.call(&["SELECT", &database.to_string()])?;
        }
        let (mut cursor, mut has_deadlines) = (String::from("0"), None);
        loop {
            let reply = self.call(&["SCAN", &cursor, "COUNT", SCAN_COUNT])?;
            let page = scan_page(&reply);
            let (next, mut names) =
                page.ok_or_else(|| failed(self.address, "unexpected reply to SCAN"))?;
            // A NeoKV store also lists the keys of slots that it has just lost.
            names.retain(|name| slots.address(slots.owner(slot_of(name))) == Some(self.address));
            // PEXPIRETIME is exact, but an older server lacks it, and a user may be denied it.
            if let (None, Some(name)) = (has_deadlines, names.first()) {
                let reply = self.connection.call(&[b"PEXPIRETIME".as_slice(), name.as_ref()]);
                has_deadlines = Some(matches!(reply.map_err(of_source)?, Value::Integer(_)));
            }
            let (expiry, base_ms) = match has_deadlines {
                Some(true) => (b"PEXPIRETIME".as_slice(), 0),
                _ => (b"PTTL".as_slice(), now_ms()),
            };
            let inspect: &[u8] = if is_kvrocks { b"TYPE" } else { b"DUMP" };
            let mut commands = Vec::new();
            for name in &names {
                commands.extend(redis::encode(&[expiry, name.as_ref()]));
                commands.extend(redis::encode(&[inspect, name.as_ref()]));
            }
            self.connection.send_encoded(&commands).map_err(of_source)?;
            let mut typed = Vec::new();
            for name in names {
                let time = self.reply_about(&name)?;
                let inspected = self.reply_about(&name)?;
                // Other replies mean that the key was deleted meanwhile.
                let Value::Integer(time @ -1..) = time else { continue };
                let expire_ms = u64::try_from(time).ok().map(|ms| base_ms.saturating_add(ms));
                match inspected {
                    Value::Bulk(payload) => {
                        load(loader, self.address, (database, &name), expire_ms, &payload)?;
                    }
                    Value::Simple(kind) => {
                        typed.push(kvrocks::Key { database, name, expire_ms, kind });
                    }
                    _ => {}
                }
            }
            self.copy_by_commands(typed, loader)?;
            loader.progress(|| format!("database {database} of {}", self.address));
            if next == "0" {
                return Ok(());
            }
            cursor = next;
        }
    }
}

/// Hands the loader a key that the server at `address` has dumped.
pub(crate) fn load(
    loader: &mut Loader<'_, '_>,
    address: &str,
    (database, name): (u64, &Bytes),
    expire_ms: Option<u64>,
    payload: &[u8],
) -> Result<(), MigrateError> {
    let loaded = match Dump::open(payload, loader.options.max_element_size) {
        Ok(dump) => {
            let key = KeyHead::new(database, name.to_vec(), expire_ms, dump.value_type());
            loader.key(&key, address, |visit| dump.elements_with_expiry(visit))
        }
        Err(neokv_rdb::Error::Unsupported(what)) => {
            return loader.unsupported(&what, Some((database, name.to_vec())), address);
        }
        Err(error) => Err(Failure::Input(error)),
    };
    loaded.map_err(|it| it.locate(address, &format!("key {}", show::quoted(name))))
}

/// The index and the number of keys in a line such as `db3:keys=10,expires=0`.
pub(crate) fn database_size(line: &str) -> Option<(u64, u64)> {
    let (index, counts) = line.strip_prefix("db")?.split_once(':')?;
    let keys = counts.split(',').find_map(|count| count.strip_prefix("keys="));
    Some((index.parse().ok()?, keys.and_then(|keys| keys.parse().ok()).unwrap_or(0)))
}

/// The next cursor and the keys.
pub(crate) fn scan_page(reply: &Value) -> Option<(String, Vec<Bytes>)> {
    let Value::Array(page) = reply else { return None };
    let [cursor, Value::Array(names)] = page.as_slice() else { return None };
    let name = |name: &Value| if let Value::Bulk(name) = name { Some(name.clone()) } else { None };
    Some((cursor.as_text()?.to_owned(), names.iter().map(name).collect::<Option<Vec<_>>>()?))
}

/// The usual hint names the options of the target.
pub(crate) fn of_source(error: MigrateError) -> MigrateError {
    match error {
        MigrateError::Redis { address, why } => failed(&address, why),
        other => other,
    }
}

pub(crate) fn failed(address: &str, why: impl ToString) -> MigrateError {
    let why = why.to_string();
    let hint = if why.starts_with("LOADING") {
        "wait until INFO on the source shows loading:0, then run the import again"
    } else if why.starts_with("MASTERDOWN") {
        USE_MASTER
    } else if tls::is_name_error(&why) {
        "use a host name that the certificate lists; if it has no subject alternative name, add \
         --from-ca FILE --from-skip-hostname-check"
    } else {
        "test the URL with redis-cli -u, then run the import again"
    };
    failed_with(address, &why, hint)
}

pub(crate) fn failed_with(address: &str, why: &str, hint: &'static str) -> MigrateError {
    MigrateError::Failed {
        code: ErrorKind::Redis,
        what: "failed to read from the source",
        place: address.to_owned(),
        why: why.to_owned(),
        hint,
    }
}
