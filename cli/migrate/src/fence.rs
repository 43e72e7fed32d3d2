//! The setting by which a cut-over makes the source refuse writes.

use std::net::ToSocketAddrs as _;
use std::panic::resume_unwind;
use std::time::Duration;

use neokv_resp::client::Value;

use crate::error::{ErrorKind, MigrateError};
use crate::live::{Live, Server, of_source};
use crate::redis::with_brackets;

/// With more required replicas than it can have, a master answers every write with NOREPLICAS.
/// Unlike REPLICAOF, that also works in a cluster. A maximum lag of 0 would disable the check.
pub(crate) const FENCE: [(&str, &str); 2] =
    [("min-replicas-to-write", "1000000"), ("min-replicas-max-lag", "10")];

/// How long a server may take to answer once the import has ended.
const PATIENCE: Duration = Duration::from_secs(5);

/// Whether a cut-over has fenced this master. False if it does not answer CONFIG GET.
pub(crate) fn is_set(live: &Live, address: &str) -> Result<bool, MigrateError> {
    let [(name, value), _] = FENCE;
    let reply = live.connect(address)?.call(&["CONFIG", "GET", name]).map_err(of_source)?;
    Ok(matches!(reply, Value::Array(pair) if pair.get(1).and_then(Value::as_text) == Some(value)))
}

/// Fails if a cut-over has fenced this master.
pub(crate) fn expect_none(live: &Live, address: &str) -> Result<(), MigrateError> {
    if is_set(live, address)? { Err(already_cut_over(address)) } else { Ok(()) }
}

/// Fails unless this master still has its fence, after the import has ended.
pub(crate) fn confirm(live: &Live, address: &str) -> Result<(), MigrateError> {
    let why = match is_set(live, address) {
        Ok(true) => return Ok(()),
        Ok(false) => "it has restarted, or its min-replicas-to-write was reset".to_owned(),
        Err(error) => format!("it may be restarting: {}", error.why()),
    };
    Err(MigrateError::Failed {
        code: ErrorKind::Redis,
        what: "the import has ended, but the source may take writes again",
        place: address.to_owned(),
        why,
        hint: "stop the application; if it has written nothing since, point it at the target, and \
               otherwise start over with --follow --full-copy",
    })
}

/// Makes the fence of a master outlast a restart and a failover. Returns a sentence for each server
/// on which it would not.
pub(crate) fn make_lasting(live: &Live, master: &str) -> Vec<String> {
    let opened = live.open_within(master, PATIENCE).and_then(|mut server| {
        let info = server.info("replication")?;
        Ok((info, rewrite(&mut server, master)))
    });
    let (info, own_gap) = match opened {
        Ok(opened) => opened,
        Err(error) => {
            return vec![format!("a restart or failover of {master} lifts that: {}", error.why())];
        }
    };
    let info = info.as_str();
    let fence = |replica: String| match open_replica(live, &replica, master, info) {
        Ok(mut server) => rewrite(&mut server, &replica),
        Err(why) => Some(format!("a failover to {replica} lifts that: {why}")),
    };
    // All at once, because the application has no server that takes its writes meanwhile.
    std::thread::scope(|scope| {
        let replicas = info.lines().filter_map(replica_address);
        let fencing = Vec::from_iter(replicas.map(|it| scope.spawn(move || fence(it))));
        let joined = fencing.into_iter().map(|it| it.join().unwrap_or_else(|it| resume_unwind(it)));
        own_gap.into_iter().chain(joined.flatten()).collect()
    })
}

fn rewrite(server: &mut Server<'_>, address: &str) -> Option<String> {
    let why = server.call(&["CONFIG", "REWRITE"]).err()?.why();
    Some(format!("a restart of {address} lifts that, because CONFIG REWRITE failed: {why}"))
}

/// Connects to a replica and fences it, which takes effect once it is promoted. The address is as
/// its master sees it, and from here it may lead to any other server.
fn open_replica<'a>(
    live: &Live,
    address: &'a str,
    master: &str,
    masters_info: &str,
) -> Result<Server<'a>, String> {
    // Not even the password must go to a server on this machine.
    if is_loopback(address) && !is_loopback(master) {
        return Err("only its master's machine can reach it".to_owned());
    }
    let mut server = live.open_within(address, PATIENCE).map_err(|error| error.why())?;
    let info = server.info("replication").map_err(|error| error.why())?;
    let id = masters_info.lines().find(|line| line.starts_with("master_replid:"));
    let has = |wanted: &str| info.lines().any(|line| line == wanted);
    if !has("role:slave") || !id.is_some_and(has) {
        return Err(format!("the server that answers there is no replica of {master}"));
    }
    for (name, value) in FENCE {
        server.call(&["CONFIG", "SET", name, value]).map_err(|error| error.why())?;
    }
    Ok(server)
}

fn is_loopback(address: &str) -> bool {
    address.to_socket_addrs().is_ok_and(|mut found| found.all(|it| it.ip().is_loopback()))
}

/// The address in a line of `INFO replication` about a replica. The import itself has no port.
fn replica_address(line: &str) -> Option<String> {
    let (_, fields) = line.strip_prefix("slave")?.split_once(":ip=")?;
    let (host, fields) = fields.split_once(",port=")?;
    let port = fields.split(',').next().filter(|port| *port != "0")?;
    Some(with_brackets(&format!("{host}:{port}")))
}

/// The error for a fenced source that no import follows.
pub(crate) fn already_cut_over(place: &str) -> MigrateError {
    MigrateError::Failed {
        code: ErrorKind::CutOver,
        what: "the source has already been cut over",
        place: place.to_owned(),
        why: "it refuses writes, and no import follows it".to_owned(),
        hint: "point the application at the target of that cut-over; to go back to the source, \
               which lacks later writes, send its masters and replicas CONFIG SET \
               min-replicas-to-write 0 and CONFIG REWRITE",
    }
}
