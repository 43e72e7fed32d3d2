//! Data that is not in memory, on a disk whose reads hang until the test lets them go. So the reads
//! that have begun are those that overlap.

use std::process::Command;
use std::time::{Duration, Instant};

use neokv_tests::bench::procfs::read_bytes;
use neokv_tests::client::Connection;
use neokv_tests::cluster::{Cluster, Node, Options};
use neokv_tests::process::{Server, built_binary};
use neokv_tests::slow_disk::SlowDisk;

use crate::support::{ask, info, show, until};

const KEYS: u32 = 600;
const PATIENT: &str = "--write-timeout=120s";

/// Strings and hashes, each of which fills a block.
fn fill(connection: &mut Connection) {
    let padding = "x".repeat(9000);
    let lines = (0..KEYS).flat_map(|at| {
        [format!("SET s{at} {at:03}{}", &padding[..3900]), format!("HSET h{at} n {at} p {padding}")]
    });
    let count = send(connection, lines);
    assert!(receive(connection, count).iter().all(|reply| reply == "OK" || reply == "2"));
}

fn send(connection: &mut Connection, lines: impl IntoIterator<Item = String>) -> usize {
    let queue = |line: String| connection.queue(&Vec::from_iter(line.split(' ')));
    let count = lines.into_iter().map(queue).count();
    connection.flush().unwrap();
    count
}

fn receive(connection: &mut Connection, count: usize) -> Vec<String> {
    (0..count).map(|_| show(&connection.receive().unwrap()).replace(['"', 'x'], "")).collect()
}

/// Returns the number of reads so far.
fn hang(disk: &SlowDisk) -> u64 {
    disk.delay(Duration::MAX, Duration::ZERO).unwrap();
    disk.reads().unwrap()
}

fn resume(disk: &SlowDisk) {
    disk.delay(Duration::from_millis(2), Duration::ZERO).unwrap();
}

/// A server with one client thread that has only `s0` in memory.
fn cold(timeout: &str) -> (SlowDisk, Server, Connection) {
    let disk = SlowDisk::new().unwrap();
    let mut server = Server::neokv_under(&disk.environment(), &["--threads=1", timeout]).unwrap();
    fill(&mut server.connect().unwrap());
    server.terminate().unwrap();
    server.restart().unwrap();
    resume(&disk);
    let mut connection = server.connect().unwrap();
    assert_eq!(ask(&mut connection, "STRLEN s0"), "3903");
    (disk, server, connection)
}

/// Waits for more reads than all threads outside the pool could have begun.
fn wait_for_reads(disk: &SlowDisk, before: u64) {
    until("the reads overlap", || disk.reads().unwrap() >= before + 15);
}

#[test]
fn misses_overlap_and_replies_keep_their_order() {
    let (disk, server, mut other) = cold(PATIENT);
    let mut connection = server.connect().unwrap();
    let script = "EVAL return(redis.call('HGET',KEYS[1],'n')) 1 h#";
    for (first, line) in (100..).step_by(20).zip(["GET s#", "HGET h# n", "HINCRBY h# n 0", script])
    {
        let numbers: Vec<String> = (first..first + 20).map(|at: u32| at.to_string()).collect();
        let before = hang(&disk);
        send(&mut connection, numbers.iter().map(|number| line.replace('#', number)));
        wait_for_reads(&disk, before);
        assert_eq!(ask(&mut other, "STRLEN s0"), "3903");
        assert_eq!(ask(&mut other, "SETRANGE s0 0 a"), "3903", "a cached write beside {line}");
        resume(&disk);
        assert_eq!(receive(&mut connection, 20), numbers, "{line}");
    }
    let before = hang(&disk);
    send(&mut connection, [(300..320).fold("EXISTS".into(), |line, at| format!("{line} s{at}"))]);
    wait_for_reads(&disk, before);
    resume(&disk);
    assert_eq!(receive(&mut connection, 1), ["20"]);
}

#[test]
fn on_a_fast_disk_each_read_of_a_pipeline_gets_its_own_reply() {
    let mut server = Server::neokv(&[]).unwrap();
    fill(&mut server.connect().unwrap());
    let members = Vec::from_iter((0..10_000).map(|member| member.to_string())).join(" ");
    assert_eq!(ask(&mut server.connect().unwrap(), &format!("RPUSH list {members}")), "10000");
    server.terminate().unwrap();
    server.restart().unwrap();
    let mut lines = Vec::new();
    let mut expected = Vec::new();
    for at in 0..KEYS {
        let (line, reply) = match at % 50 {
            // It exceeds the budget of the pool, between reads that do not.
            17 => ("LPOS list 9999".to_owned(), "9999".to_owned()),
            31 => (format!("EXISTS s{at} none h{at}"), "2".to_owned()),
            40 => (format!("APPEND s{} x", at + 1), "3904".to_owned()),
            41 => (format!("STRLEN s{at}"), "3904".to_owned()),
            _ if at % 2 == 0 => (format!("GET s{at}"), format!("{at:03}")),
            _ => (format!("HGET h{at} n"), at.to_string()),
        };
        lines.push(line);
        expected.push(reply);
    }
    let mut connection = server.connect().unwrap();
    let count = send(&mut connection, lines);
    assert_eq!(receive(&mut connection, count), expected);
    assert_eq!(info(&mut connection, "stats", "keyspace_misses"), u64::from(KEYS / 50));
}

#[test]
fn threads_that_start_each_other_have_the_same_priority() {
    let (disk, server, mut connection) = cold(PATIENT);
    let before = hang(&disk);
    send(&mut connection, (100..120).map(|at| format!("GET s{at}")));
    wait_for_reads(&disk, before);
    let threads = std::fs::read_dir(format!("/proc/{}/task", server.pid().unwrap())).unwrap();
    let stats = threads.flat_map(|it| std::fs::read_to_string(it.unwrap().path().join("stat")));
    let of_pool = stats.filter(|stat| stat.contains("(disk-read)"));
    let nicest = of_pool.map(|it| it.split(' ').nth(18).unwrap().parse::<i32>().unwrap()).max();
    assert_eq!(nicest, Some((rustix::process::getpriority_process(None).unwrap() + 10).min(19)));
}

#[test]
fn cached_writes_whose_loads_only_compute_are_not_refused() {
    let mut server = Server::neokv(&["--write-timeout=2s"]).unwrap();
    let push = (0..6000).fold("RPUSH l".to_owned(), |line, at| format!("{line} {at}"));
    assert_eq!(ask(&mut server.connect().unwrap(), &push), "6000");
    server.terminate().unwrap();
    server.restart().unwrap();
    let mut clients: Vec<_> = (0..40).map(|_| server.connect().unwrap()).collect();
    // Its misses make the server load the next writes in advance, which takes seconds for so many.
    assert_eq!(ask(&mut clients[0], "LREM l 1 none"), "0");
    // For a second, the server knows that the files are in the page cache, and loads nothing.
    std::thread::sleep(Duration::from_millis(1100));
    for client in &mut clients {
        send(client, vec!["LREM l 1 none".to_owned(); 200]);
    }
    for client in &mut clients {
        let reply = receive(client, 1).concat();
        assert!(!reply.contains("the disk"), "{reply}");
    }
}

/// A server whose caches cannot keep the field `large` of the hash `h`, which has 2 MiB.
fn cold_with_a_large_field() -> (SlowDisk, Server, Connection) {
    let disk = SlowDisk::new().unwrap();
    let mut server =
        Server::neokv_under(&disk.environment(), &["--block-cache=1mb", PATIENT]).unwrap();
    let large: String = std::iter::repeat_with(fastrand::alphanumeric).take(2 << 20).collect();
    assert_eq!(ask(&mut server.connect().unwrap(), &format!("HSET h large {large} n 0")), "2");
    server.terminate().unwrap();
    server.restart().unwrap();
    resume(&disk);
    let connection = server.connect().unwrap();
    (disk, server, connection)
}

#[test]
fn a_large_row_is_read_once_for_each_read() {
    let (_disk, server, mut connection) = cold_with_a_large_field();
    let before = read_bytes(&server).unwrap();
    send(&mut connection, vec!["HEXISTS h large".to_owned(); 40]);
    assert_eq!(receive(&mut connection, 40), ["1"; 40]);
    let times = (read_bytes(&server).unwrap() - before) / (2 << 20);
    assert!(times < 50, "{times}");
}

#[test]
fn scripts_do_not_load_a_large_row_that_they_never_read() {
    let (_disk, server, mut connection) = cold_with_a_large_field();
    let before = read_bytes(&server).unwrap();
    for count in 1..=100 {
        send(&mut connection, ["EVAL return(redis.call('HINCRBY',KEYS[1],'n',1)) 1 h".into()]);
        assert_eq!(receive(&mut connection, 1), [count.to_string()]);
    }
    let times = (read_bytes(&server).unwrap() - before) / (2 << 20);
    assert!(times < 10, "{times}");
}

#[test]
fn a_blocking_command_waits_for_the_disk_as_long_as_any_other() {
    let (disk, _server, mut connection) = cold("--write-timeout=1900ms");
    hang(&disk);
    let began = Instant::now();
    assert!(ask(&mut connection, "BRPOP s1 1").contains("BUSY the disk"));
    assert!(began.elapsed() >= Duration::from_secs(2), "{:?}", began.elapsed());
    resume(&disk);
}

#[test]
fn nothing_is_loaded_for_commands_that_the_user_may_not_run() {
    let (disk, _server, mut connection) = cold(PATIENT);
    assert_eq!(ask(&mut connection, "ACL SETUSER u on >p ~s* +@all"), "OK");
    assert_eq!(ask(&mut connection, "AUTH u p"), "OK");
    let (before, denied) = (disk.reads().unwrap(), (0..100).map(|at| format!("HGETALL h{at}")));
    send(&mut connection, ["GET s500".to_owned()].into_iter().chain(denied));
    assert!(receive(&mut connection, 101)[1..].iter().all(|reply| reply.contains("NOPERM")));
    let reads = disk.reads().unwrap() - before;
    assert!(reads < 30, "{reads}");
}

fn doctor(server: &Server) -> (bool, String) {
    let mut neoctl = Command::new(built_binary("neoctl").unwrap());
    let output = neoctl.arg("--dir").arg(server.data()).args(["doctor", "-o", "json"]).output();
    output.map(|it| (it.status.success(), String::from_utf8(it.stdout).unwrap())).unwrap()
}

#[test]
fn while_reads_hang_only_the_commands_that_need_them_are_refused() {
    let (disk, server, mut connection) = cold("--write-timeout=3500ms");
    assert!(doctor(&server).0);
    assert_eq!(ask(&mut connection, "HINCRBY h9 n 1"), "10");
    hang(&disk);
    let lines = ["GET s1", "STRLEN s0", "HGETALL h2", "HINCRBY h3 n 1", "PING", "HINCRBY h9 n 1"];
    send(&mut connection, lines.map(String::from));
    let replies = receive(&mut connection, lines.len());
    assert_eq!([&replies[1], &replies[4], &replies[5]], ["3903", "PONG", "11"]);
    assert!([0, 2, 3].iter().all(|at| replies[*at].contains("BUSY the disk")), "{replies:?}");
    assert_eq!(info(&mut connection, "neokv", "disk_read_refusals"), 3);
    let (is_well, findings) = doctor(&server);
    assert!(!is_well && findings.contains("s for a disk read"), "{findings}");

    resume(&disk);
    assert_eq!(ask(&mut connection, "HINCRBY h3 n 0"), "3", "the refused write has no effect");
}

#[test]
fn followers_and_forwarded_reads_overlap_their_misses() {
    let disk = SlowDisk::new().unwrap();
    let store_arguments = ["--proxy", "--cluster-mode=no", PATIENT].map(String::from).into();
    let options =
        Options { store_arguments, store_launcher: disk.launcher(), ..Options::default() };
    let mut cluster = Cluster::start(options).unwrap();
    let connect = |cluster: &Cluster, store| cluster.server(store).unwrap().connect().unwrap();
    fill(&mut connect(&cluster, 0));
    for store in 0..3 {
        cluster.stop(Node::Store(store)).unwrap();
        cluster.restart(store).unwrap();
        cluster.wait_until_whole().unwrap();
    }
    resume(&disk);
    let leader = cluster.busiest().unwrap();
    let [mut on_follower, mut client] =
        [(leader + 1) % 3, (leader + 2) % 3].map(|store| connect(&cluster, store));
    until("a write is applied", || ask(&mut client, "HINCRBY h0 n 0") == "0");
    ask(&mut on_follower, "READONLY");
    until("the follower has applied it", || ask(&mut on_follower, "HLEN h0") == "2");
    let numbers: Vec<String> = (100..120).map(|at| at.to_string()).collect();

    let before = hang(&disk);
    send(&mut client, numbers.iter().map(|at| format!("HGET h{at} n")));
    wait_for_reads(&disk, before);
    resume(&disk);
    assert_eq!(receive(&mut client, 20), numbers);

    // Now only the leader has these rows in memory.
    let before = hang(&disk);
    send(&mut client, numbers.iter().map(|at| format!("HINCRBY h{at} n 0")));
    assert_eq!(receive(&mut client, 20), numbers);
    wait_for_reads(&disk, before);
    resume(&disk);
    cluster.compare_replicas().unwrap();
}
