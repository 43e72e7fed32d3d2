//! A rank index in a real server, beside redis-server: through a crash, a compaction and a backup.

use std::process::Command;

use neokv_tests::client::Connection;
use neokv_tests::process::{Server, built_binary};

use crate::support::{ask, neokv, until};

const MEMBERS: u32 = 20_000;

/// The output of a command that must succeed.
fn neoctl(dir: &std::path::Path, line: &str) -> String {
    let mut command = Command::new(built_binary("neoctl").unwrap());
    let output = command.arg("--dir").arg(dir).args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Random writes and rank queries, which both servers must answer alike.
fn compare(ours: &mut Connection, redis: &mut Connection, seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    for _ in 0..25 {
        let (n, score) = (random.u32(..MEMBERS), random.u32(..MEMBERS / 4));
        for line in [
            format!("ZRANK z m{n}"),
            format!("ZADD z {score} m{n} {score} new{n}"),
            format!("ZREVRANK z m{n}"),
            format!("ZCOUNT z ({} {score}", n / 8),
            format!("ZRANGE z {n} {} WITHSCORES", n + 2),
            format!("ZRANGE z {score} -inf BYSCORE REV LIMIT {} 2", n / 2),
            format!("ZREMRANGEBYRANK z {n} {}", n + 20),
            format!("ZRANGESTORE page z {n} {} REV", n + 2),
            "ZRANGE page 0 -1".to_owned(),
            format!(
                "EVAL \"redis.call('ZPOPMIN', 'z') return redis.call('ZRANK', 'z', 'm{n}')\" 0"
            ),
        ] {
            assert_eq!(ask(ours, &line), ask(redis, &line), "{line}");
        }
    }
}

#[test]
fn ranks_are_those_of_redis_while_an_index_is_built_and_after_a_restart_and_a_restore() {
    let (mut server, oracle) = (neokv(&[]), Server::redis(&[]).unwrap());
    let (mut ours, mut redis) = (server.connect().unwrap(), oracle.connect().unwrap());
    let members: String = (0..MEMBERS).map(|n| format!(" {} m{n}", n / 4)).collect();
    for connection in [&mut ours, &mut redis] {
        ask(connection, &format!("ZADD z{members}"));
    }
    let has_index = |server: &Server| neoctl(server.data(), "dump-key z").contains("· rank index");
    assert!(!has_index(&server));
    assert_eq!(ask(&mut ours, "ZRANK z m10000"), ask(&mut redis, "ZRANK z m10000"));
    until("the build", || has_index(&server));
    compare(&mut ours, &mut redis, 1);

    server.restart().unwrap();
    neoctl(server.data(), "compact --write");
    assert!(has_index(&server));
    compare(&mut server.connect().unwrap(), &mut redis, 2);
    neoctl(server.data(), "verify");

    let folder = tempfile::tempdir().unwrap();
    let (backups, dir) = (folder.path().join("backups"), folder.path().join("restored"));
    neoctl(server.data(), &format!("backup create {}", backups.display()));
    neoctl(&dir, &format!("restore {} --write", backups.display()));
    let restored = Server::neokv_in(&dir, &["--sync", "no"]).unwrap();
    assert!(has_index(&restored));
    let mut ours = restored.connect().unwrap();
    compare(&mut ours, &mut redis, 3);
    neoctl(restored.data(), "verify");

    let file = folder.path().join("z.rdb");
    neoctl(restored.data(), &format!("export {}", file.display()));
    let (from, name) = (folder.path().to_str().unwrap(), "z.rdb");
    let loaded = Server::redis(&["--dir", from, "--dbfilename", name]).unwrap();
    let all = "ZRANGE z 0 -1 WITHSCORES";
    assert!(ask(&mut loaded.connect().unwrap(), all) == ask(&mut redis, all), "the export differs");
}
