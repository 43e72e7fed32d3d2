//! The users of a `redis-server`, moved in with its ACL file.

use neokv_tests::process::Server;

use super::{fail, neoctl, run_all, succeed};
use crate::support::{ask, neokv};

const USERS: &[&str] = &[
    "ACL SETUSER admin on >sesame ~* &* +@all",
    "ACL SETUSER worker on >old >new ~job:* %R~config &done:* +@all -@dangerous -debug +info",
    "ACL SETUSER report on nopass +select|1 +config|get (%R~* +@read -keys) (~tmp +set)",
    "ACL SETUSER replica off +psync +replconf",
    "ACL SETUSER default off",
];

const CALLS: &[&str] = &[
    "GET job:1",
    "SET job:1 a",
    "GET config",
    "GETDEL config",
    "SET tmp a",
    "COPY config job:2",
    "COPY job:2 config",
    "KEYS *",
    "INFO",
    "SELECT 1",
    "SELECT 2",
    "CONFIG GET a",
    "CONFIG SET a b",
    "PUBLISH done:1 a",
    "PSUBSCRIBE done:1*",
];

#[test]
fn the_users_of_an_acl_file_have_the_rights_that_they_had_in_redis() {
    let dir = tempfile::tempdir().unwrap();
    let [file, invalid] = ["users.acl", "invalid.acl"].map(|name| dir.path().join(name));
    std::fs::write(&file, "").unwrap();
    std::fs::write(&invalid, "user first on\nuser second <sesame\n").unwrap();
    let file = file.to_str().unwrap();
    let invalid = invalid.to_str().unwrap();
    let redis = Server::redis(&["--aclfile", file]).unwrap();
    let server = neokv(&[]);
    let (mut theirs, mut ours) = (redis.connect().unwrap(), server.connect().unwrap());
    run_all(&mut theirs, &[USERS, &["ACL SAVE"]].concat());
    let error = fail(&server, &["import-users", invalid, "-w"], 2);
    assert!(error.contains("line 2") && !error.contains("sesame"), "{error}");
    succeed(&server, &["import-users", file, "--dry-run"]);
    assert_eq!(ask(&mut ours, "ACL DELUSER first admin"), "0");
    let (answer, _) = succeed(&server, &["import-users", file, "-w"]);
    assert_eq!(answer["users"].as_array().unwrap().len(), USERS.len());
    for user in ["admin", "worker", "report", "replica"] {
        for line in CALLS.iter().map(|call| format!("ACL DRYRUN {user} {call}")) {
            assert_eq!(ask(&mut ours, &line) == "OK", ask(&mut theirs, &line) == "OK", "{line}");
        }
    }
    for line in ["PING", "AUTH worker old", "AUTH worker other", "AUTH replica a", "AUTH report a"]
    {
        let [ours, theirs] = [&server, &redis].map(|it| ask(&mut it.connect().unwrap(), line));
        assert_eq!(ours, theirs, "{line}");
    }
    // `default` is disabled now.
    let mut again = neoctl(&server, &["import-users", file, "-w"]);
    assert!(!again.output().unwrap().status.success());
    again.args(["--redis-user", "admin"]).env("NEOKV_PASSWORD", "sesame");
    assert!(again.output().unwrap().status.success());
}

#[test]
fn a_file_is_read_as_editors_save_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let server = neokv(&[]);
    let import = ["import-users", file.path().to_str().unwrap(), "-w"];
    let text = "\u{feff}# The shop.\r\n\u{feff}user ada on >sésame\r\n";
    let utf16 = |bytes: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(bytes));
    let little = utf16(u16::to_le_bytes);
    let big = utf16(u16::to_be_bytes);
    for bytes in [text.as_bytes(), text.replace('\n', "").as_bytes(), &little, &big] {
        std::fs::write(&file, bytes).unwrap();
        succeed(&server, &import);
        assert_eq!(ask(&mut server.connect().unwrap(), "AUTH ada sésame"), "OK");
        assert_eq!(ask(&mut server.connect().unwrap(), "ACL DELUSER ada"), "1");
    }
    std::fs::write(&file, &little[..9]).unwrap();
    assert!(fail(&server, &import, 2).contains("not UTF-16LE text"));
}

#[test]
fn users_are_replaced_only_on_request() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let server = Server::neokv(&[]).unwrap();
    let import = ["import-users", file.path().to_str().unwrap(), "-w"];
    let logs_in =
        |login: &str| ask(&mut server.connect().unwrap(), &format!("AUTH {login}")) == "OK";
    run_all(&mut server.connect().unwrap(), &["ACL SETUSER ada on >old"]);
    std::fs::write(&file, "user ada on >new\nuser bob on >b ~a:* +get (~b +set)\n").unwrap();
    let said = fail(&server, &import, 4);
    assert!(said.contains("ada") && said.contains("--replace"), "{said}");
    assert_eq!(["ada old", "bob b"].map(logs_in), [true, false]);
    let (answer, _) = succeed(&server, &[&import[..], &["--keep-existing"]].concat());
    assert_eq!(answer["users"], serde_json::json!(["bob"]));
    assert_eq!(["ada old", "bob b"].map(logs_in), [true, true]);
    succeed(&server, &[&import[..], &["--replace"]].concat());
    assert_eq!(["ada old", "ada new"].map(logs_in), [false, true]);
    succeed(&server, &import);
}

#[test]
fn a_file_does_not_pretend_to_replace_requirepass() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let server = Server::neokv(&["--requirepass", "sesame"]).unwrap();
    let import = |text: &str| {
        std::fs::write(&file, text).unwrap();
        let words = ["import-users", file.path().to_str().unwrap(), "--replace", "-w"];
        neoctl(&server, &words).env("NEOKV_PASSWORD", "sesame").output().unwrap()
    };
    // The line that such a server lists itself.
    let same = import("user default on ~* &* +@all\n");
    assert!(same.status.success(), "{same:?}");
    let other = import("user default on >fresh ~* &* +@all\n");
    let said = String::from_utf8_lossy(&other.stderr);
    assert!(!other.status.success() && said.contains("--requirepass"), "{other:?}");
}

#[test]
fn the_open_default_user_of_a_file_does_not_remove_a_password() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let server = Server::neokv(&[]).unwrap();
    run_all(&mut server.connect().unwrap(), &["ACL SETUSER default >sesame"]);
    std::fs::write(&file, "user default on nopass ~* &* +@all\n").unwrap();
    let mut import = neoctl(&server, &["import-users", file.path().to_str().unwrap(), "-w"]);
    let output = import.env("NEOKV_PASSWORD", "sesame").output().unwrap();
    assert!(ask(&mut server.connect().unwrap(), "GET a").starts_with("-NOAUTH"));
    assert_eq!(output.status.code(), Some(4), "{output:?}");
}
