//! What an operator does to a cluster with `neoctl`.

use std::cell::RefCell;
use std::io;
use std::process::{Command, Stdio};

use serde_json::Value as Json;

use super::Cluster;
use crate::process::built_binary;

/// What `neoctl doctor` says.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// Whether it found nothing worse than a note.
    pub is_well: bool,
    /// What it found.
    pub found: Vec<String>,
}

impl Findings {
    /// Whether a finding has these words.
    pub fn mention(&self, words: &str) -> bool {
        self.found.iter().any(|what| what.contains(words))
    }
}

impl Cluster {
    /// Runs `neoctl` with these words and the right to write, and returns its JSON.
    ///
    /// # Errors
    ///
    /// It exits with a failure.
    pub fn neoctl(&self, words: &str) -> io::Result<Json> {
        succeed(neoctl(&self.meta_addresses(), words)?.args(["--write", "--yes"]))
    }

    /// Creates or renames a namespace.
    pub fn put_namespace(&self, id: u32, name: &str, token: &str) -> io::Result<()> {
        self.put_limited_namespace(id, name, token, &[])
    }

    /// Like [`Cluster::put_namespace`], with further options, such as those of a quota.
    pub fn put_limited_namespace(
        &self,
        id: u32,
        name: &str,
        token: &str,
        quota: &[&str],
    ) -> io::Result<()> {
        let words = format!("namespace put {id} --name {name} --write --yes");
        let mut command = neoctl(&self.meta_addresses(), &words)?;
        succeed(command.args(quota).env("NEOKV_TOKEN", token)).map(drop)
    }

    /// The active format level.
    pub fn format_level(&self) -> io::Result<u64> {
        let answer = succeed(&mut neoctl(&self.meta_addresses(), "meta level")?)?;
        let level = field(&answer, "level").and_then(Json::as_u64);
        level.ok_or_else(|| io::Error::other(format!("no level in {answer}")))
    }

    /// What `neoctl doctor` finds when it is given these meta servers.
    pub fn doctor_at(&self, meta: &str) -> io::Result<Findings> {
        let output = neoctl(meta, "doctor")?.output()?;
        let answer: Json = serde_json::from_slice(&output.stdout)?;
        let findings = field(&answer, "findings").and_then(Json::as_array);
        let findings = findings.ok_or_else(|| io::Error::other(format!("doctor said {answer}")))?;
        let found = findings.iter().filter_map(|it| Some(it.get("what")?.as_str()?.to_owned()));
        Ok(Findings { is_well: output.status.success(), found: found.collect() })
    }

    /// Waits until `neoctl doctor` has a finding with these words.
    pub fn wait_for_finding(&self, words: &str) -> io::Result<()> {
        self.wait_for_doctor(&format!("doctor says `{words}`"), |found| found.mention(words))
    }

    /// Waits until `neoctl doctor` finds nothing wrong.
    pub fn wait_until_well(&self) -> io::Result<()> {
        self.wait_for_doctor("doctor finds nothing wrong", |found| found.is_well)
    }

    fn wait_for_doctor(&self, what: &str, is_so: impl Fn(&Findings) -> bool) -> io::Result<()> {
        let last = RefCell::new(Findings::default());
        let waited = self.wait_until(what, || {
            last.replace(self.doctor_at(&self.meta_addresses())?);
            Ok(is_so(&last.borrow()))
        });
        waited
            .map_err(|error| io::Error::other(format!("{error}; it says {:?}", last.take().found)))
    }
}

fn neoctl(meta: &str, words: &str) -> io::Result<Command> {
    let mut command = Command::new(built_binary("neoctl")?);
    command.args(["--meta", meta, "-o", "json"]).args(words.split(' ')).stdin(Stdio::null());
    Ok(command)
}

fn succeed(command: &mut Command) -> io::Result<Json> {
    let output = command.output()?;
    if !output.status.success() {
        let [said, complaint] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        return Err(io::Error::other(format!("{command:?}: {said}{complaint}")));
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// A field of an answer, which is at the top or in the one object beside the source.
fn field<'a>(answer: &'a Json, name: &str) -> Option<&'a Json> {
    answer.get(name).or_else(|| answer.as_object()?.values().find_map(|inner| inner.get(name)))
}
