//! What is checked before an import deletes anything, and before a cut-over pauses the source.

use super::*;

/// The findings of `--preflight`, each as "STOPS: WHY".
fn findings(target: &Server, source: &Server, extra: &[&str]) -> Vec<String> {
    let mut command = neoctl(target, &["import", "--preflight", "--from", &url(source)]);
    let output = command.args(extra).output().unwrap();
    assert!(!output.stdout.is_empty(), "{}", stderr(&output));
    let printed: Json = serde_json::from_slice(&output.stdout).unwrap();
    let found = printed["answer"]["findings"].as_array().unwrap();
    let is_stopped = found.iter().any(|it| it["stops"] != "nothing");
    assert_eq!(output.status.code(), Some(i32::from(is_stopped)));
    found
        .iter()
        .map(|it| ["stops", "why"].map(|name| it[name].as_str().unwrap()).join(": "))
        .collect()
}

fn assert_begin(found: &[String], expected: &[&str]) {
    let all_match = found.iter().zip(expected).all(|(found, it)| found.starts_with(it));
    assert!(all_match && found.len() == expected.len(), "{found:#?}");
}

/// The exit code and the messages of a cut-over.
fn cut_over(target: &Server, source: &Server, extra: &[&str]) -> (i32, String) {
    let words = ["import", "--cut-over", "-w", "--max-pause=60s", "--timeout=60s", "--from"];
    let output = neoctl(target, &words).arg(url(source)).args(extra).output().unwrap();
    (output.status.code().unwrap(), stderr(&output))
}

#[test]
fn a_copy_that_cannot_begin_deletes_nothing() {
    let target = neokv(&["--cluster-mode"]);
    let mut ours = target.connect().unwrap();
    run_all(&mut ours, &["SET own 1", LIBRARY]);
    let without_disk = redis_with(&["--repl-diskless-sync", "no"], &[]);
    std::fs::remove_file(saved(&without_disk)).unwrap();
    std::fs::create_dir(saved(&without_disk)).unwrap();
    for (source, cause) in [
        (redis_with(&[], &[&["ACL SETUSER default -psync"]]), "NOPERM"),
        (redis_with(&[], &[&["ACL SETUSER default -replconf"]]), "REPLCONF: NOPERM"),
        (redis_with(&["--rename-command", "PSYNC", "other"], &[]), "PSYNC: ERR unknown command"),
        (redis_with(&[], &[DATABASE_3]), "a database that the target lacks"),
        (without_disk, "no snapshot came"),
    ] {
        let said = failure(start(&target, &source, &["--full-copy"]));
        assert!(said.contains(cause), "{said}");
        check(&mut ours, &[("KEYS *", r#"["own"]"#), ("IMPORTMODE", "0"), ("FCALL f 0", "nil")]);
    }
}

#[test]
fn a_full_copy_deletes_only_once_every_master_can_make_a_snapshot() {
    let (masters, target) = (two_masters(), neokv(&[]));
    let mut ours = target.connect().unwrap();
    run_all(&mut ours, &["SET own 1"]);
    for master in &masters {
        run_all(&mut master.connect().unwrap(), &["CONFIG SET repl-diskless-sync no"]);
        let file = saved(master);
        std::fs::remove_file(&file).unwrap();
        std::fs::create_dir(&file).unwrap();
        assert!(
            failure(start(&target, &masters[0], &["--full-copy"])).contains("no snapshot came")
        );
        check(&mut ours, &[("KEYS *", r#"["own"]"#)]);
        std::fs::remove_dir(file).unwrap();
    }
    for master in &masters {
        run_all(&mut master.connect().unwrap(), &["SAVE", "CONFIG RESETSTAT"]);
    }
    let mut tool = start(&target, &masters[0], &["--full-copy"]);
    until("both", || !tool.has_succeeded().unwrap() && ask(&mut ours, "EXISTS a b") == "2");
    check(&mut ours, &[("EXISTS own", "0")]);
    let snapshots = masters.map(|it| info(&mut it.connect().unwrap(), "stats", "sync_full"));
    assert_eq!(snapshots.iter().sum::<u64>(), 3);
}

#[test]
fn a_user_who_cannot_read_the_keys_cannot_cut_over() {
    let source = redis_with(&[], &[&["SET app:1 v", "ACL SETUSER default resetkeys ~app:*"]]);
    let target = neokv(&[]);
    assert_begin(&findings(&target, &source, &[]), &[]);
    run_all(&mut source.connect().unwrap(), &["ACL SETUSER default resetkeys ~other:*"]);
    assert_begin(&findings(&target, &source, &[]), &["cut_over: NOPERM"]);
}

fn list_findings(oracle: Oracle) {
    let source = oracle.start(&["--repl-diskless-sync-delay", "0"]).unwrap();
    let target = neokv(&["--cluster-mode"]);
    let (mut client, mut ours) = (source.connect().unwrap(), target.connect().unwrap());
    assert_begin(&findings(&target, &source, &[]), &[]);

    run_all(&mut client, &[DATABASE_3, &["MGET a b", "PFADD h a", "PFDEBUG ENCODING h"]].concat());
    run_all(&mut client, &["ACL SETUSER default -psync -client|pause -config|set"]);
    run_all(&mut ours, &["SET own 1", "ACL SETUSER default -importapply"]);
    let expected = [
        "follow: NOPERM",
        "follow: PSYNC: NOPERM",
        "follow: database 3",
        "cut_over: CLIENT: NOPERM",
        "cut_over: CONFIG: NOPERM",
        "nothing: PFDEBUG",
        "nothing: the target needs them in one slot: MGET",
        "follow: database 0 has keys",
    ];
    assert_begin(&findings(&target, &source, &[]), &expected);

    run_all(&mut client, &["ACL SETUSER default +psync +client|pause"]);
    run_all(&mut ours, &["ACL SETUSER default +importapply"]);
    let options = ["--database=0", "--full-copy", "--keep-source-writable"];
    assert_begin(&findings(&target, &source, &options), &expected[5..7]);
    check(&mut ours, &[("KEYS *", r#"["own"]"#), ("IMPORTMODE", "0")]);
    assert_eq!(info(&mut client, "stats", "sync_full"), 0);

    // It does not disturb a running import, and tells whether one could resume.
    let mut tool = start(&target, &source, &options[..2]);
    catch_up(&mut tool, &source);
    assert_begin(&findings(&target, &source, &options[..1]), &expected[4..7]);
    let other = redis_with(&[], &[]);
    assert_begin(&findings(&target, &other, &options[..1]), &["follow: the source lacks writes"]);
    catch_up(&mut tool, &source);
}

#[test]
fn a_preflight_lists_every_finding_and_changes_nothing() {
    list_findings(Oracle::Redis);
}

#[test]
fn a_preflight_lists_every_finding_and_changes_nothing_with_valkey() {
    list_findings(Oracle::Valkey);
}

#[test]
fn an_old_source_is_named_before_the_copy_with_redis_6() {
    let home = std::env::var_os("HOME").unwrap();
    let program = Path::new(&home).join(".cache/neokv/redis6/bin/redis-server");
    let (source, target) = (Server::valkey_at(&program, &[]).unwrap(), neokv(&[]));
    let mut tool = start(&target, &source, &[]);
    catch_up(&mut tool, &source);
    let output = tool.output();
    assert!(output.split("copying").next().unwrap().contains("needs Redis 7.0"), "{output}");
    assert_begin(&findings(&target, &source, &[]), &["cut_over: it is Redis 6.2"]);
    let (code, said) = cut_over(&target, &source, &[]);
    assert!(code == 3 && said.contains("it is Redis 6.2"), "{said}");
    assert_eq!(info(&mut source.connect().unwrap(), "stats", "sync_full"), 1);
}

#[test]
fn a_cut_over_is_refused_if_the_target_would_refuse_the_application() {
    let script = "EVAL \"redis.call('lpush', 'b', redis.call('rpop', 'a'))\" 0";
    for (line, cause) in [
        ("RPOPLPUSH a b", r#"RPOPLPUSH on "b" and "a""#),
        ("MSET a 1 b 2", r#"MSET on "b" and "a""#),
        (script, "a transaction or script"),
    ] {
        let target = neokv(&["--cluster-mode"]);
        let source = redis_with(&[], &[&["RPUSH a 1 2"]]);
        let (mut client, mut tool) = (source.connect().unwrap(), start(&target, &source, &[]));
        catch_up(&mut tool, &source);
        run_all(&mut client, &[line]);
        catch_up(&mut tool, &source);
        // What an earlier run has seen counts too.
        let first = std::mem::replace(&mut tool, start(&target, &source, &[]));
        catch_up(&mut tool, &source);

        let (code, said) = cut_over(&target, &source, &[]);
        assert_eq!(code, 6, "{said}");
        assert!(said.contains(cause), "{said}");
        assert!(first.output().contains(cause), "{}", first.output());
        catch_up(&mut tool, &source);
        assert_eq!(cut_over(&target, &source, &["--allow-cross-slot"]).0, 0);
        check(&mut target.connect().unwrap(), &[("KEYS neoctl:*", "[]")]);
    }
}

#[test]
fn a_command_during_the_comparison_stops_the_cut_over_too() {
    let (source, target) = (redis_with(&[], &[&["RPUSH a 1"]]), neokv(&["--cluster-mode"]));
    let (mut client, mut tool) = (source.connect().unwrap(), start(&target, &source, &[]));
    catch_up(&mut tool, &source);
    tool.pause().unwrap();
    run_all(&mut client, &["RPOPLPUSH a b"]);
    std::thread::scope(|scope| {
        let cut_over = scope.spawn(|| cut_over(&target, &source, &[]));
        let mut compares = false;
        until("the comparison", || {
            compares = info(&mut client, "replication", "connected_slaves") == 2;
            compares || cut_over.is_finished()
        });
        tool.resume().unwrap();
        let (code, said) = cut_over.join().unwrap();
        assert!(compares, "the cut-over ended before its comparison: {said}");
        assert!(code == 6 && said.contains("CROSSSLOT"), "{code}: {said}");
    });
    catch_up(&mut tool, &source);
}

#[test]
fn keys_of_one_slot_expiry_and_other_databases_do_not_stop_a_cut_over() {
    let source = redis_with(&[], &[&["DEBUG SET-ACTIVE-EXPIRE 0"]]);
    let target = neokv(&["--cluster-mode"]);
    let mut client = source.connect().unwrap();
    let mut tool = start(&target, &source, &["--database=0"]);
    catch_up(&mut tool, &source);
    run_all(&mut client, &["MSET b 1 {b}c 1", "MSET a 1 {a}d 1", "PEXPIRE a 1", "PEXPIRE b 1"]);
    run_all(&mut client, &["DEBUG SLEEP 0.01", "EVAL \"redis.call('scan', 0)\" 0"]);
    run_all(&mut client, &["SELECT 1", "MSET a 1 b 1"]);
    let (code, said) = cut_over(&target, &source, &["--database=0"]);
    assert_eq!(code, 0, "{said}");
}
