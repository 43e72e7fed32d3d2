//! Every write command, as Redis 7.0, Valkey 9 and Redis 8 replicate it.

mod cases;
mod expiring;
mod refused;

use std::collections::BTreeSet;

use super::*;

const SOURCE: &[&str] = &[
    "--repl-diskless-sync-delay",
    "0",
    "--enable-debug-command",
    "yes",
    "--repl-backlog-size",
    "256mb",
];

fn redis_8(extra: &[&str]) -> Server {
    let home = std::env::var("HOME").unwrap();
    let program = Path::new(&home).join(".cache/neokv/redis8/bin/redis-server");
    Server::valkey_at(&program, &[SOURCE, extra].concat()).expect("`make setup` installs Redis 8")
}

fn following(target: &Server, source: &Server, extra: &[&str]) -> Tool {
    let mut tool = start(target, source, extra);
    catch_up(&mut tool, source);
    tool
}

fn list(connection: &mut Connection, line: &str) -> Vec<Value> {
    let Value::Array(items) = send(connection, line) else { panic!("{line}") };
    items
}

fn names(connection: &mut Connection, line: &str) -> BTreeSet<String> {
    list(connection, line).iter().map(|name| name.as_text().unwrap().to_owned()).collect()
}

/// What read commands tell of a key. They share no code with the cut-over's comparison.
fn contents(connection: &mut Connection, key: &str) -> Vec<String> {
    let mut read = |line: &str| send(connection, &line.replace('#', key));
    let rows = |reply: Value, width: usize| -> Vec<Vec<Value>> {
        let Value::Array(items) = reply else { return Vec::new() };
        items.chunks(width).map(<[Value]>::to_vec).collect()
    };
    let mut facts = vec![show(&read("TYPE #")), show(&read("PEXPIRETIME #"))];
    match facts[0].as_str() {
        "list" => facts.push(show(&read("LRANGE # 0 -1"))),
        "set" => facts.extend(rows(read("SMEMBERS #"), 1).iter().map(|it| show(&it[0]))),
        "zset" => facts.extend(rows(read("ZRANGE # 0 -1 WITHSCORES"), 2).iter().map(|pair| {
            format!("{} {}", show(&pair[0]), pair[1].as_text().unwrap().parse::<f64>().unwrap())
        })),
        "hash" => facts.extend(rows(read("HGETALL #"), 2).iter().map(|pair| {
            let time = rows(read(&format!("HPEXPIRETIME # FIELDS 1 {}", show(&pair[0]))), 1).pop();
            format!("{pair:?} {}", time.map_or("-1".to_owned(), |it| show(&it[0])))
        })),
        "stream" => {
            facts.push(show(&read("XRANGE # - +")));
            let is_counter = |it: &String| it.contains("-id\"") || it.contains("entries-added");
            let info = rows(read("XINFO STREAM #"), 2);
            facts.extend(info.iter().map(|it| show(&it[0]) + &show(&it[1])).filter(is_counter));
            for group in rows(read("XINFO GROUPS #"), 1).concat() {
                let group = rows(group, 2);
                let name = show(&group[0][1]);
                // The pending count, the last id, the entries read and the lag.
                facts.push(format!("{name} {:?}", &group[2..]));
                for entry in rows(read(&format!("XPENDING # {name} - + 99")), 1).concat() {
                    let entry = rows(entry, 4).concat();
                    facts.push(format!("{name} {:?} {:?}", &entry[..2], entry[3]));
                }
            }
        }
        _ if show(&read("GETRANGE # 0 3")) == "\"HYLL\"" => facts.push(show(&read("PFCOUNT #"))),
        _ => facts.push(show(&read("GET #"))),
    }
    facts.sort();
    facts
}

/// The keys of database 0 that differ, each with what both sides have.
fn differing(target: &Server, source: &Server) -> Vec<String> {
    let (mut ours, mut theirs) = (target.connect().unwrap(), source.connect().unwrap());
    let keys = &names(&mut ours, "KEYS *") | &names(&mut theirs, "KEYS *");
    let difference = |key: &String| {
        let [ours, theirs] = [&mut ours, &mut theirs].map(|it| contents(it, key).join(" "));
        // NeoKV marks the gap that an ACKED trim leaves, so that its journal can be replayed.
        let marked = theirs.replace(r#"deleted-entry-id""0-0""#, r#"deleted-entry-id""0-1""#);
        let has_gap = key.starts_with("{gap:");
        (ours != if has_gap { &marked } else { &theirs }.as_str())
            .then(|| format!("{key}: {ours:.2000} instead of {theirs:.2000}"))
    };
    keys.iter().filter(|key| !key.starts_with("neoctl:")).filter_map(difference).collect()
}

fn assert_same(target: &Server, source: &Server) {
    let differing = differing(target, source);
    assert!(differing.is_empty(), "{}", differing.join("\n"));
}

fn cut_over(target: &Server, source: &Server, extra: &[&str]) {
    let from = url(source);
    let words = ["import", "--from", &from, "--cut-over", "-w", "--timeout=60s", "--max-pause=90s"];
    let output = neoctl(target, &[&words, extra].concat()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn run_cases(client: &mut Connection, cases: &str) {
    for (index, case) in cases.split('|').enumerate() {
        let is_named = |key: &str| case.split([' ', ';', '\n']).any(|word| word == key);
        let keys = cases::KEYS.iter().filter(|(key, _)| is_named(key)).map(|(_, lines)| *lines);
        let gap = if cases::GAPS.contains(&case.trim()) { "gap:" } else { "" };
        let prefix = format!("{{{gap}{index}:{}}}", case.split_whitespace().next().unwrap());
        for line in keys.chain([case]).flat_map(|lines| lines.split(';')) {
            run_all(client, &[line.replace('#', &prefix).trim()]);
        }
    }
}

/// Follows a source through its cases, and returns the notes of the import.
fn every_write_is_followed(source: &Server, cases: &[&str]) -> String {
    let (target, mut client) = (neokv(&["--initial-regions=2"]), source.connect().unwrap());
    let mut tool = following(&target, source, &[]);
    run_all(&mut client, &["SET flushed 1", "FLUSHALL", LIBRARY]);
    let Value::Bulk(libraries) = send(&mut client, "FUNCTION DUMP") else { panic!() };
    run_all(&mut client, &["FUNCTION DELETE shop", "FUNCTION FLUSH"]);
    assert_eq!(show(&client.call(&[b"FUNCTION", &b"RESTORE"[..], &libraries]).unwrap()), "OK");
    let other = neokv(&[]);
    let migrate = format!("MIGRATE 127.0.0.1 {} #t 0 60000", other.port());
    run_cases(&mut client, &[cases, &[&migrate]].concat().join("|"));
    catch_up(&mut tool, source);
    assert_same(&target, source);

    let stats = ask(&mut client, "INFO commandstats");
    let mut untested = names(&mut client, "COMMAND LIST FILTERBY ACLCAT write");
    untested.retain(|name| !stats.contains(&format!("cmdstat_{name}:")));
    untested.retain(|name| !cases::UNSUPPORTED.split(' ').any(|it| it == name));
    assert_eq!(untested, BTreeSet::new());
    succeed(&target, &["verify"]);
    // One MSETEX spans the Regions, which the target allows.
    cut_over(&target, source, &[]);
    tool.output()
}

#[test]
fn every_write_of_redis_7() {
    let notes = every_write_is_followed(&redis_with(&[], &[]), &[cases::REDIS_7]);
    assert!(!notes.contains("copying the result"), "{notes}");
}

#[test]
fn every_write_with_valkey() {
    let source = Oracle::Valkey.start(SOURCE).unwrap();
    let notes = every_write_is_followed(&source, &[cases::REDIS_7, cases::NEWER, cases::VALKEY_9]);
    assert!(!notes.contains("copying the result"), "{notes}");
}

#[test]
fn every_write_with_redis_8() {
    let notes =
        every_write_is_followed(&redis_8(&[]), &[cases::REDIS_7, cases::NEWER, cases::REDIS_8]);
    // Two of AGGREGATE COUNT.
    assert_eq!(notes.matches("copying the result").count(), 2, "{notes}");
    assert_eq!(notes.matches("ran XNACK, which NeoKV refuses from clients").count(), 1);
    assert!(!["DELEX", "XACKDEL", "IFNE", "DELREF"].iter().any(|it| notes.contains(it)), "{notes}");
}

#[test]
fn stored_distances_are_exact_if_the_source_lets_them_be_copied() {
    let places = "EVAL \"for i = 1, 500 do redis.call('geoadd', 'g', i / 7, i % 61, i) end\" 0";
    let store = "GEOSEARCHSTORE d g FROMLONLAT 0 0 BYRADIUS 20000 km STOREDIST";
    let (source, target) = (redis_with(&[], &[&[places]]), neokv(&[]));
    let (mut tool, mut client) = (following(&target, &source, &[]), source.connect().unwrap());
    run_all(&mut client, &[store]);
    catch_up(&mut tool, &source);
    assert_same(&target, &source);
    drop(tool);
    run_all(&mut client, &["ACL SETUSER default -dump", "ZREM g 1", store]);
    let _tool = following(&target, &source, &[]);
    check(&mut target.connect().unwrap(), &[("ZCARD d", "499")]);
}

#[test]
fn a_group_that_has_read_everything_has_no_lag() {
    let read = "XREADGROUP GROUP g c STREAMS s >";
    let source = redis_with(&[], &[&["XADD s 1 f v", "XGROUP CREATE s g 0", read]]);
    let target = neokv(&[]);
    let mut tool = following(&target, &source, &[]);
    run_all(&mut source.connect().unwrap(), &["XADD s 2 f v", "XADD s 3 f v", read]);
    catch_up(&mut tool, &source);
    let groups = ask(&mut target.connect().unwrap(), "XINFO GROUPS s");
    assert!(groups.ends_with(r#""entries-read" 3 "lag" 0]]"#), "{groups}");
}
