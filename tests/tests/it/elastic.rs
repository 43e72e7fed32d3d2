//! Regions split, spread, merge and hibernate by themselves, and clients see nothing but MOVED.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use neokv_encoding::slot::slot_of;
use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::cluster::Cluster;
use neokv_tests::process::built_binary;

use crate::scenario::{Scenario, repeating};
use crate::support::until;

/// How long nothing must change for a cluster to be at rest.
const QUIET: Duration = Duration::from_secs(4);

/// A client that follows MOVED and tolerates no other error.
struct Strict {
    at: SocketAddr,
    connections: HashMap<SocketAddr, Connection>,
}

impl Strict {
    fn of(cluster: &Cluster) -> Strict {
        Strict { at: cluster.address(0).unwrap(), connections: HashMap::new() }
    }

    fn call(&mut self, words: &[&str]) -> Value {
        // Stock clients give up after 5 to 16 redirections.
        for _ in 0..5 {
            let open = || Connection::open_at(self.at, Duration::from_secs(60)).unwrap();
            let connection = self.connections.entry(self.at).or_insert_with(open);
            match connection.call(words).unwrap() {
                Value::Error(text) if text.starts_with("MOVED ") => {
                    self.at = text.rsplit(' ').next().unwrap().parse().unwrap();
                }
                Value::Error(text) => panic!("{} {}: {text}", words[0], words[1]),
                reply => return reply,
            }
        }
        panic!("{} {}: too many redirections", words[0], words[1]);
    }
}

/// Writes values of 20 kB, each with this prefix and a number as its key.
fn fill(cluster: &Cluster, prefix: &str, megabytes: usize) {
    let (mut client, mut random) = (cluster.client(), fastrand::Rng::with_seed(1));
    for number in 0..megabytes * 50 {
        let value: String = (0..20_000).map(|_| random.alphanumeric()).collect();
        client.insist(&["SET", &format!("{prefix}{number}"), &value]).unwrap();
    }
}

/// Splits the first Region, or merges the first two, and waits until that is done.
pub fn reshape(cluster: &Cluster, splits: bool) {
    let before = cluster.descriptors().unwrap();
    let words = match splits {
        true => format!("region split {}", before[0].id),
        false => format!("region merge {} {}", before[0].id, before[1].id),
    };
    // It is refused while the scheduler moves a leader.
    cluster.wait_until(&words, || Ok(cluster.neoctl(&words).is_ok())).unwrap();
    cluster.wait_for_regions(if splits { before.len() + 1 } else { before.len() - 1 }).unwrap();
}

#[test]
fn a_cluster_grows_with_its_data_and_shrinks_when_that_is_gone() {
    let mut cluster = Scenario::with_meta(&["--merge-delay=1"], &[]);
    assert_eq!(cluster.regions().unwrap().len(), 1);
    cluster.neoctl("meta settings --split-size 2mb").unwrap();
    fill(&cluster, "key", 12);
    let sizes = |cluster: &Cluster| -> Vec<u64> {
        let regions = cluster.meta().describe().unwrap().regions;
        regions.iter().map(|region| region.usage.map_or(u64::MAX, |it| it.size)).collect()
    };
    let is_split = || Ok(sizes(&cluster).iter().all(|size| *size <= 2 << 20));
    cluster.wait_until("no Region is too big", is_split).unwrap();

    let fourth = cluster.add_store(&[]).unwrap();
    cluster.wait_until("it leads", || Ok(!cluster.led_by(fourth)?.is_empty())).unwrap();
    cluster.wait_until_at_rest(QUIET).unwrap();
    let (sizes, stores) = (sizes(&cluster), cluster.meta().describe().unwrap().stores);
    assert!((6..=16).contains(&sizes.len()), "{sizes:?}");
    let replicas: Vec<u64> = stores.iter().map(|store| store.replicas).collect();
    assert!(replicas.iter().all(|count| *count >= sizes.len() as u64 / 2), "{replicas:?}");
    cluster.wait_until_slots_are_owned_once().unwrap();
    cluster.compare_replicas().unwrap();
    assert_eq!(cluster.call("STRLEN key599"), "20000");

    for store in cluster.running() {
        assert_eq!(cluster.reply(store, "FLUSHALL"), "OK");
    }
    cluster.wait_for_regions(1).unwrap();
    cluster.wait_until_slots_are_owned_once().unwrap();
    assert_eq!(cluster.call("EXISTS key599"), "0");
    cluster.wait_until_well().unwrap();
}

#[test]
fn clients_see_no_error_but_moved_while_regions_split_and_merge() {
    let cluster = Scenario::start(1, &[]);
    let (mut client, mut counts) = (Strict::of(&cluster), [0; 32]);
    let count = || {
        for (number, count) in counts.iter_mut().enumerate() {
            let key = format!("counter-{number}");
            *count += 1;
            assert_eq!(client.call(&["INCR", &key]), Value::Integer(*count), "{key}");
            assert_eq!(client.call(&["GET", &key]).as_text(), Some(&*count.to_string()), "{key}");
        }
    };
    repeating(count, || {
        for splits in [true, true, true, false, false, true, false, false] {
            reshape(&cluster, splits);
        }
    });
    assert!(counts[0] > 1);
    cluster.wait_until_slots_are_owned_once().unwrap();
    cluster.compare_replicas().unwrap();
}

/// Scans these stores page by page in turn, as redis-py does, while Regions split and merge.
fn scan_while_reshaping(cluster: &Cluster, stores: &[usize]) {
    let keys: BTreeSet<String> = (0..300).map(|number| format!("key{number}")).collect();
    let mut client = Strict::of(cluster);
    keys.iter().for_each(|key| drop(client.call(&["SET", key, "v"])));
    cluster.wait_until_at_rest(QUIET).unwrap();
    let mut cursors: Vec<_> = stores.iter().map(|store| (*store, "0".to_owned())).collect();
    let (mut changes, mut found) = ([false, true, true, false, false].into_iter(), BTreeSet::new());
    while !cursors.is_empty() {
        for (store, cursor) in &mut cursors {
            let reply = cluster.ask(*store, &format!("SCAN {cursor} COUNT 10")).unwrap();
            let Value::Array(reply) = reply else { panic!("{reply:?}") };
            let [next, Value::Array(page)] = &reply[..] else { panic!("{reply:?}") };
            found.extend(page.iter().map(|key| key.as_text().unwrap().to_owned()));
            *cursor = next.as_text().unwrap().to_owned();
        }
        cursors.retain(|(_, cursor)| cursor != "0");
        changes.next().into_iter().for_each(|splits| reshape(cluster, splits));
    }
    assert_eq!(changes.len(), 0, "the scan ended before the Regions had changed");
    assert_eq!(found, keys);
}

#[test]
fn a_scan_of_all_masters_across_splits_and_merges_returns_every_key() {
    scan_while_reshaping(&Scenario::start(3, &[]), &[0, 1, 2]);
}

#[test]
fn a_scan_of_a_proxy_across_splits_and_merges_returns_every_key() {
    scan_while_reshaping(&Scenario::start(3, &["--proxy"]), &[0]);
}

#[test]
fn doctor_names_a_slot_that_is_too_big_to_split() {
    let cluster = Scenario::start(1, &[]);
    cluster.neoctl("meta settings --split-size 1mb").unwrap();
    fill(&cluster, "{tag}", 2);
    cluster.wait_for_finding(&format!("slot {} is too big", slot_of(b"tag"))).unwrap();
    // The slot is cut out, and the empty Regions beside it are not split any further.
    cluster.wait_until_at_rest(QUIET).unwrap();
    assert_eq!(cluster.regions().unwrap().len(), 3);
}

#[test]
fn hibernating_regions_serve_and_replace_a_silent_leader() {
    let cluster = Scenario::start(6, &["--hibernate-after=1"]);
    assert_eq!(cluster.call("SET key before"), "OK");
    cluster.wait_until_at_rest(QUIET).unwrap();
    cluster.wait_until_hibernating().unwrap();
    cluster.wait_until_well().unwrap();
    assert_eq!(cluster.call("GET key"), "\"before\"");
    let leader = cluster.busiest().unwrap();
    cluster.pause(leader).unwrap();
    // No client wakes them.
    cluster.wait_until_deposed(leader).unwrap();
    cluster.resume(leader).unwrap();
    assert_eq!(cluster.call("SET key after"), "OK");
    cluster.wait_until_hibernating().unwrap();
    cluster.compare_replicas().unwrap();
}

/// The JSON of `neoctl doctor`, whatever it finds.
fn doctor(cluster: &Cluster) -> String {
    let mut neoctl = Command::new(built_binary("neoctl").unwrap());
    neoctl.args(["--meta", &cluster.meta_addresses(), "doctor", "-o", "json"]);
    String::from_utf8(neoctl.output().unwrap().stdout).unwrap()
}

#[test]
fn a_cluster_that_stands_in_for_one_server_splits_only_when_asked() {
    // Without `--proxy`, no request spans Regions.
    let cluster = Scenario::start(1, &["--cluster-mode=no"]);
    cluster.neoctl("meta settings --split-size 2mb").unwrap();
    fill(&cluster, "key:", 3);
    until("doctor reports the size", || {
        assert_eq!(cluster.regions().unwrap().len(), 1);
        doctor(&cluster).contains("larger than the split size of 2")
    });
    assert_eq!(cluster.call("MSET a 1 b 2"), "OK");

    cluster.neoctl("meta settings --split on").unwrap();
    cluster.wait_for_regions(2).unwrap();
    assert!(!doctor(&cluster).contains("different Regions"));
    let count = "EVAL return(redis.call('dbsize')) 0";
    until("a script is refused", || cluster.reply(0, count).contains("needs other Regions"));
    assert!(doctor(&cluster).contains("different Regions: 1 since"), "{}", doctor(&cluster));

    // The remedy that doctor names.
    cluster.neoctl("meta settings --split off").unwrap();
    reshape(&cluster, false);
    until("the script works again", || cluster.reply(0, count).parse::<u64>().is_ok());
    assert!(!doctor(&cluster).contains("different Regions"));
}
