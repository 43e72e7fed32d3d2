//! The life of a search index: who may change it, aliases, FT.ALTER, and searches in transactions.

use neokv_tests::client::Connection;
use neokv_tests::process::Server;

use crate::scenario::{Scenario, repeating};
use crate::support::{array, ask, check, neokv, show, text, until};

const PATIENT: &[&str] = &["--write-timeout=60s"];
const CREATE: (&str, &str) = ("FT.CREATE i PREFIX 1 d: SCHEMA t TAG", "OK");
const UNKNOWN: &str = "-Unknown index name";
const ABORTED: &str = "-EXECABORT Transaction discarded because of previous errors.";

/// One field of FT.INFO.
fn info(client: &mut Connection, index: &str, name: &str) -> String {
    let reply = array(client, &format!("FT.INFO {index}"));
    let pair = reply.chunks(2).find(|pair| text(&pair[0]) == name);
    show(&pair.unwrap()[1])
}

fn fill(client: &mut Connection, count: usize) {
    for number in 0..count {
        ask(client, &format!("HSET d:{number} t x n {number} body words"));
    }
}

/// Repeats a search while a backfill holds it up.
fn settled(client: &mut Connection, line: &str) -> String {
    let mut reply = String::new();
    until("the backfill", || {
        reply = ask(client, line);
        !reply.starts_with("-TRYAGAIN")
    });
    reply
}

#[test]
fn info_counts_the_searches_and_cursors_of_its_index() {
    let server = neokv(PATIENT);
    let client = &mut server.connect().unwrap();
    fill(client, 3);
    check(client, &[CREATE, ("FT.CREATE j SCHEMA t TAG", "OK")]);
    for line in ["i * WITHCURSOR COUNT 1 DIALECT 2", "j * WITHCURSOR COUNT 1", "i * DIALECT 3"] {
        array(client, &format!("FT.AGGREGATE {line}"));
    }
    let dialects = "[dialect_1 0 dialect_2 1 dialect_3 1 dialect_4 0]";
    let cursors = "[global_idle 2 global_total 2 index_capacity 0 index_total 1]";
    assert_eq!(info(client, "i", "num_records"), "3");
    assert_eq!(info(client, "i", "number_of_uses"), "2");
    assert_eq!(info(client, "i", "dialect_stats"), dialects);
    assert_eq!(info(client, "i", "cursor_stats"), cursors);
    check(client, &[("FT.DROPINDEX i", "OK"), CREATE]);
    assert_eq!(info(client, "i", "number_of_uses"), "0");
}

#[test]
fn only_a_writer_of_its_keys_changes_an_index_or_its_aliases() {
    let server = neokv(PATIENT);
    let client = &mut server.connect().unwrap();
    let denied = "-NOPERM No permissions to access the keys of this index";
    let setup = [
        CREATE,
        ("FT.ALIASADD a i", "OK"),
        ("ACL SETUSER reader on >p %R~* +@all -@dangerous", "OK"),
        ("ACL SETUSER other on >p %R~* ~e:* +@all", "OK"),
    ];
    check(client, &setup);
    let changes = [
        ("FT.CREATE j PREFIX 1 d: SCHEMA t TAG", denied),
        ("FT.ALTER i SCHEMA ADD n NUMERIC", denied),
        ("FT.ALIASADD b i", denied),
        ("FT.ALIASUPDATE b i", denied),
        ("FT.ALIASDEL a", denied),
    ];
    check(client, &[("AUTH reader p", "OK"), ("FT.SEARCH a *", "[0]")]);
    check(client, &changes);
    for line in ["FT.DROPINDEX i", "FT.TAGVALS i t"] {
        assert!(ask(client, line).starts_with("-NOPERM"), "{line}");
    }
    check(client, &[("AUTH other p", "OK")]);
    check(client, &changes);
    let own = [
        ("FT.DROPINDEX i", denied),
        ("FT.DROPINDEX a", denied),
        ("FT.CREATE own PREFIX 1 e: SCHEMA t TAG", "OK"),
        // Neither takes the alias from the index that has it.
        ("FT.ALIASUPDATE a own", denied),
        ("FT.CREATE a PREFIX 1 e: SCHEMA t TAG", "-ERR an alias has this name; see FT.ALIASDEL"),
        ("FT.ALIASADD b own", "OK"),
        ("FT.DROPINDEX b", "OK"),
    ];
    check(client, &own);
    assert_eq!(info(client, "a", "index_name"), r#""i""#);
}

#[test]
fn an_alias_stands_for_its_index_until_either_is_deleted() {
    let mut server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    let keys = "FT.SEARCH a * NOCONTENT";
    check(client, &[CREATE, ("FT.CREATE j PREFIX 1 e: SCHEMA t TAG", "OK")]);
    check(client, &[("HSET d:1 t x", "1"), ("HSET e:1 t y", "1"), ("FT.ALIASADD a i", "OK")]);
    assert_eq!(settled(client, keys), r#"[1 "d:1"]"#);
    let no_index = "-Unknown index name (or name is an alias itself)";
    let steps = [
        ("FT.ALIASADD a j", "-Alias already exists"),
        ("FT.ALIASADD j i", "-Alias conflicts with an existing index name"),
        ("FT.ALIASADD b a", no_index),
        ("FT.ALIASUPDATE a none", no_index),
        ("FT.ALIASDEL i", "-Alias does not exist"),
        (keys, r#"[1 "d:1"]"#),
        ("FT.ALIASUPDATE a j", "OK"),
        ("FT.ALIASUPDATE b j", "OK"),
        ("FT._LIST", r#"["i" "j"]"#),
    ];
    check(client, &steps);
    server.kill().unwrap();
    server.restart().unwrap();
    let client = &mut server.connect().unwrap();
    assert_eq!(settled(client, "FT.TAGVALS a t"), r#"["y"]"#);
    assert_eq!(info(client, "j", "aliases"), r#"["a" "b"]"#);
    let ends = [
        ("FT.ALIASLIST j", r#"["a" "b"]"#),
        ("FT.ALIASLIST i", "[]"),
        ("FT.ALIASLIST a", UNKNOWN),
        ("FT.ALIASDEL b", "OK"),
        ("FT.INFO b", UNKNOWN),
        ("FT.DROPINDEX j", "OK"),
        ("FT.CREATE j SCHEMA t TAG", "OK"),
        (keys, UNKNOWN),
        ("FT.ALIASADD a i", "OK"),
        ("FLUSHALL", "OK"),
        CREATE,
        (keys, UNKNOWN),
    ];
    check(client, &ends);
}

#[test]
fn an_altered_index_finds_the_new_fields_of_old_documents() {
    let server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    let create = ("FT.CREATE i PREFIX 1 d: SCHEMA t TAG title TEXT", "OK");
    check(client, &[create, ("HSET d:1 t x weight 5 body words", "3"), ("HSET d:2 t x", "1")]);
    let first =
        settled(client, "FT.AGGREGATE i * LOAD 1 @__key SORTBY 1 @__key WITHCURSOR COUNT 1");
    let cursor = first.rsplit(' ').next().unwrap().trim_end_matches(']');
    let steps = [
        ("FT.ALTER none SCHEMA ADD n NUMERIC", UNKNOWN),
        ("FT.ALTER i SCHEMA ADD t TAG", "-ERR Duplicate field in schema - 't'"),
        ("FT.ALTER i SCHEMA DROP t", "-ERR FT.ALTER takes SCHEMA ADD, and then the new fields"),
        // After a TEXT field, FT.CREATE would take this name for an option.
        ("FT.ALTER i SCHEMA ADD weight NUMERIC", "OK"),
        ("FT.ALTER i SCHEMA ADD body TEXT", "OK"),
    ];
    check(client, &steps);
    assert_eq!(settled(client, "FT.SEARCH i '@weight:[5 5]' NOCONTENT"), r#"[1 "d:1"]"#);
    until("the backfill", || info(client, "i", "indexing") == "0");
    check(client, &[("FT.SEARCH i words NOCONTENT", r#"[1 "d:1"]"#)]);
    assert!(ask(client, &format!("FT.CURSOR READ i {cursor}")).contains("d:2"));
}

#[test]
fn the_old_fields_are_searched_during_the_backfill_and_their_rows_go_after_it() {
    let mut server = neokv(PATIENT);
    let client = &mut server.connect().unwrap();
    fill(client, 50);
    let old = ("FT.SEARCH i @t:{x} LIMIT 0 0", "[50]");
    check(client, &[CREATE, old]);

    // A disk that counts as full holds the backfill up.
    restart_with(&mut server, &["--disk-reserve=1024gb"]);
    let client = &mut server.connect().unwrap();
    check(client, &[("FT.ALTER i SCHEMA ADD n AS count NUMERIC", "OK")]);
    check(client, &[("FT.ALTER i SCHEMA ADD body TEXT", "OK")]);
    assert_eq!(settled(client, old.0), old.1);
    assert_eq!(settled(client, "FT.TAGVALS i t"), r#"["x"]"#);
    assert_eq!(info(client, "i", "indexing"), "1");
    assert_eq!(info(client, "i", "num_docs"), "50");
    for needs_new in [
        "FT.SEARCH i '@count:[0 9]'",
        "FT.SEARCH i @body:words",
        "FT.SEARCH i * RETURN 1 count",
        "FT.AGGREGATE i * LOAD 1 @count",
    ] {
        let reply = ask(client, &format!("{needs_new} TIMEOUT 50"));
        assert!(reply.starts_with("-TRYAGAIN"), "{needs_new}: {reply}");
    }

    restart_with(&mut server, PATIENT);
    let client = &mut server.connect().unwrap();
    until("the backfill", || {
        check(client, &[old]);
        info(client, "i", "indexing") == "0"
    });
    check(client, &[old, ("FT.SEARCH i 'words @count:[0 9]' LIMIT 0 0", "[10]")]);
    server.terminate().unwrap();
    let verified = crate::search::neoctl(&format!("--dir {} verify", server.data().display()));
    assert!(verified.contains(" 50  indexed"), "{verified}");
}

fn restart_with(server: &mut Server, arguments: &[&str]) {
    server.terminate().unwrap();
    server.set_arguments(arguments);
    server.restart().unwrap();
}

#[test]
fn no_search_of_a_cluster_fails_while_its_schema_changes() {
    let cluster = Scenario::start(4, PATIENT);
    let client = &mut connect(&cluster, 0);
    check(client, &[CREATE, ("FT.ALIASADD a i", "OK")]);
    for number in 0..50 {
        cluster.call(&format!("HSET d:{number} t x n {number}"));
    }
    let mut readers = [0, 1, 2].map(|store| connect(&cluster, store));
    let search = || {
        for reader in &mut readers {
            check(reader, &[("FT.SEARCH a @t:{x} LIMIT 0 0", "[50]")]);
        }
    };
    repeating(search, || {
        let steps = [
            ("FT.ALTER a SCHEMA ADD n NUMERIC", "OK"),
            ("FT.SEARCH a '@n:[0 9]' LIMIT 0 0", "[10]"),
            ("FT.CREATE j PREFIX 1 d: SCHEMA t TAG SORTABLE", "OK"),
            ("FT.ALIASUPDATE a j", "OK"),
            ("FT.DROPINDEX i", "OK"),
        ];
        check(client, &steps);
    });
}

fn connect(cluster: &Scenario, store: usize) -> Connection {
    Connection::open_at(cluster.address(store).unwrap(), crate::support::DEADLINE).unwrap()
}

#[test]
fn aliases_belong_to_their_tenant_and_are_restored() {
    let log_in = |cluster: &Scenario| {
        let mut client = connect(cluster, 1);
        until("the token works", || ask(&mut client, "AUTH blue") == "OK");
        client
    };
    let source = Scenario::start(1, PATIENT);
    source.put_namespace(7, "shop", "blue").unwrap();
    let tenant = &mut log_in(&source);
    check(tenant, &[CREATE, ("FT.ALIASADD a i", "OK"), ("FT.ALTER a SCHEMA ADD n NUMERIC", "OK")]);
    let others =
        [CREATE, ("FT.INFO a", UNKNOWN), ("FT.ALIASADD a i", "OK"), ("FT.DROPINDEX a", "OK")];
    check(&mut connect(&source, 0), &others);
    let folder = tempfile::tempdir().unwrap();
    let location = folder.path().join("backups");
    source.neoctl(&format!("backup create {} --max-pause 2s", location.display())).unwrap();
    drop(source);

    let target = Scenario::start(1, PATIENT);
    target.neoctl(&format!("restore {}", location.display())).unwrap();
    check(&mut log_in(&target), &[("FT.SEARCH a '@n:[0 9]'", "[0]")]);
    check(&mut connect(&target, 1), &[("FT.INFO a", UNKNOWN)]);
}

/// Queues commands, and returns the reply to EXEC.
fn transaction(client: &mut Connection, lines: &[&str]) -> String {
    check(client, &[("MULTI", "OK")]);
    lines.iter().for_each(|line| check(client, &[(line, "QUEUED")]));
    ask(client, "EXEC")
}

#[test]
fn a_search_sees_the_writes_of_its_transaction() {
    for regions in ["--initial-regions=1", "--initial-regions=16"] {
        let server = neokv(&[PATIENT[0], regions]);
        let client = &mut server.connect().unwrap();
        let lines =
            [CREATE.0, "HSET d:1 t x", "HSET d:2 t y", "FT.SEARCH i * NOCONTENT", "HLEN d:1"];
        assert_eq!(transaction(client, &lines), r#"[OK 1 1 [2 "d:1" "d:2"] 1]"#);
        let lines = ["DEL d:1", "FT.AGGREGATE i * LOAD 1 @t", "FT.TAGVALS i t", "FT._LIST"];
        assert_eq!(transaction(client, &lines), r#"[1 [1 ["t" "y"]] ["y"] ["i"]]"#);
        let lines = ["FT.SEARCH none *", "FT.DROPINDEX i"];
        assert_eq!(transaction(client, &lines), format!("[{UNKNOWN} OK]"));
    }
}

#[test]
fn a_transaction_whose_search_would_see_a_later_write_applies_nothing() {
    let server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    check(client, &[CREATE]);
    for (first, refused) in [
        ("FT.SEARCH i *", "HSET d:2 t x"),
        ("FT.AGGREGATE i *", "EVAL 'return 1' 0"),
        ("FT.INFO i", "FLUSHALL"),
        ("FT.TAGVALS i t", "DEL d:1"),
        ("FT._LIST", "FT.DROPINDEX i DD"),
    ] {
        check(client, &[("MULTI", "OK"), ("HSET d:1 t x", "QUEUED"), (first, "QUEUED")]);
        assert!(ask(client, refused).contains("not allowed inside a transaction: "), "{refused}");
        check(client, &[("EXEC", ABORTED), ("DBSIZE", "0"), ("FT._LIST", r#"["i"]"#)]);
    }
    assert_eq!(transaction(client, &["FT._LIST", "HSET d:1 t x"]), r#"[["i"] 1]"#);
}
