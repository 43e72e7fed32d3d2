//! The quick start's cluster tour and the recipe for high availability, command by command, as
//! somebody new would type them; and the README's figures.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use neokv_tests::process::{Server, built_binary, free_port, reserve_port};

use crate::permissions::{exposed, unmasked};
use crate::scenario::Scenario;
use crate::support::{check, until};

/// Where the tour's cluster has its first port.
const PORT: u16 = 7001;

/// A command, and what it prints. Nothing means: whatever it prints, it succeeds.
type Step = (String, String);

/// The text of a page from this heading to the next.
fn section(page: &str, title: &str) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page);
    let page = std::fs::read_to_string(page).unwrap();
    let (_, section) = page.split_once(&format!("## {title}\n")).unwrap();
    section.split("\n##").next().unwrap().to_owned()
}

/// The commands of a section.
fn steps(section: &str) -> Vec<Step> {
    let section = section.replace(" |\n ", " |");
    let blocks = section.split("```console\n").skip(1);
    let blocks = blocks.map(|block| block.split("```").next().unwrap());
    let mut steps: Vec<Step> = Vec::new();
    for line in blocks.flat_map(str::lines) {
        match line.strip_prefix("$ ") {
            Some(command) => steps.push((command.to_owned(), String::new())),
            None => steps.last_mut().unwrap().1 += &format!("{line}\n"),
        }
    }
    steps
}

/// Whether `expected` is what was printed. With a `…` it is an excerpt, whose lines with numbers
/// and whose column widths differ from run to run.
fn shows(expected: &str, printed: &str) -> bool {
    if !expected.contains('…') {
        return expected.is_empty() || expected == printed;
    }
    let varies = |c: char| c == '…' || c.is_ascii_digit();
    let mut stable = expected.lines().filter(|line| !line.contains(varies));
    stable.all(|line| printed.lines().any(|it| it.split_whitespace().eq(line.split_whitespace())))
}

/// A command for the cluster at this first port. In one pass: 27201 contains a port of the tour.
fn move_ports(command: &str, first: u16) -> String {
    let words = command.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    let moved = |word: &str| match word.parse().map(|port: u16| port.wrapping_sub(PORT)) {
        Ok(place @ (0..=2 | 200..=202)) => (first + place).to_string(),
        _ => word.to_owned(),
    };
    words.map(|word| moved(str::from_utf8(word).unwrap())).collect()
}

/// The cluster of `make cluster`. Its `neoctl` stops the processes, so it must be asked to.
struct Running(Server);

impl Drop for Running {
    fn drop(&mut self) {
        // One that has ended has nothing left to stop.
        let _ended = self.0.terminate();
    }
}

/// A cluster at ports that are free.
fn start() -> (Running, u16) {
    let command = [unmasked("neoctl"), vec!["playground".into()]].concat();
    loop {
        let port = free_port().unwrap();
        let offsets = [0, 100, 200, 300].into_iter().flat_map(|first| first..first + 3);
        if !offsets.skip(1).all(|offset| reserve_port(port + offset).unwrap()) {
            continue;
        }
        let arguments = ["--port", &port.to_string()];
        match Server::member(command.clone(), &[], &arguments, None) {
            Ok(server) => return (Running(server), port),
            // Somebody else has taken one of its ports.
            Err(error) if error.to_string().contains("is in use") => {}
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
fn a_cluster_does_what_the_quick_start_says() {
    let steps = steps(&section("docs/quickstart.md", "A cluster"));
    assert!(steps.len() > 5, "{steps:?}");
    let (mut cluster, port) = start();
    let programs = built_binary("neoctl").unwrap();
    // What a person sees, who has a terminal.
    let mut before = "redis-cli() { command redis-cli --no-raw \"$@\"; }\n".to_owned();
    for (command, expected) in steps {
        let command = move_ports(&command, port)
            .replace("$PWD/target/release", programs.parent().unwrap().to_str().unwrap())
            .replace("neokv-cluster", cluster.0.data().to_str().unwrap());
        if command.starts_with("export ") || command.starts_with("PATH=") {
            before += &format!("{command}\n");
            continue;
        }
        // Once, as if the whole section were pasted.
        let output = Command::new("bash").arg("-c").arg(format!("{before}{command}")).output();
        let output = output.unwrap();
        let is_expected = shows(&expected, &String::from_utf8_lossy(&output.stdout));
        assert!(output.status.success() && is_expected, "{command}: {output:?}");
    }
    let redis_cli = |line: &str| {
        let mut command = Command::new("redis-cli");
        let output = command.args(["-c", "-p", &port.to_string()]).args(line.split(' ')).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    // 20 MB in Regions of at most 4 MiB.
    until("the Region has split", || {
        let list = format!("{before}neoctl region list -o raw");
        let list = Command::new("bash").args(["-c", &list]).output().unwrap();
        String::from_utf8(list.stdout).unwrap().lines().count() >= 4
    });
    // It stops in order, and goes on with the same data.
    assert!(cluster.0.terminate().unwrap().success(), "{}", cluster.0.log());
    assert_eq!(cluster.0.data().metadata().unwrap().mode() & 0o777, 0o700);
    for server in ["meta-1", "store-2"] {
        assert_eq!(exposed(&cluster.0.data().join(server).join("data")), [] as [PathBuf; 0]);
    }
    cluster.0.restart().unwrap();
    for (line, reply) in
        [("GET greeting", "still here\n"), ("STRLEN key:200", "100000\n"), ("TTL key:1", "-1\n")]
    {
        until(line, || redis_cli(line) == reply);
    }
}

#[test]
fn the_recipe_for_high_availability_replaces_one_redis_server() {
    let recipe = section("docs/deployment.md", "Replacing one Redis server");
    let between = |start, end| recipe.split_once(start).unwrap().1.split(end).next().unwrap();
    let flags: Vec<&str> = between("start every store with `", "`").split(' ').collect();
    let mut cluster = Scenario::start(1, &flags);
    let mut shell = Command::new("/bin/sh");
    shell.args(["-ec", between("```sh\n", "```")]).env("NEOKV_META", cluster.meta_addresses());
    let output = shell.env("PATH", built_binary("neoctl").unwrap().with_file_name("")).output();
    assert!(output.as_ref().unwrap().status.success(), "{output:?}");

    // Keys of different slots, and a second database, through every store.
    for store in cluster.running() {
        until("the store serves", || cluster.reply(store, "MSET a 1 b 2") == "OK");
        check(&mut cluster.server(store).unwrap().connect().unwrap(), &[("SELECT 1", "OK")]);
    }
    let leader = cluster.busiest().unwrap();
    cluster.kill(leader).unwrap();
    for store in cluster.running() {
        until("a survivor has both keys", || cluster.reply(store, "EXISTS a b") == "2");
    }
}

/// The cells of the first table of a section, row by row.
fn table(section: &str) -> Vec<Vec<&str>> {
    let lines = section.lines().skip_while(|line| !line.starts_with('|'));
    let rows = lines.map_while(|line| line.strip_prefix("| ")?.strip_suffix(" |"));
    rows.map(|row| row.split(" | ").collect()).collect()
}

/// Every result against a peer in the main benchmarks, as its ratio and the README's cells for it.
fn results(peer: &str) -> Vec<(f64, String)> {
    let title = match peer {
        "etcd" => "A cluster against etcd",
        _ => "One server against Redis, Valkey and Kvrocks",
    };
    let section = section("docs/benchmarks.md", title);
    let rows = table(&section);
    let [ours, theirs] =
        ["NeoKV", peer].map(|name| rows[0].iter().position(|it| it.starts_with(name)).unwrap());
    let mut results = Vec::new();
    for row in &rows[2..] {
        // A ratio is in parentheses after the rate, or in the next column.
        let both = row[theirs].trim_end_matches(')').split_once(" (");
        let (rate, ratio) = both.unwrap_or_else(|| (row[theirs], row[theirs + 1]));
        let cells = [row[ours], peer, rate, ratio].join(" | ");
        results.push((ratio.parse::<f64>().unwrap(), cells));
    }
    results
}

#[test]
fn the_readme_quotes_the_benchmarks_with_the_worst_result_against_each_peer() {
    let readme = section("README.md", "Performance");
    for row in &table(&readme)[2..] {
        let quoted = row[1..].join(" | ");
        assert!(results(row[2]).iter().any(|(_, cells)| *cells == quoted), "{quoted}");
    }
    for peer in ["Redis", "Valkey", "Kvrocks", "etcd"] {
        let (_, worst) = results(peer).into_iter().min_by(|a, b| a.0.total_cmp(&b.0)).unwrap();
        assert!(readme.contains(&worst), "{worst}");
    }
}
