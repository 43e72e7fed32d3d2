//! Job queues, caches, sessions and locks, unmodified: on a standalone server, and on a cluster of
//! one Region whose leader is killed while they work. They also run on many Regions, some of them
//! with a hash tag.
//!
//! Each program in `tests/applications` reads job numbers from its standard input. It and its
//! worker append to the file `journal`, which does not depend on the server under test:
//!
//! | line | meaning |
//! | --- | --- |
//! | `acknowledged 7` | the framework has accepted job 7 |
//! | `failed 7 ERROR` | it has raised an error, so the job may run or not |
//! | `done 7` | a worker has run the job, or the program has found its session or lock again |
//!
//! At the end of its input a program makes its last checks, such as waiting for a job's result.

mod takeover;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use neokv_tests::cluster::PATIENCE;
use neokv_tests::cluster::meta::Wish;
use tempfile::TempDir;

use crate::clients::installed;
use crate::length::short_or_long;
use crate::scenario::{Scenario, repeating};
use crate::support::neokv;

/// How many jobs are acknowledged before the kill, and how many after it.
const JOBS: usize = 20;

/// How many jobs may wait for the worker, so that a slow one soon catches up at the end.
const BACKLOG: usize = 10;

/// Pause between two jobs, and between two looks at the journal.
const PAUSE: Duration = Duration::from_millis(10);

/// Lines of each log that a failed test prints.
const LOG_LINES: usize = 40;

/// Starts its command again whenever it exits. When its input closes, which also happens if the
/// test is interrupted, it kills the process group that it leads.
const SUPERVISOR: &str = r#"while :; do "$@"; sleep 1; done & read -r _; kill -s KILL -- "-$$""#;

/// What becomes of a job if the leader dies before it has answered the worker's fetch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InDoubt {
    /// It runs all the same.
    Runs,
    /// It runs once that worker has ended.
    RunsAfterRestart,
    /// It may never run, as when a connection to Redis breaks. These workers take one job at a
    /// time, so one kill loses at most one.
    MayBeLost,
}

struct Application {
    /// The command that submits jobs.
    program: &'static str,
    /// The command that runs them, unless the program does that itself.
    worker: Option<&'static str>,
    in_doubt: InDoubt,
}

const BULLMQ: Application = Application {
    program: "node bullmq_app.mjs",
    worker: Some("node bullmq_app.mjs work"),
    in_doubt: InDoubt::Runs,
};
const CELERY: Application = Application {
    program: "python/bin/python celery_app.py",
    worker: Some("python/bin/celery --app celery_app worker --concurrency 1"),
    in_doubt: InDoubt::MayBeLost,
};
const CONNECT_REDIS: Application =
    Application { program: "node connect_redis_app.mjs", worker: None, in_doubt: InDoubt::Runs };
const DJANGO: Application = Application {
    program: "python/bin/python django_app.py",
    worker: None,
    in_doubt: InDoubt::Runs,
};
const DJANGO_REDIS: Application = Application {
    program: "env BACKEND=django_redis.cache.RedisCache python/bin/python django_app.py",
    ..DJANGO
};
const DRAMATIQ: Application = Application {
    program: "python/bin/python dramatiq_app.py",
    worker: Some("python/bin/dramatiq dramatiq_app --processes 1 --threads 2"),
    in_doubt: InDoubt::RunsAfterRestart,
};
const LOCK: Application =
    Application { program: "python/bin/python lock_app.py", worker: None, in_doubt: InDoubt::Runs };
const RQ: Application = Application {
    program: "python/bin/python rq_app.py",
    worker: Some("python/bin/rq worker"),
    in_doubt: InDoubt::MayBeLost,
};
const SIDEKIQ: Application = Application {
    program: "ruby sidekiq_app.rb",
    worker: Some("sidekiq --require ./sidekiq_app.rb --concurrency 1"),
    in_doubt: InDoubt::MayBeLost,
};
const STREAQ: Application = Application {
    program: "python/bin/python streaq_app.py",
    worker: Some("python/bin/streaq run streaq_app:worker"),
    in_doubt: InDoubt::Runs,
};

const ALL: &[Application] =
    &[BULLMQ, CELERY, CONNECT_REDIS, DJANGO, DJANGO_REDIS, DRAMATIQ, LOCK, RQ, SIDEKIQ, STREAQ];

const TAGGED_BULLMQ: Application = Application {
    program: "env HASH_TAG={bull} node bullmq_app.mjs",
    worker: Some("env HASH_TAG={bull} node bullmq_app.mjs work"),
    ..BULLMQ
};
const TAGGED_CELERY: Application = Application {
    program: "env HASH_TAG={celery} python/bin/python celery_app.py",
    worker: Some("env HASH_TAG={celery} python/bin/celery --app celery_app worker --concurrency 1"),
    ..CELERY
};

/// These applications, or all in a long test. `NEOKV_TEST_APPLICATION=streaq` leaves only that one.
fn chosen(short: &'static [Application]) -> impl Iterator<Item = &'static Application> {
    let name = std::env::var("NEOKV_TEST_APPLICATION").unwrap_or_default();
    short_or_long(short, ALL).iter().filter(move |it| it.program.contains(&name))
}

/// The folder in which one application runs: the programs, their packages, logs and the journal.
struct Folder {
    dir: TempDir,
    url: String,
}

impl Folder {
    fn new(url: String) -> Folder {
        let dir = tempfile::tempdir().unwrap();
        // Copies, because Node resolves modules from the real folder of a script.
        let programs = Path::new(env!("CARGO_MANIFEST_DIR")).join("applications");
        for entry in fs::read_dir(programs).unwrap().map(Result::unwrap) {
            if entry.path().is_file() {
                fs::copy(entry.path(), dir.path().join(entry.file_name())).unwrap();
            }
        }
        let packages = installed(short_or_long(".", "long"));
        symlink(packages.join("python"), dir.path().join("python")).unwrap();
        symlink(packages.join("node/node_modules"), dir.path().join("node_modules")).unwrap();
        File::create(dir.path().join("journal")).unwrap();
        Folder { dir, url }
    }

    /// Runs a shell script in a process group of its own, with the words of `command` as arguments.
    fn spawn(&self, script: &str, command: &str, log: &str) -> Child {
        let log = File::options().create(true).append(true).open(self.dir.path().join(log));
        let log = log.unwrap();
        let mut shell = Command::new("sh");
        shell.args(["-c", script, "sh"]).args(command.split(' ')).current_dir(self.dir.path());
        shell.env("REDIS_URL", &self.url).env("RQ_REDIS_URL", &self.url).process_group(0);
        shell.stdin(Stdio::piped()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap()
    }

    fn read(&self, name: &str) -> String {
        let bytes = fs::read(self.dir.path().join(name)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The jobs of which the journal says this. The negative ones are the programs' own.
    fn jobs(&self, event: &str) -> BTreeSet<usize> {
        let journal = self.read("journal");
        let lines = journal.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let rests = lines.filter_map(|line| line.strip_prefix(event));
        rests.filter_map(|rest| rest.split_whitespace().next()?.parse().ok()).collect()
    }

    /// The acknowledged jobs that are not done.
    fn missing(&self) -> BTreeSet<usize> {
        &self.jobs("acknowledged") - &self.jobs("done")
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        eprintln!("acknowledged and not done: {:?}", self.missing());
        for name in ["journal", "program.log", "worker.log"] {
            let log = self.read(name);
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- {name}\n{}", lines[lines.len().saturating_sub(LOG_LINES)..].join("\n"));
        }
    }
}

/// A worker under its supervisor.
struct Worker(Child);

impl Drop for Worker {
    fn drop(&mut self) {
        // Waiting closes the supervisor's input.
        let _ = self.0.wait();
    }
}

/// The program that submits jobs.
struct Producer {
    child: Child,
    submitted: usize,
}

impl Producer {
    /// Submits the next job, and waits until it is acknowledged or has failed.
    fn submit(&mut self, folder: &Folder) {
        self.submitted += 1;
        let job = self.submitted;
        writeln!(self.child.stdin.as_mut().unwrap(), "{job}").unwrap();
        wait_until("the job is submitted", || {
            assert_eq!(self.child.try_wait().unwrap(), None, "the program has ended");
            ["acknowledged", "failed"].iter().any(|event| folder.jobs(event).contains(&job))
        });
    }

    /// Lets the program make its last checks.
    fn finish(mut self) {
        drop(self.child.stdin.take());
        wait_until("the program ends", || self.child.try_wait().unwrap().is_some());
        assert!(self.child.wait().unwrap().success(), "the program has failed");
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !is_so() {
        assert!(Instant::now() < deadline, "waited in vain until {what}");
        std::thread::sleep(PAUSE);
    }
}

impl Application {
    /// Submits jobs before, during and after `event`, and waits until all but `may_lose` are done.
    fn run(&self, folder: &Folder, may_lose: usize, event: impl FnOnce()) {
        eprintln!("{}", self.program);
        let start_worker =
            || self.worker.map(|it| Worker(folder.spawn(SUPERVISOR, it, "worker.log")));
        let mut worker = start_worker();
        let child = folder.spawn(r#"exec "$@""#, self.program, "program.log");
        let mut producer = Producer { child, submitted: 0 };
        let submit = || {
            if self.worker.is_none() || folder.missing().len() < BACKLOG {
                producer.submit(folder);
            }
            std::thread::sleep(PAUSE);
        };
        let acknowledged = || folder.jobs("acknowledged").len();
        repeating(submit, || {
            wait_until("jobs are worked", || acknowledged() >= JOBS);
            event();
            let before = acknowledged();
            wait_until("more jobs are worked", || acknowledged() >= before + JOBS);
        });
        if self.in_doubt == InDoubt::RunsAfterRestart {
            drop(worker);
            worker = start_worker();
        }
        producer.finish();
        wait_until("the acknowledged jobs are done", || folder.missing().len() <= may_lose);
        drop(worker);
        let (failed, lost) = (folder.jobs("failed").len(), folder.missing().len());
        eprintln!("{} acknowledged, {failed} failed, {lost} lost", acknowledged());
    }
}

#[test]
fn applications_run_on_a_standalone_server() {
    for application in chosen(&[BULLMQ, LOCK, RQ]) {
        let server = neokv(&[]);
        let folder = Folder::new(format!("redis://127.0.0.1:{}", server.port()));
        application.run(&folder, 0, || ());
        assert_eq!(folder.jobs("failed"), BTreeSet::new());
    }
}

#[test]
fn applications_keep_their_jobs_when_the_leader_is_killed() {
    let mut cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no"]);
    for application in chosen(&[BULLMQ]) {
        let proxy = cluster.others(cluster.busiest().unwrap())[0];
        let folder = Folder::new(format!("redis://{}", cluster.address(proxy).unwrap()));
        let may_lose = usize::from(application.in_doubt == InDoubt::MayBeLost);
        let mut killed = None;
        application.run(&folder, may_lose, || killed = Some(kill_leader(&mut cluster, proxy)));
        cluster.restart(killed.unwrap()).unwrap();
        cluster.wait_until_whole().unwrap();
        cluster.compare_replicas().unwrap();
        assert_eq!(cluster.call("FLUSHALL"), "OK");
    }
}

#[test]
fn applications_with_a_hash_tag_run_on_many_regions() {
    let cluster = Scenario::start(16, &["--proxy", "--cluster-mode=no"]);
    let proxy = cluster.running()[0];
    // Celery is installed only for the long tests.
    for application in short_or_long(vec![TAGGED_BULLMQ], vec![TAGGED_BULLMQ, TAGGED_CELERY]) {
        let folder = Folder::new(format!("redis://{}", cluster.address(proxy).unwrap()));
        application.run(&folder, 0, || ());
        for name in ["journal", "program.log", "worker.log"] {
            assert!(!folder.read(name).contains("CROSSSLOT"), "{name}");
        }
    }
}

#[test]
fn applications_without_tags_keep_their_jobs_while_the_cluster_splits() {
    for application in chosen(&[BULLMQ, RQ]) {
        let mut cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no"]);
        let folder = Folder::new(format!("redis://{}", cluster.address(0).unwrap()));
        let may_lose = usize::from(application.in_doubt == InDoubt::MayBeLost);
        application.run(&folder, may_lose, || {
            wait_until("there are 16 Regions", || halve_regions(&cluster) == 16);
            assert_eq!(folder.jobs("failed"), BTreeSet::new());
            wait_until("store 1 leads", || !cluster.led_by(1).unwrap().is_empty());
            cluster.kill(1).unwrap();
        });
    }
}

/// Asks to split each Region with over a sixteenth of the slots. Returns the number of Regions.
fn halve_regions(cluster: &Scenario) -> usize {
    let regions = cluster.descriptors().unwrap_or_default();
    for region in regions.iter().filter(|it| it.slots.end - it.slots.start > 1024) {
        let middle = region.slots.start.midpoint(region.slots.end);
        let _refused_while_busy = cluster.meta().split(region.id, Some(middle));
    }
    regions.len()
}

/// Kills the leader and returns its number. The application knows only `proxy`, so that store first
/// gives up the leadership if an election on a busy machine has moved it there.
fn kill_leader(cluster: &mut Scenario, proxy: usize) -> usize {
    loop {
        let leader = cluster.busiest().unwrap();
        if leader != proxy {
            cluster.kill(leader).unwrap();
            return leader;
        }
        let id = cluster.id(proxy).unwrap();
        cluster.meta().wish(id, Wish::EvictLeaders).unwrap();
        cluster.wait_until_deposed(proxy).unwrap();
        cluster.meta().wish(id, Wish::Serve).unwrap();
    }
}

#[test]
fn a_proxy_can_report_an_unknown_outcome_by_disconnecting() {
    let cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no", "--disconnect-on-unknown"]);
    let proxy = cluster.others(cluster.busiest().unwrap())[0];
    let mut client = cluster.server(proxy).unwrap().connect().unwrap();
    wait_until("the proxy serves", || cluster.reply(proxy, "SET k v") == "OK");
    cluster.others(proxy).into_iter().for_each(|store| cluster.pause(store).unwrap());
    assert_eq!(client.words("INCR n").unwrap_err().kind(), std::io::ErrorKind::UnexpectedEof);
}
