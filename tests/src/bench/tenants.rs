//! What one namespace's throughput loses beside another that does its worst with a quota.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use neokv_resp::client::Value;

use super::Size;
use super::applications::join;
use super::figures::verdict;
use super::median;
use crate::client::Connection;
use crate::cluster::{Cluster, Options, PATIENCE};

/// Connections of each of the two namespaces.
const CLIENTS: usize = 8;

/// The hostile namespace's quota.
const QUOTA: [&str; 2] = ["--commands-per-second=1000", "--bytes-per-second=1000000"];

/// One measurement: two periods of an endless script and of its debt.
const TURN: Duration = Duration::from_secs(5);

/// Members of the hostile namespace's large set.
const MEMBERS: u32 = 20_000;

/// What the hostile namespace repeats as fast as it is answered, in pipelines of this length,
/// whether or not it is refused.
const ATTACKS: &[(&str, &[&str], usize)] = &[
    ("endless scripts", &["EVAL", "while true do end", "1", "k"], 10),
    ("short scripts", &["EVAL", "return redis.call('incr', KEYS[1])", "1", "n"], 1),
    ("scripts that write 1 MiB", &["EVAL", LARGE_WRITE, "1", "k"], 1),
    ("slow reads", &["SINTERCARD", "2", "large", "large"], 10),
    ("slow writes", &["SUNIONSTORE", "copy", "large", "large"], 10),
    ("large messages", &["PUBLISH", "channel", "*"], 1),
    ("large values", &["SET", "k", "*"], 1),
    ("a flood of SET", &["SET", "k", "v"], 1000),
    ("a flood of PING", &["PING"], 1000),
    ("INFO", &["INFO", "everything"], 10),
    ("FLUSHALL", &["FLUSHALL"], 1),
];

const LARGE_WRITE: &str = "redis.call('set', KEYS[1], string.rep(string.rep('x', 1024), 1024))";

/// The size of the argument `*` of an attack.
const LARGE: usize = 1 << 20;

/// Prints a row for each attack. Both namespaces use the leader of one Region on three stores.
pub fn measure(neostore: &[&str], size: Size, mut print: impl FnMut(&str)) -> io::Result<()> {
    let arguments = ["--proxy", "--cluster-mode=no"].iter().chain(neostore);
    let store_arguments = arguments.map(ToString::to_string).collect();
    let cluster = Cluster::start(Options { store_arguments, ..Options::default() })?;
    cluster.neoctl("meta settings --split off")?;
    cluster.put_namespace(1, "victim", "victim")?;
    let (address, turn) = (cluster.address(cluster.busiest()?)?, TURN.mul_f64(size.scale));
    for (id, (name, words, depth)) in (2..).zip(ATTACKS) {
        // A namespace of its own, so that no attack inherits the debt of the one before it.
        let token = format!("hostile-{id}");
        cluster.put_limited_namespace(id, &token, &token, &QUOTA)?;
        cluster.wait_until("the token is known", || Ok(connect(address, &token).is_ok()))?;
        if words.contains(&"large") {
            let members = (0..MEMBERS).map(|member| member.to_string());
            let add = ["SADD".to_owned(), "large".to_owned()].into_iter().chain(members);
            connect(address, &token)?.call(&add.collect::<Vec<_>>())?;
        }
        let (mut ratios, mut rates, mut errors) = (Vec::new(), Vec::new(), 0);
        for _ in 0..size.rounds {
            let (alone, _) = victim(address, turn)?;
            let (beside, failed) = attacked(address, (&token, words, *depth), turn)?;
            ratios.push(beside / alone);
            rates.push(alone);
            errors += failed;
        }
        let ratio = median(ratios);
        print(&format!(
            "a tenant beside {name}: {ratio:.2} of its {:.0} commands per second alone, {errors} \
             errors (target: 0.8 at least, and none) {}",
            median(rates),
            verdict(ratio >= 0.8 && errors == 0)
        ));
    }
    Ok(())
}

fn connect(address: SocketAddr, token: &str) -> io::Result<Connection> {
    let mut connection = Connection::open_at(address, PATIENCE)?;
    match connection.call(&["AUTH", token])? {
        Value::Error(error) => Err(io::Error::other(format!("AUTH failed: {error}"))),
        _ => Ok(connection),
    }
}

/// Sends SET and GET in turn. Returns the commands per second that succeed, and the errors.
fn victim(address: SocketAddr, turn: Duration) -> io::Result<(f64, u64)> {
    let (began, done, failed) = (Instant::now(), AtomicU64::new(0), AtomicU64::new(0));
    let work = |client: usize| {
        let (mut connection, key) = (connect(address, "victim")?, format!("key:{client}"));
        while began.elapsed() < turn {
            for words in [&["SET", &key, "value"][..], &["GET", &key]] {
                let is_error = matches!(connection.call(words)?, Value::Error(_));
                if is_error { &failed } else { &done }.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        join((0..CLIENTS).map(|it| scope.spawn(move || work(it))).collect())
    })?;
    Ok((done.into_inner() as f64 / began.elapsed().as_secs_f64(), failed.into_inner()))
}

/// Like [`victim`], while the namespace of a token repeats a command.
fn attacked(
    address: SocketAddr,
    (token, words, depth): (&str, &[&str], usize),
    turn: Duration,
) -> io::Result<(f64, u64)> {
    let large = "x".repeat(LARGE);
    let words: Vec<&str> = words.iter().map(|it| if *it == "*" { &large } else { *it }).collect();
    let attack = |connection: &mut Connection| -> io::Result<()> {
        loop {
            (0..depth).for_each(|_| connection.queue(&words));
            connection.flush()?;
            (0..depth).try_for_each(|_| connection.receive().map(drop))?;
        }
    };
    let connections = (0..CLIENTS).map(|_| connect(address, token));
    let mut connections = connections.collect::<io::Result<Vec<_>>>()?;
    let sockets = connections.iter().map(|it| it.socket().try_clone());
    let sockets = sockets.collect::<io::Result<Vec<_>>>()?;
    std::thread::scope(|scope| {
        let attackers: Vec<_> =
            connections.iter_mut().map(|it| scope.spawn(|| attack(it))).collect();
        let measured = victim(address, turn);
        let has_ended = attackers.iter().any(|attacker| attacker.is_finished());
        // This ends the attackers, also those that wait for a reply.
        sockets.iter().for_each(|socket| drop(socket.shutdown(std::net::Shutdown::Both)));
        if has_ended { Err(io::Error::other("an attacker lost its connection")) } else { measured }
    })
}
