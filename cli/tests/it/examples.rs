//! Every example in help, in the README and in the guides is run, and what it prints is compared
//! with its file in `tests/examples`. There `[..]` stands for any text and `...` for any lines.
//! `SNAPSHOTS=overwrite` writes those files.

use std::collections::{BTreeSet, HashMap};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;
use std::process::Command;

use crate::golden::neoctl_with;
use crate::live::Live;
use crate::real::Real;
use crate::stores;

/// How examples name a cluster.
pub const META: &str = "neoctl --meta 10.0.0.1:8010 ";

/// Commands that ask the stores, which then must be real.
const OF_STORES: [&str; 14] = [
    "doctor",
    "log-level",
    "status",
    "store wait",
    "bench",
    "raft",
    "recover",
    "peer",
    "transfer",
    "consistency",
    "check",
    "trace",
    "heat",
    "top",
];

/// The examples of a command and of all below it: the lines of help that begin like one.
fn examples(command: &clap::Command, found: &mut Vec<String>) {
    let help = command.get_before_help().map(ToString::to_string).unwrap_or_default();
    // The help of `tui` is that of neotui.
    assert!(!help.is_empty() || command.get_name() == "tui", "{command} has no example");
    found.extend(help.lines().filter_map(example));
    for below in command.get_subcommands() {
        examples(below, found);
    }
}

/// `  neoctl raft log    the last entries` without the remark.
fn example(line: &str) -> Option<String> {
    let line = line.trim_start().trim_start_matches("$ ");
    let text = line.starts_with("neoctl ").then_some(line)?;
    Some(text.split("  ").next().unwrap_or(text).split(" #").next()?.trim().to_string())
}

/// Runs an example on the live cluster.
pub fn run_live(example: &str, live: &Live) -> (u8, String, String) {
    let line = example.replace(",10.0.0.2:8010", "").replace("10.0.0.1:8010", &live.address);
    let words = neokv_resp::inline::split_args(line.as_bytes()).unwrap();
    let arguments = words.into_iter().map(OsString::from_vec).collect();
    // Whoever asks for a token gets one.
    neoctl_with(arguments, b"secret\n", &HashMap::new(), None)
}

/// Runs an example on the small store.
pub fn run(example: &str, dir: &Path) -> (u8, String, String) {
    // Input redirected by a shell is the key of a record here.
    let (line, stdin) = match example.split_once(" < ") {
        Some((line, _file)) => (line, &b"\x2f\x96\0\0\0\0foo"[..]),
        None => (example, &b""[..]),
    };
    let line = line.replace("/var/lib/neokv", &dir.display().to_string());
    let words = neokv_resp::inline::split_args(line.as_bytes()).unwrap();
    let mut arguments: Vec<OsString> = words.into_iter().map(OsString::from_vec).collect();
    // In place of the default one. Two commands would notice that it is given.
    if !["--dir", "slot of", "playground"].iter().any(|words| line.contains(words)) {
        arguments.insert(1, format!("--dir={}", dir.display()).into());
    }
    if line.starts_with("neoctl tui") {
        // It takes the place of its process.
        let output =
            Command::new(env!("CARGO_BIN_EXE_neoctl")).args(&arguments[1..]).output().unwrap();
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        return (output.status.code().unwrap().try_into().unwrap(), stdout, stderr);
    }
    neoctl_with(arguments, stdin, &HashMap::new(), None)
}

/// How examples name a backup location.
const LOCATION: &str = "/backups/neokv";

/// The examples that can run in any order.
pub fn all() -> BTreeSet<String> {
    let uses_files = |example: &String| {
        [LOCATION, "dump.rdb", "users.acl", "bundle.json", " changes "]
            .iter()
            .any(|it| example.contains(it))
    };
    with_backups().into_iter().filter(|example| !uses_files(example)).collect()
}

/// All examples. The guides for clusters and the README's part on them take NEOKV_META as set.
fn with_backups() -> BTreeSet<String> {
    let (cluster, inside) =
        include_str!("../../../README.md").split_once("## Look inside").unwrap();
    let of = |texts: &[&str]| {
        texts.iter().flat_map(|text| text.lines()).filter_map(example).collect::<Vec<_>>()
    };
    let mut found = of(&[
        include_str!("../../../docs/neoctl.md"),
        include_str!("../../../docs/backup.md"),
        inside,
    ]);
    examples(&neoctl::args::declaration(), &mut found);
    found.extend(
        of(&[
            include_str!("../../../docs/operate.md"),
            include_str!("../../../docs/recovery.md"),
            include_str!("../../../docs/sizing.md"),
            include_str!("../../../docs/security.md"),
            include_str!("../../../docs/tenants.md"),
            cluster,
        ])
        .iter()
        .map(|it| it.replacen("neoctl ", META, 1)),
    );
    assert!(found.len() > 100, "only {} examples were found", found.len());
    found.into_iter().collect()
}

pub fn needs_stores(example: &str) -> bool {
    example.contains("--meta") && OF_STORES.iter().any(|word| example.contains(word))
}

fn file_of(example: &str) -> String {
    let short = example.replace("10.0.0.1:8010", "");
    let words =
        short.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty());
    words.skip(1).collect::<Vec<_>>().join("-") + ".txt"
}

/// Compares what an example has printed, with names in place of what differs from run to run.
fn compare(
    example: &str,
    (exit, stdout, stderr): (impl Into<i32>, String, String),
    names: &[(&str, &str)],
) {
    let stderr: String = stderr.lines().map(|line| format!("2> {line}\n")).collect();
    let printed = format!("$ {example}\nexit {}\n{stderr}{stdout}", exit.into());
    let printed = names.iter().fold(printed, |printed, (text, name)| printed.replace(text, name));
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/examples").join(file_of(example));
    let assert = snapbox::Assert::new()
        .action_env(snapbox::assert::DEFAULT_ACTION_ENV)
        .normalize_paths(false);
    assert.eq(printed, snapbox::Data::read_from(&file, None));
}

#[test]
fn examples_on_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    drop(stores::small(dir.path()));
    for example in all().iter().filter(|example| !example.contains("--meta")) {
        compare(example, run(example, dir.path()), &[(dir.path().to_str().unwrap(), "$DIR")]);
    }
}

#[test]
fn examples_on_the_meta_servers() {
    let mut unchanged = None;
    for example in
        all().iter().filter(|example| example.contains("--meta") && !needs_stores(example))
    {
        let live = unchanged
            .take()
            .unwrap_or_else(|| Live::begin(&["a", "b", "c", "d"].map(str::to_owned)));
        let is_change = example.ends_with(" -w") || example.ends_with(" --write");
        // A change of a namespace waits for the stores.
        live.set_silent(is_change && !example.contains(" namespace "));
        compare(
            example,
            run_live(example, &live),
            &[(&live.address, "$META"), (&format!("{:x}", live.id), "$CLUSTER")],
        );
        unchanged = (!is_change).then_some(live);
    }
}

#[test]
fn examples_on_real_stores() {
    let real = Real::cluster(1);
    real.transfer(2);
    real.transfer(1);
    for example in all().iter().filter(|example| needs_stores(example)) {
        ["raft diff 2", "raft diff 3"].iter().for_each(|line| real.until(line, "agree"));
        compare(
            example,
            real.run(example.strip_prefix(META).unwrap()),
            &[(&real.0.target().cluster.meta[0], "$META")],
        );
    }
}

#[test]
fn examples_of_backups() {
    run_backups(&[], compare);
}

/// Runs the examples of backups, export and import in order, with more options.
pub fn run_backups(
    options: &[&str],
    mut check: impl FnMut(&str, (u8, String, String), &[(&str, &str)]),
) {
    let (alone, cluster, folder) =
        (Real::alone(&[]), Real::cluster(1), tempfile::tempdir().unwrap());
    alone.redis("SET greeting hello");
    let target = alone.0.target().dir;
    let [location, restored, rdb, users] =
        ["backups", "restored", "dump.rdb", "users.acl"].map(|name| folder.path().join(name));
    let bundle = folder.path().join("bundle.json");
    std::fs::write(&users, "user ada on >sesame ~* +@read\n").unwrap();
    let meta = cluster.0.target().cluster.meta.remove(0);
    let names = [
        (location.to_str().unwrap(), LOCATION),
        (restored.to_str().unwrap(), "/var/lib/restored"),
        (target.to_str().unwrap(), "/var/lib/neokv"),
        (rdb.to_str().unwrap(), "dump.rdb"),
        (users.to_str().unwrap(), "users.acl"),
        (bundle.to_str().unwrap(), "bundle.json"),
        (&meta, "10.0.0.1:8010"),
    ];
    let mut examples: Vec<String> = with_backups().difference(&all()).cloned().collect();
    let steps = [
        "neokv backup create",
        " list ",
        " verify ",
        " restore ",
        " create ",
        " follow ",
        " prune ",
        " export ",
        " import ",
        " import-users ",
        " bundle ",
        " changes ",
    ];
    examples.sort_by_key(|example| steps.iter().position(|step| example.contains(step)).unwrap());
    let mut mistake = vec!["CONFIG SET journal-retention 1h", "SET user:1 ada", "FLUSHALL"];
    for example in examples {
        if example.contains(" import ") {
            // The file is an export of this server, and an import replaces no key.
            alone.redis("DEL greeting");
        }
        if example.contains(" changes ") {
            mistake.drain(..).for_each(|line| assert_eq!(alone.redis(line), "OK"));
        }
        let line =
            names.iter().fold(example.clone(), |line, (real, name)| line.replace(name, real));
        let mut words: Vec<OsString> = shlex::Shlex::new(&line).map(OsString::from).collect();
        if !["--dir", "--meta"].iter().any(|source| line.contains(source)) {
            words.push(format!("--dir={}", target.display()).into());
        }
        if !line.contains(" -o ") {
            words.extend(options.iter().map(OsString::from));
        }
        check(&example, neoctl_with(words, b"", &HashMap::new(), None), &names);
    }
}

#[test]
fn each_file_is_of_one_example() {
    let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/examples").read_dir().unwrap();
    let files: BTreeSet<_> =
        files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
    let all = with_backups();
    assert_eq!((files.len(), files), (all.len(), all.iter().map(|it| file_of(it)).collect()));
}

#[test]
fn the_readme_is_right() {
    let dir = tempfile::tempdir().unwrap();
    drop(stores::small(dir.path()));
    let readme = Path::new(env!("CARGO_MANIFEST_DIR")).join("../README.md");
    let readme = std::fs::read_to_string(readme).unwrap();
    // Commands for a cluster are in a section of their own, with a test of their own.
    let section = readme.split("## Look inside\n").nth(1).unwrap();
    let readme = section.split("\n## ").next().unwrap();
    let found: Vec<String> = readme.lines().filter_map(example).collect();
    assert!(found.len() >= 4, "{found:?}");
    // What the README shows below the commands is what the last of them prints.
    let shown = readme.split("```text\n").nth(1).unwrap().split("```").next().unwrap();
    let (_, printed, _) = run(found.last().unwrap(), dir.path());
    assert!(printed.contains(shown), "{printed}");
}
