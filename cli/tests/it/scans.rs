//! Walks over many keys: progress, Ctrl-C, and lists that are printed while they are read.

use std::collections::HashMap;
use std::ffi::OsString;
use std::process::Command;

use neokv_encoding::family::Family;
use neokv_encoding::metadata::encode_string;
use neokv_engine::Durability;
use neokv_inspect::key_list::BATCH;
use tempfile::TempDir;

use crate::golden::neoctl_with;
use crate::stores;

/// The small store with so many more keys that begin with n. One of them has this record.
fn crowded(keys: usize, record: &[u8]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let engine = stores::small(dir.path());
    let mut batch = engine.batch();
    batch.put(Family::Metadata, stores::user("n,\"\t0").metadata(), record);
    for number in 1..keys {
        let key = stores::user(&format!("n{number}")).metadata();
        batch.put(Family::Metadata, key, encode_string(0, b""));
    }
    engine.write(batch, Durability::Synced).unwrap();
    dir
}

#[test]
fn a_pipe_gets_the_same_list_as_a_terminal() {
    let dir = crowded(2 * BATCH, b"damaged");
    for form in ["table", "json", "yaml", "jsonl", "csv", "raw"] {
        for limit in [0, BATCH + 1] {
            let [pipe, terminal] = [None, Some(1000)].map(|columns| {
                let line = format!(
                    "neoctl --dir {} keys list --prefix n --limit {limit} -o {form} --color never",
                    dir.path().display()
                );
                let words = line.split(' ').map(OsString::from).collect();
                let (exit, stdout, stderr) = neoctl_with(words, b"", &HashMap::new(), columns);
                (exit, stdout, stderr.replace("\r\x1b[K", ""))
            });
            assert!(pipe == terminal, "{form}, limit {limit}");
            let (exit, stdout, stderr) = pipe;
            let keys = stdout.lines().filter(|line| line.contains("live")).count();
            match limit {
                0 => assert_eq!((exit, keys), (5, 2 * BATCH - 1), "{form}"),
                _ => assert!((stdout + &stderr).contains("hex:") && keys <= limit, "{form}"),
            }
        }
    }
}

/// A terminal at which somebody presses Ctrl-C as soon as it shows progress.
struct Impatient(Vec<u8>);

impl std::io::Write for Impatient {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if bytes.windows(9).any(|words| words == b"keys read") {
            signal_hook::low_level::raise(signal_hook::consts::SIGINT)?;
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_long_count_shows_progress_and_goes_on_after_ctrl_c() {
    // The signal would end a process in which other commands have run.
    if std::env::var_os("ALONE").is_none() {
        let mut alone = Command::new(std::env::current_exe().unwrap());
        alone.args(["--exact", std::thread::current().name().unwrap()]).env("ALONE", "1");
        let said = String::from_utf8(alone.output().unwrap().stdout).unwrap();
        return assert!(said.contains("1 passed"), "{said}");
    }
    let dir = crowded(100_000, &encode_string(0, b""));
    let count = |more: &str| {
        let line =
            format!("neoctl --dir {} keys count --prefix n -o json{more}", dir.path().display());
        let (mut stdout, mut stderr) = (Vec::new(), Impatient(Vec::new()));
        let mut environment = neoctl::Environment {
            stdin: &mut std::io::empty(),
            stdout: &mut stdout,
            stderr: &mut stderr,
            columns: None,
            lines: None,
            stderr_is_terminal: more.is_empty(),
            stdin_is_terminal: false,
            now_ms: stores::NOW_MS,
            variable: &|_| None,
        };
        let exit = neoctl::run(line.split(' ').map(OsString::from), &mut environment);
        let answer = serde_json::from_slice::<serde_json::Value>(&stdout).unwrap()["answer"].take();
        (exit.code(), answer, String::from_utf8(stderr.0).unwrap())
    };
    let (exit, first, shown) = count("");
    assert!(exit == 130 && shown.contains("65536 keys read, at slot"), "{exit}: {shown}");
    let (exit, rest, shown) = count(&format!(" --from {}", first["cursor"].as_str().unwrap()));
    assert_eq!((exit, &*shown), (0, ""));
    assert_eq!(first["keys"].as_u64().unwrap() + rest["keys"].as_u64().unwrap(), 100_000);
}
