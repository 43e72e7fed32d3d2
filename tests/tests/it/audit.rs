//! The audit trail, the log level and the debug bundle, on real servers.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::cluster::PATIENCE;
use neokv_tests::process::{Server, built_binary};
use serde_json::Value as Json;

use crate::backup::{path, run};
use crate::scenario::Scenario;
use crate::support::{array, ask, check, neokv, send, show, until};

/// Every secret, key and value of these tests has this word.
const PLANTED: &str = "planted";

const LIBRARY: &str =
    r##"FUNCTION LOAD "#!lua name=lib\nredis.register_function('f', function() end) --planted""##;

/// The exit code of `neoctl`, run by the user `ada`, and all that it has printed.
pub fn neoctl(line: &str) -> (i32, String) {
    let mut command = Command::new(built_binary("neoctl").unwrap());
    let output = command.args(line.split(' ')).env("SUDO_USER", "ada").output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), said)
}

/// Runs a command that must succeed.
#[track_caller]
fn succeed(line: &str) -> String {
    let (exit, said) = neoctl(line);
    assert_eq!(exit, 0, "{line}: {said}");
    said
}

/// The records as `who action: detail`, without the host of a tool.
#[track_caller]
fn trail(source: &str) -> Vec<String> {
    let line = |row: &Json| {
        let [who, action, detail] = ["who", "action", "detail"].map(|it| row[it].as_str().unwrap());
        format!("{} {action}: {detail}", who.split('@').next().unwrap())
    };
    run(&format!("{source} --limit 0"))["rows"].as_array().unwrap().iter().map(line).collect()
}

/// Writes a bundle, checks that it has nothing that was planted, and returns it.
#[track_caller]
fn bundle(source: &str, exit: i32, hash: &str) -> Json {
    let folder = tempfile::tempdir().unwrap();
    let file = path(folder.path(), "bundle.json");
    let (found, said) = neoctl(&format!("{source} debug bundle {file}"));
    assert_eq!(found, exit, "{said}");
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(neoctl(&format!("{source} debug bundle {file}")).0, 2, "it exists");
    let text = std::fs::read_to_string(file).unwrap();
    // The word also in hex, and in base64 at each of the three alignments.
    for word in [PLANTED, "706c616e746564", "cGxhbnRl", "BsYW50ZW", "wbGFudGVk", hash] {
        let line = text.lines().find(|line| line.to_lowercase().contains(&word.to_lowercase()));
        assert_eq!(line, None, "{word}");
    }
    serde_json::from_str(&text).unwrap()
}

/// Adds a user, a key and an error, and returns the hash of the user's password.
fn plant(client: &mut Connection) -> String {
    let user = "ACL SETUSER bob on >planted-password ~planted-key +@all -get +get|planted-key";
    check(client, &[(user, "OK"), ("SET planted-key planted-value", "OK")]);
    assert!(ask(client, r#"EVAL "return redis.error_reply('PLANTED x')" 0"#).contains("PLANTED"));
    show(&array(client, "ACL GETUSER bob")[3]).replace(['[', ']', '"'], "")
}

#[test]
fn a_standalone_server_records_changes_and_keeps_secrets() {
    let mut server = neokv(&["--requirepass=planted-pass", "--metrics-bind=127.0.0.1:0"]);
    let dir = format!("--dir {} --timeout 60s", server.data().display());
    let mut client = server.connect().unwrap();
    check(&mut client, &[("AUTH planted-pass", "OK")]);
    let hash = plant(&mut client);
    check(&mut client, &[("AUTH bob planted-password", "OK"), (LIBRARY, "\"lib\"")]);
    for line in ["CONFIG SET slowlog-max-len 7", "CONFIG SET slowlog-max-len 7"] {
        assert_eq!(ask(&mut client, line), "OK");
    }
    assert!(ask(&mut client, "ACL SETUSER eve >planted nonsense").starts_with("-ERR"));
    let name = r#""\x1b[2J=eve""#;
    check(&mut client, &[(&format!("ACL SETUSER {name}"), "OK"), ("FUNCTION FLUSH", "OK")]);
    check(&mut client, &[(&format!("ACL DELUSER {name} nobody"), "1")]);
    let mut expected = vec![
        "default acl setuser: bob: passwords 1 (changed), patterns 1 (changed), on resetchannels \
         +@all -get +get|*",
        "bob function load: lib: 69 bytes",
        "bob config set: slowlog-max-len=7",
        "bob acl setuser: \x1b[2J=eve: passwords 0, patterns 0, off resetchannels -@all",
        "bob function delete: lib",
        "bob acl deluser: \x1b[2J=eve",
    ];
    assert_eq!(trail(&format!("{dir} audit")), expected);
    let page = succeed(&format!("{dir} audit"));
    let address = client.socket().local_addr().unwrap().to_string();
    assert!(page.contains(&address) && !page.contains('\x1b'), "{page}");
    assert!(server.log().contains("slowlog-max-len=7") && !server.log().contains(PLANTED));

    let all = bundle(&dir, 0, &hash);
    let process = all["servers"][0]["parts"]["process"].to_string();
    for words in ["sync = ", "connected_clients:", "# TYPE neokv_"] {
        assert!(process.contains(words), "{words}: {process}");
    }
    assert!(all["deployment"].to_string().contains("slowlog-max-len=7"));

    let folder = tempfile::tempdir().unwrap();
    let (location, restored) = (path(folder.path(), "backups"), path(folder.path(), "restored"));
    let id = run(&format!("{dir} backup create {location} --max-pause 2s")).to_string();
    server.kill().unwrap();
    assert_eq!(trail(&format!("{dir} audit")), expected);
    assert!(bundle(&dir, 1, &hash)["missing"].to_string().contains("running server"));
    succeed(&format!("--dir {restored} restore {location} -w"));
    let found = trail(&format!("--dir {restored} audit"));
    let last = found.last().unwrap();
    assert!(id.contains(last.strip_prefix("ada restore finish: backup ").unwrap()), "{last}");
    expected.push(last);
    assert_eq!(found, expected);
}

#[test]
fn the_log_level_changes_until_a_restart() {
    let mut server =
        Server::neokv(&["--sync=no", "--log-level=error", "--log-format=json"]).unwrap();
    let (mut client, dir) = (server.connect().unwrap(), server.data().display().to_string());
    let level = |client: &mut Connection| ask(client, "CONFIG GET loglevel");
    for refused in ["loglevel loud", "loglevel info appendonly no", "loglevel info loglevel warn"] {
        assert!(ask(&mut client, &format!("CONFIG SET {refused}")).starts_with("-ERR"));
    }
    assert_eq!(neoctl(&format!("--dir {dir} log-level debug")).0, 4, "it needs --write");
    assert!(level(&mut client).contains("error") && !server.log().contains(r#""DEBUG""#));
    succeed(&format!("--dir {dir} --timeout 60s log-level debug -w"));
    until("a debug line", || {
        assert_eq!(ask(&mut server.connect().unwrap(), "SET a 1"), "OK");
        server.log().contains(r#""level":"DEBUG""#)
    });
    assert!(level(&mut client).contains("debug"));
    check(&mut client, &[("CONFIG SET LOGLEVEL Warning hz 20", "OK")]);
    assert_eq!(run(&format!("--dir {dir} --timeout 60s log-level"))["rows"][0]["level"], "warn");
    assert_eq!(server.log().matches("log level changed").count(), 2);
    server.kill().unwrap();
    server.restart().unwrap();
    assert!(level(&mut server.connect().unwrap()).contains("error"));
}

/// Has a tenant write more records than its share holds.
fn flood(cluster: &Scenario) {
    let mut shop = Connection::open_at(cluster.address(0).unwrap(), PATIENCE).unwrap();
    until("the token works", || ask(&mut shop, "AUTH planted-token") == "OK");
    assert!(ask(&mut shop, "CONFIG SET loglevel debug").starts_with("-NOPERM"));
    // Each library has a record, so few changes are enough.
    for name in (0..32).map(|n| format!("{n}{}", "x".repeat(450))) {
        let code = format!("#!lua name={name}\nredis.register_function('{name}', function() end)");
        assert!(!shop.call(&["FUNCTION", "LOAD", &code]).unwrap().is_error());
    }
    let Value::Bulk(dump) = send(&mut shop, "FUNCTION DUMP") else { panic!("no dump") };
    let restore: [&[u8]; 3] = [b"FUNCTION", b"RESTORE", &dump];
    for _ in 0..5 {
        assert_eq!(ask(&mut shop, "FUNCTION FLUSH"), "OK");
        assert_eq!(show(&shop.call(&restore).unwrap()), "OK");
    }
}

#[test]
fn a_cluster_records_changes_and_is_diagnosed_without_a_quorum() {
    let mut cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no"]);
    let meta = format!("--meta {} --timeout 30s", cluster.meta_addresses());
    let hash = plant(&mut Connection::open_at(cluster.address(1).unwrap(), PATIENCE).unwrap());
    for line in ["meta settings --store-limit 7", "meta settings --store-limit 7"] {
        succeed(&format!("{meta} {line} -w"));
    }
    succeed(&format!("{meta} store label 1 rack=a -w"));
    assert_eq!(neoctl(&format!("{meta} store remove 1 -w --yes")).0, 4);
    cluster.put_namespace(7, "shop", "planted-token").unwrap();
    flood(&cluster);
    succeed(&format!("{meta} namespace remove 7 -w --yes"));

    let tools = trail(&format!("{meta} audit --tools"));
    let put = "put: namespace 7 (shop): new token, commands/s unlimited, bytes/s unlimited";
    assert_eq!(tools.len(), 4, "{tools:?}");
    assert_eq!(
        tools[..2],
        ["ada meta settings: store-limit=7", "ada store label: store 1: rack=a"]
    );
    assert!(tools[2].ends_with(put) && tools[3] == "ada namespace remove: namespace 7");
    assert!(trail(&format!("{meta} audit --namespace 0"))[0].starts_with("default acl setuser"));
    let newest = run(&format!("{meta} audit --limit 1"));
    assert!(newest["evicted"].as_u64().unwrap() > 0 && newest["more"] == true, "{newest}");
    assert!(newest["rows"][0]["address"].as_str().unwrap().contains(':'));

    let levels = |line: &str| {
        let (exit, said) = neoctl(&format!("{line} -o json"));
        (exit, ["warn", "info"].map(|it| said.matches(&format!(r#""level": "{it}""#)).count()))
    };
    assert_eq!(levels(&format!("{meta} log-level warn -w")), (0, [6, 0]));
    assert_eq!(levels(&format!("{meta} --store 2 log-level info -w")), (0, [0, 1]));
    assert_eq!(levels(&format!("{meta} log-level")), (0, [5, 1]));
    let all = bundle(&meta, 0, &hash);
    assert_eq!(all["servers"].as_array().unwrap().len(), 6);

    let survivor = cluster.leading_meta().unwrap();
    for other in cluster.running_metas().into_iter().filter(|meta| *meta != survivor) {
        cluster.kill_meta(other).unwrap();
    }
    cluster.kill(2).unwrap();
    let survivor = format!("--server {} --timeout 30s", cluster.meta_address(survivor).unwrap());
    assert_eq!(trail(&format!("{survivor} audit --tools")), tools);
    let some = bundle(&format!("--meta {} --timeout 5s", cluster.meta_addresses()), 1, &hash);
    let servers = some["servers"].as_array().unwrap();
    let answered = servers.iter().filter(|server| server["parts"]["process"].is_object());
    assert_eq!((servers.len(), answered.count()), (6, 3), "{}", some["missing"]);
    assert!(some["missing"].to_string().contains("the meta quorum"));
    assert!(some["deployment"].to_string().contains("store-limit=7"));
}
