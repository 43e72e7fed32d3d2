//! A command that cannot remove `--requirepass` or a token does not answer OK.

use sha2::{Digest, Sha256};

use super::super::setups::standalone;
use super::super::{WRONG, namespace};
use super::{login, restart, run};
use crate::testing::client::Client;

const REFUSED: &str = "ERR nothing was changed, because these rules would remove the";

/// The commands that would remove the password `leaked`.
fn removals() -> Vec<String> {
    let by_hash = format!("!{}", hex::encode(Sha256::digest("leaked")));
    let all = ["resetpass >fresh", "RESETPASS", ">fresh <leaked", "nopass", "reset", &by_hash];
    all.iter().map(|rules| format!("ACL SETUSER default {rules}")).collect()
}

#[tokio::test]
async fn no_rule_pretends_to_remove_the_password_of_the_option() {
    let (node, port, dir) = standalone(1, &["--requirepass", "leaked"]).await;
    let mut root = login(port, "leaked").await;
    let refusal = format!("{REFUSED} password of --requirepass; restart…");
    // The second time, the catalog has the same password.
    for before in ["ACL SETUSER default on", "ACL SETUSER default resetpass >leaked"] {
        run(&mut root, &[before]).await;
        for line in removals() {
            root.check(&[(&line, &refusal)]).await;
        }
    }
    root.check(&[("AUTH fresh", WRONG), ("CONFIG SET requirepass leaked", "OK")]).await;
    run(&mut root, &["ACL SETUSER default >extra", "AUTH extra"]).await;
    root.check(&[("CONFIG SET requirepass leaked", "ERR CONFIG SET failed…")]).await;
    run(&mut root, &["ACL SETUSER default <extra"]).await;
    root.check(&[("AUTH extra", WRONG)]).await;

    // What the error advises takes effect at once, and outlasts a restart.
    run(&mut root, &["ACL SETUSER admin on >fresh ~* &* +@all", "ACL SETUSER default off"]).await;
    Client::connect(port).await.check(&[("AUTH leaked", WRONG)]).await;
    let (node, port) = restart(node, &dir, &["--requirepass", "leaked"]).await;
    Client::connect(port).await.check(&[("AUTH leaked", WRONG), ("AUTH admin fresh", "OK")]).await;
    node.stop().await;
}

#[tokio::test]
async fn no_rule_pretends_to_remove_a_token() {
    let (node, port, _dir) = standalone(1, &[]).await;
    for id in [0, 7] {
        node.context().schema.learn([namespace(id, "shop", "leaked")]);
        let mut client = login(port, "leaked").await;
        let advice = format!("replace it with neoctl namespace put {id} --new-token");
        let refusal = format!("{REFUSED} token of this namespace; {advice}");
        for line in removals() {
            client.check(&[(&line, &refusal)]).await;
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn an_empty_requirepass_does_not_pretend_to_remove_a_password() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let mut root = Client::connect(port).await;
    run(&mut root, &["CONFIG SET requirepass ''", "ACL SETUSER default >old"]).await;
    root.check(&[("CONFIG SET requirepass ''", "ERR CONFIG SET failed…")]).await;
    run(&mut root, &["ACL SETUSER default resetpass >fresh"]).await;
    root.check(&[("AUTH old", WRONG), ("AUTH fresh", "OK")]).await;
    node.stop().await;
}
