//! Golden scripts: what every command prints, in both forms, with its exit code. See
//! `tests/scripts`.
//!
//! | command | does |
//! | --- | --- |
//! | `store NAME` | makes a store (small, damaged, half, several, empty, none) for the commands that follow; `open=yes` keeps it open |
//! | `cluster HOSTS…` | starts a live cluster of simulated stores instead, with ids 1, 2, … |
//! | `silence`, `report` | its stores say nothing, so that no change goes on; or they report again |
//! | `await operators=N` | waits until so many changes of Regions are under way |
//! | `> neoctl ARGS…` | runs the program at a width of 80, words quoted as in a shell; the word after `<<<` is its input |
//!
//! Output is stdout, then stderr with `2>` before each line, then the exit code if it is not 0.
//! `$DIR` stands for the directory of the store, `$PID` for this process, `$META` for the address
//! of the meta server, `$CLUSTER` for the id of its cluster.

use std::collections::HashMap;
use std::error::Error;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;

use goldenscript::{Command, Context, Runner};
use neoctl::{Environment, run};
use neokv_engine::{Engine, Options};
use tempfile::TempDir;
use test_each_file::test_each_path;

use crate::live::Live;
use crate::stores::{self, NOW_MS};

test_each_path! { in "cli/tests/scripts" => script }

fn script(path: &Path) {
    goldenscript::run(&mut Program::default(), path).unwrap();
}

#[derive(Default)]
struct Program {
    dir: Option<TempDir>,
    open: Option<Engine>,
    live: Option<Live>,
}

impl Runner for Program {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        if command.name.starts_with("neoctl") {
            return self.neoctl(&command.name);
        }
        let mut args = command.consume_args();
        let live = self.live.as_ref().ok_or("start a cluster first");
        match command.name.as_str() {
            "cluster" => {
                let mut hosts = Vec::new();
                while let Some(host) = args.next_pos() {
                    hosts.push(host.to_string());
                }
                self.live = Some(Live::begin(&hosts));
                Ok(String::new())
            }
            "silence" | "report" => {
                live?.set_silent(command.name == "silence");
                Ok(String::new())
            }
            // Its page may or may not show the first operator yet, so it is left out.
            "drain" => {
                let id = args.next_pos().ok_or("which store?")?.to_string();
                let page = self.neoctl(&format!("neoctl -w store drain {id}"))?;
                Ok(if page.contains("draining") { String::new() } else { page })
            }
            "await" => {
                let count = args.take_key("operators").ok_or("operators=N")?.to_string();
                let count: usize = count.parse()?;
                live?.wait_for("the operators", |known| known.operators.len() == count);
                Ok(String::new())
            }
            "store" => {
                let keep = args.take_key("open").is_some();
                let kind = args.next_pos().ok_or("which store?")?.to_string();
                args.reject_next()?;
                self.make(&kind, keep)
            }
            name => Err(format!("no command {name}").into()),
        }
    }
}

impl Program {
    fn make(&mut self, kind: &str, keep: bool) -> Result<String, Box<dyn Error>> {
        self.open = None;
        let dir = tempfile::tempdir()?;
        let engine = match kind {
            "small" => Some(stores::small(dir.path())),
            "damaged" => Some(stores::damaged(dir.path())),
            "half" => Some(stores::half_written(dir.path())),
            "several" => Some(stores::several(dir.path())),
            "empty" => Some(Engine::open(dir.path(), &Options::default())?),
            "none" => None,
            other => return Err(format!("no store {other}").into()),
        };
        match engine {
            Some(engine) if !keep => drop(engine),
            engine => self.open = engine,
        }
        self.dir = Some(dir);
        Ok(String::new())
    }

    fn neoctl(&self, line: &str) -> Result<String, Box<dyn Error>> {
        let mut words = neokv_resp::inline::split_args(line.as_bytes())?;
        let stdin = match words.iter().position(|word| word == b"<<<") {
            Some(at) => words.split_off(at).pop().unwrap_or_default(),
            None => Vec::new(),
        };
        let mut arguments: Vec<OsString> = words.into_iter().map(OsString::from_vec).collect();
        if !line.contains("--width") {
            arguments.insert(1, "--width=80".into());
        }
        if let Some(live) = &self.live {
            arguments.insert(1, format!("--meta={}", live.address).into());
        }
        let dir = self.dir.as_ref().map(|dir| dir.path().display().to_string());
        if let Some(dir) = &dir {
            arguments.insert(1, format!("--dir={dir}").into());
        }
        let (exit, stdout, stderr) = neoctl_with(arguments, &stdin, &HashMap::new(), None);
        let mut out = stdout;
        for line in stderr.lines() {
            let _ = writeln!(out, "{}", format!("2> {line}").trim_end());
        }
        if exit != 0 {
            let _ = writeln!(out, "exit {exit}");
        }
        let mut out = out.replace(&format!("pid {}", std::process::id()), "pid $PID");
        if let Some(live) = &self.live {
            out = out.replace(&live.address, "$META");
            // People read it in hex, scripts in decimal.
            out = out.replace(&format!("{:x}", live.id), "$CLUSTER");
            out = out.replace(&live.id.to_string(), "$CLUSTER");
        }
        Ok(match dir {
            Some(dir) => out.replace(&dir, "$DIR"),
            None => out,
        })
    }
}

/// Runs the program inside this process.
pub fn neoctl_with(
    arguments: Vec<OsString>,
    mut stdin: &[u8],
    env: &HashMap<&str, &str>,
    columns: Option<usize>,
) -> (u8, String, String) {
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let exit = run(
        arguments,
        &mut Environment {
            stdin: &mut stdin,
            stdout: &mut stdout,
            stderr: &mut stderr,
            columns,
            lines: None,
            stderr_is_terminal: columns.is_some(),
            stdin_is_terminal: false,
            now_ms: NOW_MS,
            variable: &|name| env.get(name).map(OsString::from),
        },
    );
    (exit.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}
