//! The one directory in which all labs are compiled.
//!
//! Cargo tells our crates apart by file times, so work trees cannot share a target directory.
//! Each is copied to the same place instead, and only what differs from the last is compiled.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::error::{Context, Result};
use crate::sources::Sources;

/// The build directory, locked and filled with one set of sources.
pub struct Build {
    root: PathBuf,
    _lock: File,
}

/// The path of a program, or the compiler's errors.
pub type Compiled = std::result::Result<PathBuf, String>;

impl Build {
    /// Waits until no other process uses the directory, and puts `sources` there.
    pub fn of(sources: &Sources) -> Result<Build> {
        let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
        let root = Path::new(&target).join("labs");
        fs::create_dir_all(&root).failed_to("create", root.display())?;
        let root = root.canonicalize().failed_to("open", root.display())?;
        let lock = File::create(root.join("lock")).failed_to("write to", root.display())?;
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            eprintln!("waiting for another lab to be graded");
        }
        lock.lock().failed_to("lock", root.display())?;
        sources.mirror(&root.join("source"))?;
        Ok(Build { root, _lock: lock })
    }

    /// The copy of a crate's directory.
    pub fn source(&self, directory: &str) -> PathBuf {
        self.root.join("source").join(directory)
    }

    /// The file that holds the output of the last test.
    pub fn log(&self) -> PathBuf {
        self.root.join("last-test.log")
    }

    /// Compiles a crate's unit tests (`lib`), or the test program of that name.
    pub fn tests(&self, directory: &str, program: &str) -> Result<Compiled> {
        match program {
            "lib" => self.compile(directory, &["test", "--no-run", "--lib"], "lib"),
            _ => self.compile(directory, &["test", "--no-run", "--test", program], "test"),
        }
    }

    /// Compiles the simulator.
    pub fn simulator(&self) -> Result<Compiled> {
        self.compile("dev/simulation", &["build", "--bin", "simulate"], "bin")
    }

    /// Runs Cargo in the checkout, so that its `.cargo` applies and its compiled dependencies fit.
    fn compile(&self, directory: &str, arguments: &[&str], kind: &str) -> Result<Compiled> {
        let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        cargo.args(arguments).args(["--quiet", "--message-format=json", "--manifest-path"]);
        cargo.arg(self.source(directory).join("Cargo.toml"));
        cargo.env("CARGO_TARGET_DIR", self.root.join("target"));
        let output = cargo.output().failed_to("run", "cargo")?;
        // Warnings are left out: an empty function causes dozens, and a seeded bug's point to it.
        let (mut program, mut errors) = (None, String::new());
        for line in output.stdout.split(|byte| *byte == b'\n') {
            let Ok(message) = serde_json::from_slice::<Value>(line) else { continue };
            let field = |path| message.pointer(path).and_then(Value::as_str);
            if field("/message/level") == Some("error") {
                errors += field("/message/rendered").unwrap_or_default();
            } else if field("/target/kind/0") == Some(kind) {
                program = field("/executable").map(PathBuf::from).or(program);
            }
        }
        match program {
            Some(program) if output.status.success() => Ok(Ok(program)),
            _ if !errors.is_empty() => Ok(Err(errors)),
            _ => Err(format!("cargo failed: {}", String::from_utf8_lossy(&output.stderr).trim())),
        }
    }
}
