//! What an operator does to a real cluster that Raft cannot: give up lost Regions, rebuild the meta
//! servers, introduce a secret.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use neoctl::playground::{program, until};
use neoctl::redis::{Connection, Credentials};

use crate::real::{Real, TIMEOUT, column};

impl Real {
    fn restart(&mut self, process: &str, options: &[&str]) {
        let process = self.0.process(process).unwrap();
        if options.iter().any(|option| option.starts_with("--cluster-secret")) {
            process.options_mut().retain(|option| !option.starts_with("--cluster-secret"));
        }
        process.options_mut().extend(options.iter().map(ToString::to_string));
        process.start().unwrap();
    }

    fn put_namespace(&self, token: &str) {
        let mut put = self.command("namespace put 7 --name shop -w");
        assert!(put.env("NEOKV_TOKEN", token).output().unwrap().status.success());
    }

    /// The reply of a store to `AUTH default TOKEN`.
    fn auth(&self, store: u16, token: &str) -> String {
        let mut client =
            Connection::open(&self.0.address(store), &Credentials::default(), TIMEOUT).unwrap();
        client.call(&["AUTH", "default", token]).unwrap().as_text().unwrap().to_owned()
    }

    fn wait_for_token(&self, store: u16, token: &str) {
        until("the token works", || Ok((self.auth(store, token) == "OK").then_some(()))).unwrap();
    }

    /// Replaces the meta server by an empty one at its address, and returns the old directory.
    fn lose_meta(&mut self) -> std::path::PathBuf {
        let meta = self.0.process("meta-1").unwrap();
        meta.kill();
        let old = meta.data().with_file_name("old");
        std::fs::rename(meta.data(), &old).unwrap();
        self.restart("meta-1", &["--bootstrap"]);
        old
    }

    /// The cluster is the one of before, and its meta server can change it.
    fn assert_rebuilt(&mut self) {
        self.until("doctor", "No problems found");
        assert_eq!(self.redis("GET kept"), "1");
        assert_eq!(column(&self.json("namespace list")["namespaces"], "/name"), ["shop"]);
        self.says("audit", 0, "slowlog-max-len=7");
        self.says("audit", 0, "meta rebuild");
        self.0.add_store(4).unwrap();
        self.wait_for_token(4, "secret");
        let mut client =
            Connection::open(&self.0.address(4), &Credentials::default(), TIMEOUT).unwrap();
        let setting = client.call(&["CONFIG", "GET", "slowlog-max-len"]).unwrap();
        assert!(format!("{setting:?}").contains("\"7\""), "{setting:?}");
        let fourth = column(&self.json("store list")["stores"], "/id").pop().unwrap();
        self.until("region list", &format!("@{fourth}"));
        self.until("meta operators", "No operators are in progress");
        self.until("region consistency 4", "3 replicas");
    }
}

fn furnished() -> Real {
    let real = Real::cluster(2);
    real.write("SET kept 1");
    real.write("CONFIG SET slowlog-max-len 7");
    real.put_namespace("secret");
    real.wait_for_token(2, "secret");
    real
}

#[test]
fn a_region_without_any_replica_is_recreated_empty() {
    let mut real = Real::cluster(1);
    real.write("SET gone 1");
    real.says("recover recreate --lost 1,2,3 -w --yes", 4, "is not lost");
    (1..=3).for_each(|store| real.kill(store));
    real.0.add_store(4).unwrap();
    real.until("recover plan --lost 1,2,3", "neoctl recover recreate --lost 1,2,3 -w");
    real.says("recover recreate --lost 1,2 -w --yes", 1, "Every Region has a surviving replica");
    real.says("recover recreate --lost 1,2,3 -w", 4, "not confirmed");
    real.says("recover recreate --lost 1,2,3 -w --yes", 0, "0-16383");
    real.says("audit", 0, "lost stores: 1, 2, 3; recreated Regions: ");

    let call = |words: &[&str]| {
        let client = Connection::open(&real.0.address(4), &Credentials::default(), TIMEOUT);
        client.unwrap().call(words).unwrap()
    };
    until("a write", || Ok((!call(&["SET", "new", "1"]).is_error()).then_some(()))).unwrap();
    assert_eq!(call(&["EXISTS", "gone"]), neokv_resp::client::Value::Integer(0));
    real.until("doctor", "under-replicated");
    let page = real.run("doctor").1;
    assert!(!page.contains("start"), "{page}");
    let refused = real.0.process("store-1").unwrap().start().unwrap_err();
    assert!(refused.why().contains("declared lost"), "{}", refused.why());
}

#[test]
fn a_store_with_a_cut_log_does_not_rejoin_under_its_id() {
    let mut real = Real::cluster(1);
    real.transfer(3);
    (0..20).for_each(|key| real.write(&format!("SET {key} needle-{key}")));
    real.kill(3);
    let store = real.0.process("store-3").unwrap();
    let files = std::fs::read_dir(store.data()).unwrap().map(|file| file.unwrap().path());
    for log in files.filter(|path| path.extension().is_some_and(|it| it == "log")) {
        let mut bytes = std::fs::read(&log).unwrap();
        if let Some(at) = bytes.windows(8).position(|it| it == b"needle-0") {
            bytes[at] ^= 1;
            std::fs::write(&log, bytes).unwrap();
        }
    }
    store.options_mut().push("--damaged-log=accept".into());
    let why = store.start().unwrap_err().why();
    assert!(why.contains("as a new store"), "{why}");
    real.until("doctor", "store 3");
}

#[test]
fn meta_is_rebuilt_from_a_store() {
    let mut real = furnished();
    let source = real.0.process("store-2").unwrap().data();
    let rebuild = format!("meta rebuild {}", source.display());
    let (exit, _, stderr) = real.run(&format!("{rebuild} -w --yes"));
    assert!(exit != 0 && stderr.contains("already have stores"), "{stderr}");
    real.lose_meta();
    real.says(&format!("{rebuild} -w"), 4, "not confirmed");
    real.says(&format!("{rebuild} -w --yes"), 0, "stores (3), Regions (2) and namespaces (1)");
    real.assert_rebuilt();
}

#[test]
fn meta_is_rebuilt_from_a_survivor() {
    let mut real = furnished();
    real.says("meta settings --labels zone -w", 0, "zone");
    let survivor = real.lose_meta();
    real.says(&format!("meta rebuild {} -w --yes", survivor.display()), 0, "Regions (2)");
    real.says("meta settings", 0, "spread by zone");
    real.assert_rebuilt();
}

#[test]
fn a_token_never_leads_to_the_open_namespace() {
    let mut real = Real::cluster(1);
    assert!(real.auth(1, "secret").starts_with("WRONGPASS"), "before the store has heard of it");
    real.put_namespace("secret");
    real.wait_for_token(1, "secret");

    // An empty file is what a power loss leaves of one that was not synced.
    real.0.process("meta-1").unwrap().kill();
    // The other stores would tell it the namespaces too.
    (1..=3).for_each(|store| real.kill(store));
    let store = real.0.process("store-1").unwrap();
    std::fs::write(store.data().join("namespaces"), "").unwrap();
    let (options, dir) = (store.options_mut().clone(), store.data());
    let mut waiting = Command::new(program("neostore"));
    waiting.arg("--dir").arg(dir).args(options).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut waiting = waiting.spawn().unwrap();
    let mut log = std::io::BufReader::new(waiting.stderr.take().unwrap());
    let mut lines = std::io::BufRead::lines(&mut log).map(Result::unwrap);
    assert!(lines.any(|line| line.contains("ignoring the cached cluster metadata")));
    let patience = std::time::Duration::from_secs(2);
    assert!(Connection::open(&real.0.address(1), &Credentials::default(), patience).is_err());

    // SIGTERM ends the wait, and by the store's own handler: PID 1 has no default action.
    assert!(Command::new("kill").arg(waiting.id().to_string()).status().unwrap().success());
    let output = waiting.wait_with_output().unwrap();
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(0), &b""[..]));
}

#[test]
fn a_cluster_gets_a_secret_in_two_rolling_restarts() {
    let mut real = Real::cluster(1);
    let secret = "--cluster-secret=open sesame\n";
    for options in [&[secret, "--cluster-secret-optional"][..], &[secret]] {
        for process in ["meta-1", "store-1", "store-2", "store-3"] {
            real.restart(process, options);
            real.write(&format!("SET {process} 1"));
        }
    }
    let with = "--cluster-secret 'open sesame'";
    real.until(&format!("{with} region consistency"), "3 replicas");
    let stores = real.json(&format!("{with} store list"))["stores"].take();
    let store = format!("--server {}", column(&stores, "/store_address")[0]);
    real.says(&format!("{with} {store} get meta-1"), 0, "1");
    for line in ["store list".to_owned(), format!("{store} get meta-1")] {
        for (given, why) in [("", "requires --cluster-secret"), ("--cluster-secret x", "is wrong")]
        {
            let (exit, stdout, stderr) = real.run(&format!("{given} {line}"));
            assert!(exit > 1 && stdout.is_empty() && stderr.contains(why), "{line}: {stderr}");
        }
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("secret");
    std::fs::write(&file, "\u{feff}open sesame\r\n").unwrap();
    for line in ["store list".to_owned(), format!("{store} get meta-1")] {
        let mut command = real.command(&format!("--cluster-secret-file {} {line}", file.display()));
        // The command line overrides the variable.
        let output = command.env("NEOKV_CLUSTER_SECRET", "another").output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }
    let (_, stdout, stderr) = real.run(&format!("{with} --verbose store list"));
    assert!(!(stdout + &stderr).contains("sesame"));
}

#[test]
fn trace_gives_no_password_to_another_server() {
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = other.local_addr().unwrap().to_string();
    let mut real = Real::cluster(1);
    real.restart("store-1", &["--requirepass=hunter2", "--advertise", &address]);
    let dir = real.0.process("store-1").unwrap().data();
    let heard = std::thread::spawn(move || {
        let (mut socket, mut heard) = (other.accept().unwrap().0, String::new());
        socket.write_all(b"+OK\r\n").unwrap();
        let _closed = socket.read_to_string(&mut heard);
        heard
    });
    let output = real
        .command(&format!("--dir {} trace GET a", dir.display()))
        .env("NEOKV_PASSWORD", "hunter2")
        .output()
        .unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("points to a different server"), "{stderr}");
    assert!(!heard.join().unwrap().contains("hunter2"));
}
