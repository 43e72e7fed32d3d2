//! A cluster takes over from a Redis while BullMQ works, and then loses its leader or hands back.

use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use neokv_tests::migration::Tool;
use neokv_tests::process::{Server, built_binary};

use super::*;
use crate::support::ask;

/// A TCP load balancer with one server, so that the application can move without a restart.
struct Balancer {
    server: String,
    clients: Vec<TcpStream>,
}

impl Balancer {
    /// Returns its URL too.
    fn start(server: String) -> (Arc<Mutex<Balancer>>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("redis://{}", listener.local_addr().unwrap());
        let balancer = Arc::new(Mutex::new(Balancer { server, clients: Vec::new() }));
        let shared = Arc::clone(&balancer);
        std::thread::spawn(move || {
            listener.incoming().for_each(|it| shared.lock().unwrap().serve(it.unwrap()));
        });
        (balancer, url)
    }

    fn serve(&mut self, client: TcpStream) {
        let server = TcpStream::connect(&self.server).unwrap();
        for ends in [[&client, &server], [&server, &client]] {
            let [mut from, mut to] = ends.map(|it| it.try_clone().unwrap());
            to.set_nodelay(true).unwrap();
            std::thread::spawn(move || {
                let _closed = io::copy(&mut from, &mut to);
                let _closed = to.shutdown(Shutdown::Both);
            });
        }
        self.clients.push(client);
    }

    fn switch_to(&mut self, server: String) {
        self.server = server;
        self.clients.drain(..).for_each(|client| drop(client.shutdown(Shutdown::Both)));
    }
}

#[test]
fn a_cluster_takes_over_from_redis_under_bullmq_and_finishes_every_job() {
    let mut cluster =
        Scenario::start(1, &["--proxy", "--cluster-mode=no", "--disconnect-on-unknown"]);
    let mut redis = Server::redis(&["--repl-diskless-sync-delay", "0"]).unwrap();
    let from = format!("redis://127.0.0.1:{}", redis.port());
    let (balancer, url) = Balancer::start(format!("127.0.0.1:{}", redis.port()));
    let folder = Folder::new(url);
    let work = || {
        let before = folder.jobs("done").len();
        wait_until("more jobs are done", || folder.jobs("done").len() >= before + JOBS);
    };
    BULLMQ.run(&folder, 0, || {
        cluster.neoctl(&format!("import --from={from} --preflight")).unwrap();
        let mut import = Tool::follow(&cluster, &from).unwrap();
        wait_until("the snapshot is loaded", || {
            !import.has_succeeded().unwrap() && import.output().contains("following")
        });
        work();
        cluster.neoctl(&format!("import --from={from} --cut-over --max-pause=60s")).unwrap();
        let proxy = cluster.others(cluster.busiest().unwrap())[0];
        balancer.lock().unwrap().switch_to(cluster.address(proxy).unwrap().to_string());
        wait_until("the import ends", || import.has_succeeded().unwrap());
        redis.kill().unwrap();
        work();
        kill_leader(&mut cluster, proxy);

        // The journal shows that a job has run. BullMQ must have its result too.
        let last: u64 = cluster.call("GET bull:jobs:id").trim_matches('"').parse().unwrap();
        wait_until("every job is completed", || {
            let completed = cluster.reply(proxy, "ZRANGE bull:jobs:completed 0 -1");
            (1..=last).all(|id| completed.contains(&format!("\"{id}\"")))
        });
    });
    assert_eq!(cluster.call("ZCARD bull:jobs:failed"), "0");
    // The first job was finished on the source.
    assert_eq!(cluster.call("HGET bull:jobs:1 returnvalue"), r#""2""#);
}

#[test]
fn bullmq_moves_in_from_redis_and_back_and_finishes_every_job() {
    let cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no"]);
    assert_eq!(cluster.reply(0, "CONFIG SET journal-retention 1h"), "OK");
    let redis = Server::redis(&["--repl-diskless-sync-delay", "0"]).unwrap();
    let (address, mut client) = (format!("127.0.0.1:{}", redis.port()), redis.connect().unwrap());
    let (balancer, url) = Balancer::start(address.clone());
    let folder = Folder::new(url);
    let work = || {
        let before = folder.jobs("done").len();
        wait_until("more jobs are done", || folder.jobs("done").len() >= before + JOBS);
    };
    let run_until = |words: &str, note: &str| {
        let mut command = Command::new(built_binary("neoctl").unwrap());
        command.args(["--meta", &cluster.meta_addresses(), "--timeout=60s", "-w"]);
        command.args(words.split(' ')).arg(format!("redis://{address}"));
        let mut tool = Tool::start(&mut command).unwrap();
        wait_until(note, || tool.has_succeeded().unwrap() || tool.output().contains(note));
        tool
    };
    BULLMQ.run(&folder, 0, || {
        let mut import = run_until("import --follow --from", "following");
        cluster
            .neoctl(&format!("import --from=redis://{address} --cut-over --max-pause=60s"))
            .unwrap();
        balancer.lock().unwrap().switch_to(cluster.address(0).unwrap().to_string());
        wait_until("the import ends", || import.has_succeeded().unwrap());
        work();

        assert_eq!(ask(&mut client, "CONFIG SET min-replicas-to-write 0"), "OK");
        let mut export = run_until("export --follow --full-copy --to", "following");
        work();
        // The producer and the worker go on, and repeat the writes that are refused.
        cluster.neoctl(&format!("export --to=redis://{address} --cut-over")).unwrap();
        wait_until("a write is refused", || cluster.says(0, "INFO errorstats", "NOREPLICAS"));
        balancer.lock().unwrap().switch_to(address.clone());
        wait_until("the export ends", || export.has_succeeded().unwrap());
        work();

        let last: u64 = ask(&mut client, "GET bull:jobs:id").trim_matches('"').parse().unwrap();
        wait_until("every job is completed", || {
            let completed = ask(&mut client, "ZRANGE bull:jobs:completed 0 -1");
            (1..=last).all(|id| completed.contains(&format!("\"{id}\"")))
        });
    });
    assert_eq!(ask(&mut client, "ZCARD bull:jobs:failed"), "0");
    assert_eq!(ask(&mut client, "HGET bull:jobs:1 returnvalue"), r#""2""#);
}
