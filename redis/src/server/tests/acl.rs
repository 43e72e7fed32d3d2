//! ACL users: logging in, their rules on every path, and changes that reach open connections.

mod every_command;
mod external;

use neokv_encoding::catalog::{Catalog, USERS};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::setups::{DEADLINE, proxies, standalone, until};
use super::{NOAUTH, WRONG, namespace};
use crate::catalog::{self, Keeper, Kept};
use crate::node::{Deployment, Node};
use crate::testing::client::Client;
use crate::testing::stores::settings;

const NO_KEY: &str = "NOPERM No permissions to access a key";
const SCRIPT_NO_KEY: &str = "ERR ACL failure in script: No permissions to access a key…";

async fn login(port: u16, credentials: &str) -> Client {
    let mut client = Client::connect(port).await;
    client.check(&[(&format!("AUTH {credentials}"), "OK")]).await;
    client
}

/// Runs commands that must answer OK.
async fn run(client: &mut Client, lines: &[&str]) {
    for line in lines {
        client.check(&[(line, "OK")]).await;
    }
}

async fn restart(node: Node, dir: &TempDir, options: &[&str]) -> (Node, u16) {
    node.stop().await;
    let mut node = Node::open(settings(dir, options), Deployment::standalone(1)).await.unwrap();
    let port = node.serve().await.unwrap();
    (node, port)
}

#[tokio::test]
async fn a_password_is_rotated_and_only_its_hash_is_kept() {
    let (node, port, dir) = standalone(1, &["--requirepass", "root"]).await;
    let mut root = login(port, "root").await;
    let mut monitor = login(port, "root").await;
    run(&mut monitor, &["MONITOR"]).await;
    run(&mut root, &["CONFIG SET slowlog-log-slower-than 0"]).await;
    run(&mut root, &["ACL SETUSER ada on >sesame1 ~a:* +@read +acl|whoami"]).await;
    let mut ada = login(port, "ada sesame1").await;
    run(&mut root, &["ACL SETUSER ada >sesame2", "ACL DRYRUN ada AUTH sesame2"]).await;
    run(&mut ada, &["AUTH ada sesame2", "AUTH ada sesame1"]).await;
    run(&mut root, &["ACL SETUSER ada <sesame1"]).await;
    ada.check(&[
        ("AUTH ada sesame1", WRONG),
        ("HELLO 2 AUTH ada sesame1", WRONG),
        ("AUTH ada root", WRONG),
        ("ACL WHOAMI", "ada"),
        ("GET a:1", "nil"),
        ("GET b", NO_KEY),
        ("SET a:1 x", "NOPERM User ada has no permissions to run the 'set' command"),
    ])
    .await;
    root.check(&[
        ("ACL SETUSER ada off +gett", "ERR Error in ACL SETUSER modifier '+gett'…"),
        ("ACL USERS", "[ada default]"),
        ("ACL GETUSER ada", "[flags [on] passwords […"),
        ("ACL DRYRUN ada GET b", "User ada has no permissions to access the 'b' key"),
        ("ACL LOG 1", "[[count 1 reason command context toplevel object set username ada …"),
        ("CLIENT KILL USER nobody", "ERR No such user 'nobody'"),
        ("CLIENT KILL USER ada", "1"),
    ])
    .await;
    let mut shown = root.ask("SLOWLOG GET -1").await + &root.ask("ACL LOG").await;
    shown += &(root.ask("ACL LIST").await + &root.ask("ECHO end").await);
    while !shown.contains("\"end\"") {
        shown += &monitor.receive().await;
    }
    let stored = std::fs::read(dir.path().join("data").join(catalog::FILE)).unwrap();
    shown += &String::from_utf8_lossy(&stored);
    assert!(shown.contains("SETUSER (redacted)") && !shown.contains("sesame"), "{shown}");
    let (node, port) = restart(node, &dir, &["--requirepass", "root"]).await;
    login(port, "ada sesame2").await.check(&[("GET a:1", "nil"), ("GET b", NO_KEY)]).await;
    node.stop().await;
}

#[tokio::test]
async fn the_default_user_can_be_restricted_and_unlocked() {
    let (node, port, dir) = standalone(1, &[]).await;
    let mut first = Client::connect(port).await;
    first.check(&[("ACL LIST", "[user default on nopass ~* &* +@all]")]).await;
    run(&mut first, &["ACL SETUSER default >new -flushall"]).await;
    first.check(&[("FLUSHALL", "NOPERM…"), ("ACL DELUSER default", "ERR The 'default'…")]).await;
    let lines = [("PING", NOAUTH), ("AUTH old", WRONG), ("AUTH new", "OK"), ("PING", "PONG")];
    Client::connect(port).await.check(&lines).await;
    run(&mut first, &["ACL SETUSER default nopass"]).await;
    // `nopass` does not lift the option.
    let (node, port) = restart(node, &dir, &["--requirepass", "root"]).await;
    Client::connect(port).await.check(&[("PING", NOAUTH), ("AUTH any", WRONG)]).await;
    run(&mut login(port, "root").await, &["ACL SETUSER default off"]).await;
    Client::connect(port).await.check(&[("AUTH root", WRONG)]).await;
    let (node, port) = restart(node, &dir, &["--unlock-default-user"]).await;
    run(&mut Client::connect(port).await, &["ACL SETUSER default on nopass +@all"]).await;
    assert!(node.context().schema.catalog().current().get(0, USERS, "default").is_none());
    node.stop().await;
}

#[tokio::test]
async fn a_tenant_sees_and_changes_only_its_own_users() {
    let (node, port, _dir) = standalone(1, &["--requirepass", "root"]).await;
    let schema = &node.context().schema;
    schema.learn([namespace(1, "shop", "blue"), namespace(2, "x@shop", "red")]);
    let (mut root, mut shop) = (login(port, "root").await, login(port, "blue").await);
    run(&mut root, &["SET k root", "ACL SETUSER ada on >r ~* +@all"]).await;
    run(&mut root, &["ACL SETUSER bob@shop on >r ~* +@all"]).await;
    run(&mut shop, &["SET k shop", "ACL SETUSER ada on >s ~* &* +@all"]).await;
    run(&mut shop, &["ACL SETUSER bob on nopass ~* +@all"]).await;
    shop.check(&[
        ("ACL USERS", "[ada bob default]"),
        ("ACL SETUSER ada@x on nopass", "ERR a user name cannot contain '@'…"),
        ("ACL SETUSER default off", "ERR the user 'default' of a namespace is its token…"),
        ("ACL DELUSER bob@shop", "0"),
    ])
    .await;
    let mut ada = login(port, "ada@shop s").await;
    ada.check(&[
        ("GET k", "shop"),
        ("ACL WHOAMI", "ada"),
        ("CONFIG GET requirepass", "NOPERM only clients of the default namespace…"),
        ("SLOWLOG GET", "NOPERM only…"),
        ("AUTH ada s", WRONG),
        ("AUTH ada@shop r", WRONG),
        ("AUTH ada@x@shop s", WRONG),
        ("AUTH default@shop any", WRONG),
        ("AUTH bob@shop any", WRONG),
        ("AUTH ada@shop s", "OK"),
    ])
    .await;
    login(port, "bob@shop r").await.check(&[("GET k", "root")]).await;
    // A token works with any user name, also with that of a user.
    let mut other = login(port, "ada red").await;
    other.check(&[("ACL USERS", "[default]"), ("ACL GETUSER ada", "nil")]).await;
    other.check(&[("ACL DELUSER ada", "0"), ("ACL LOG RESET", "OK")]).await;
    assert_eq!(shop.ask("ACL LOG").await.matches("reason auth").count(), 2);
    assert_eq!(root.ask("ACL LOG").await.matches("reason auth").count(), 2);
    root.check(&[("CLIENT KILL USER ada", "0"), ("ACL DELUSER ada", "1")]).await;
    ada.check(&[("GET k", "shop")]).await;
    schema.learn([]);
    ada.check(&[("GET k", NOAUTH)]).await;
    node.stop().await;
}

#[tokio::test]
async fn rules_are_checked_when_a_command_is_queued_and_again_at_exec() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let mut root = Client::connect(port).await;
    run(&mut root, &["ACL SETUSER ada on nopass ~a ~b +@all"]).await;
    let mut ada = login(port, "ada any").await;
    ada.check(&[("MULTI", "OK"), ("INCR a", "QUEUED"), ("INCR c", NO_KEY), ("EXEC", "EXECABORT…")])
        .await;
    let script = "EVAL \"return redis.pcall('incr', 'b')\" 0";
    ada.check(&[("MULTI", "OK"), ("INCR a", "QUEUED"), ("INCR b", "QUEUED"), (script, "QUEUED")])
        .await;
    run(&mut root, &["ACL SETUSER ada resetkeys ~a"]).await;
    let replies = ada.ask("EXEC").await;
    assert!(replies.starts_with("[1 NOPERM ACLs rules changed"), "{replies}");
    root.check(&[("MGET a b c", "[1 nil nil]")]).await;
    let log = root.ask("ACL LOG").await;
    assert!(
        log.contains("context multi object b") && log.contains("context lua object b"),
        "{log}"
    );
    node.stop().await;
}

/// The keeper of a catalog that other nodes change.
struct Shared;

impl Keeper for Shared {
    fn replace(&self, _: Catalog) -> Kept<'_, Option<std::sync::Arc<Catalog>>> {
        Box::pin(async { Ok(None) })
    }

    fn is_shared(&self) -> bool {
        true
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_checks_a_script_by_the_rules_that_the_proxy_has() {
    let (cluster, dir) = (proxies(&[1]).await, tempfile::tempdir().unwrap());
    // The leader never hears of the user.
    cluster.context(2).open_catalog(catalog::CatalogFile(dir.path().into()), None);
    let mut root = cluster.client(2).await;
    run(&mut root, &["SET b secret", "ACL SETUSER ada on nopass ~a &news +@all -incr"]).await;
    let library = "#!lua name=l\\nredis.register_function('get', function(_, args) \
                   return redis.call('get', args[1]) end)";
    root.check(&[(&format!("FUNCTION LOAD \"{library}\""), "l")]).await;
    let mut ada = login(cluster.port(2), "ada any").await;
    let call = |how: &str, words: &str| format!("{how} \"return redis.call({words})\" 0");
    let may = |words: &str| format!("EVAL \"return redis.acl_check_cmd({words})\" 0");
    let digest = ada.ask("SCRIPT LOAD \"return redis.call('get', 'b')\"").await;
    ada.check(&[
        (&call("EVAL", "'set', 'a', 1"), "OK"),
        (&call("EVAL_RO", "'get', 'a'"), "1"),
        (&call("EVAL", "'get', 'b'"), SCRIPT_NO_KEY),
        (&call("EVAL_RO", "'get', 'b'"), SCRIPT_NO_KEY),
        (&format!("EVALSHA {digest} 1 a"), SCRIPT_NO_KEY),
        ("FCALL get 0 a", "1"),
        ("FCALL get 0 b", SCRIPT_NO_KEY),
        (&call("EVAL", "'incr', 'a'"), "ERR ACL failure in script: User ada has no…"),
        (&call("EVAL", "'publish', 'other', 1"), "ERR ACL failure in script: No permissions…"),
        (&call("EVAL", "'sort', 'a', 'get', '*'"), "ERR ACL failure in script: GET option…"),
        (&may("'get', 'a'"), "1"),
        (&may("'get', 'b'"), "nil"),
        (&may("'gett'"), "ERR Invalid command passed…"),
        ("\"eval\\nx\\nada\\n~*\\n+@all\" \"return 1\" 0", "ERR unknown command…"),
        ("MULTI", "OK"),
        ("FCALL get 0 b", "QUEUED"),
        ("EXEC", "[ERR ACL failure in script…"),
    ])
    .await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_change_reaches_connections_that_send_nothing() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let mut root = Client::connect(port).await;
    run(&mut root, &["ACL SETUSER ada on nopass ~* &* +@all"]).await;
    let connect = async |line: &str, reply: &str| {
        let mut client = login(port, "ada any").await;
        client.check(&[(line, reply)]).await;
        client
    };
    let mut kept = connect("SUBSCRIBE a", "[subscribe a 1]").await;
    let lost = connect("PSUBSCRIBE a*", "[psubscribe a* 1]").await;
    let monitor = connect("MONITOR", "OK").await;
    let mut caching = connect("HELLO 3", "…").await;
    run(&mut caching, &["CLIENT TRACKING ON BCAST"]).await;
    let (mut waiting, mut refused) = (connect("PING", "PONG").await, connect("PING", "PONG").await);
    waiting.send("BLPOP a 0").await;
    refused.send("BLMOVE b a LEFT LEFT 0").await;
    until(&mut root, "INFO clients", |info| info.contains("blocked_clients:2")).await;
    run(&mut root, &["ACL SETUSER ada resetkeys ~a resetchannels &a"]).await;
    for mut client in [lost, monitor, caching] {
        client.until_closed().await;
    }
    assert_eq!(refused.receive().await, NO_KEY);
    root.check(&[("RPUSH b 1", "1"), ("RPUSH a 2", "1"), ("PUBLISH a 3", "1")]).await;
    assert_eq!([waiting.receive().await, kept.receive().await], ["[a 2]", "[message a 3]"]);
    // As in Redis, `off` only stops new logins.
    run(&mut root, &["ACL SETUSER ada off"]).await;
    refused.check(&[("AUTH ada any", WRONG), ("LLEN a", "0")]).await;
    waiting.send("BLPOP a 0").await;
    root.check(&[("ACL DELUSER ada nobody", "1"), ("LLEN b", "1")]).await;
    for mut client in [kept, waiting, refused] {
        client.until_closed().await;
    }
    node.stop().await;
}

#[tokio::test]
async fn a_command_that_a_pause_has_held_back_is_checked_again() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let mut root = Client::connect(port).await;
    run(&mut root, &["ACL SETUSER ada on nopass ~* +@all", "CLIENT PAUSE 100000 WRITE"]).await;
    let mut ada = login(port, "ada any").await;
    ada.send("SET k v").await;
    until(&mut root, "INFO clients", |info| info.contains("blocked_clients:1")).await;
    run(&mut root, &["ACL SETUSER ada -set", "CLIENT UNPAUSE"]).await;
    ada.until_closed().await;
    root.check(&[("GET k", "nil")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_does_not_read_cannot_outlast_a_change() {
    let (cluster, dir) = (proxies(&[1]).await, tempfile::tempdir().unwrap());
    cluster.context(2).open_catalog(catalog::CatalogFile(dir.path().into()), None);
    let mut root = cluster.client(2).await;
    root.check(&[("SETRANGE big 11999999 x", "12000000")]).await;
    let is_stalled = |line: &str| line.contains("user=ada") && !line.contains(" omem=0 ");
    for (first, change, reply, created) in [
        ("GET big", "ACL SETUSER ada >another", "OK", "1"),
        ("GET big", "ACL SETUSER ada -acl", "OK", "0"),
        ("GETEX big", "ACL DELUSER ada", "1", "0"),
    ] {
        run(&mut root, &["ACL SETUSER ada reset on >a ~* +@all"]).await;
        // The third command is admitted, and then waits until the client has read the big reply.
        let lines = format!("AUTH ada a\r\n{first}\r\nACL SETUSER eve\r\nQUIT\r\n");
        let mut ada = TcpStream::connect(("127.0.0.1", cluster.port(2))).await.unwrap();
        ada.write_all(lines.as_bytes()).await.unwrap();
        until(&mut root, "CLIENT LIST", |list| list.lines().any(is_stalled)).await;
        root.check(&[(change, reply)]).await;
        let mut replies = Vec::new();
        tokio::time::timeout(DEADLINE, ada.read_to_end(&mut replies)).await.unwrap().unwrap();
        assert_eq!(root.ask("ACL DELUSER eve").await, created, "{change}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_user_does_not_inherit_the_subscriptions_of_a_revoked_token() {
    let (node, port, _dir) = standalone(1, &[]).await;
    node.context().schema.learn([namespace(1, "shop", "blue")]);
    let mut client = login(port, "blue").await;
    run(&mut client, &["ACL SETUSER ada on nopass &public +@all"]).await;
    client.check(&[("HELLO 3", "…"), ("SUBSCRIBE private", ">[subscribe private 1]")]).await;
    node.context().schema.learn([namespace(1, "shop", "red")]);
    run(&mut client, &["AUTH ada@shop any"]).await;
    login(port, "red").await.check(&[("PUBLISH private news", "0")]).await;
    client.until_closed().await;
    node.stop().await;
}

#[tokio::test]
async fn the_log_cuts_a_long_client_line_between_two_fields() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let mut client = Client::connect(port).await;
    for length in 200..230 {
        run(&mut client, &[&format!("CLIENT SETNAME {}", "n".repeat(length))]).await;
        client.check(&[("AUTH nobody x", WRONG)]).await;
        let entry = client.ask("ACL LOG 1").await;
        let line = entry.split_once("client-info ").unwrap().1.split_once(" entry-id").unwrap().0;
        assert!(line.split(' ').all(|field| field.contains('=')), "{line}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_with_a_stale_catalog_refuses_users_and_tokens() {
    let cluster = proxies(&[1]).await;
    let (context, port) = (cluster.context(2), cluster.port(2));
    context.schema.learn([namespace(1, "shop", "blue")]);
    let (mut default, mut subscriber) = (cluster.client(2).await, cluster.client(2).await);
    subscriber.check(&[("SUBSCRIBE c", "[subscribe c 1]")]).await;
    let mut kept = Catalog::default();
    kept.insert(0, USERS, "default", "0\non\nnopass\n~*\n&*\n+@all\n-keys");
    kept.insert(1, USERS, "ada", "5\non\nnopass\n~*\n+@all");
    context.open_catalog(Shared, Some(kept));
    subscriber.until_closed().await;
    default.check(&[("GET k", "TRYAGAIN…")]).await;
    let mut refused = cluster.client(2).await;
    refused.check(&[("AUTH ada@shop any", "TRYAGAIN…")]).await;
    let mut tenant = login(port, "blue").await;
    tenant.check(&[("SET k v", "TRYAGAIN…"), ("ACL SETUSER eve", "TRYAGAIN…")]).await;
    tenant.check(&[("PUBLISH c m", "TRYAGAIN…"), ("PING", "PONG")]).await;
    context.schema.catalog().confirm(tokio::time::Instant::now() + catalog::LEASE * 10);
    tenant.check(&[("GET k", "nil")]).await;
    default.check(&[("GET k", "nil")]).await;
    refused.check(&[("GET k", NOAUTH), ("AUTH ada@shop any", "OK")]).await;
    cluster.stop().await;
}
