//! `doctor`: what is wrong, in sentences, each with the next step.
//!
//! It always answers: a source that cannot be opened or reached is a finding like any other.

use std::io;
use std::path::Path;

use neokv_encoding::lineage;
use neokv_encoding::meta::proto::LineageFile;
use neokv_inspect::Source;
use neokv_inspect::doctor::{self, Finding, Severity};
use neokv_inspect::online::Session;
use neokv_redis::access::databases;
use neokv_redis::catalog;
use neokv_redis::cluster::kept::KeptFile;
use serde::Serialize;

use super::import_mode;
use crate::error::CliError;
use crate::output::Answer;
use crate::output::columns::Columns;
use crate::output::table::Page;
use crate::server_catalog;

/// What was found, the worst first.
#[derive(Debug, Serialize)]
pub struct Findings {
    /// Whether there is nothing worse than a note.
    is_well: bool,
    findings: Vec<FindingView>,
    /// What `is_well` says nothing about, each with the command that checks it.
    unchecked: &'static [&'static str],
}

#[derive(Debug, Serialize)]
struct FindingView {
    severity: &'static str,
    what: String,
    next: String,
}

/// Examines the directory of a store.
#[must_use]
pub fn of(source: &Source) -> Findings {
    let findings = doctor::examine(source).into_iter().chain(stale(source)).chain(health(source));
    let catalog = server_catalog::read(source, source.place.as_ref());
    // A stopped server has no changes to archive.
    let running = catalog.as_ref().ok().filter(|_| source.session.is_some());
    let lag = running.and_then(|it| super::archive_lag::of(it, source.read_at_ms));
    let findings = findings.chain(lag).chain(import_mode::of_catalog(catalog));
    let findings = findings.chain(super::changes::findings::of_server(source));
    let locks = source.session.iter().flat_map(|it| super::locks::examine("the server", it));
    let findings = findings.chain(locks).chain(unreadable_files(source)).collect();
    Findings::new(findings, &["Keys were not checked; run neoctl verify to check them."])
}

/// The verdict of `status`, if the server runs.
fn health(source: &Source) -> Vec<Finding> {
    let Some(session) = &source.session else { return Vec::new() };
    match super::live::health::of_server_without_disk(session) {
        Ok(verdict) => verdict.for_doctor(),
        Err(error) => vec![failure(&error)],
    }
}

/// A directory that the cluster has refused. Its server does not run, so its files are the source.
fn stale(source: &Source) -> Option<Finding> {
    let dir = source.session.is_none().then(|| Path::new(&source.place))?;
    let why = KeptFile::new(dir, lineage::FILE_NAME).load::<LineageFile>()?.own?.stale;
    let next = "restart the store with its latest data directory, or with an empty directory to \
                join as a new store";
    (!why.is_empty()).then(|| Severity::Error.finding(why, next))
}

/// The files beside RocksDB's that keep a standalone server from starting if they are corrupt.
fn unreadable_files(source: &Source) -> Vec<Finding> {
    let Some(dir) = source.session.is_none().then(|| Path::new(&source.place)) else {
        return Vec::new();
    };
    let files = [
        (catalog::read(dir).err(), "remove the file; then set users, functions and settings again"),
        (databases::swapped_order(dir).err(), "restore the file or a backup (docs/backup.md)"),
    ];
    let finding = |(error, next): (Option<io::Error>, &str)| {
        Some(Severity::Error.finding(format!("failed to read the file {}", error?), next))
    };
    files.into_iter().filter_map(finding).collect()
}

/// Tells why there is nothing to examine. A server's records may be unreadable because its disk
/// hangs.
pub(super) fn of_unreadable(error: &CliError, session: Option<Session>) -> Findings {
    let cause = session.and_then(|session| doctor::disk_reads("the server", &session));
    let findings = cause.into_iter().chain([failure(error)]).collect();
    Findings::new(findings, &["No further checks could be run."])
}

/// An error as a finding.
pub(super) fn failure(error: &CliError) -> Finding {
    let code = error.code();
    Severity::Error.finding(format!("{error}: {} ({})", error.why(), code.name), code.text)
}

impl Findings {
    pub(super) fn new(mut findings: Vec<Finding>, unchecked: &'static [&'static str]) -> Findings {
        findings.sort_by_key(|finding| finding.severity);
        let is_well = findings.iter().all(|finding| finding.severity == Severity::Note);
        let view = |Finding { severity, what, next }| FindingView {
            severity: severity.name(),
            what,
            next,
        };
        Findings { is_well, findings: findings.into_iter().map(view).collect(), unchecked }
    }
}

impl Answer for Findings {
    const SCHEMA: &'static str = "doctor";
    const ROWS: Option<&'static str> = Some("findings");

    fn page(&self, page: &mut Page) {
        if !self.findings.is_empty() {
            let lines =
                self.findings.iter().flat_map(|it| [(it.severity, &it.what), ("next", &it.next)]);
            Columns::of(lines)
                .column(">severity", |(head, _)| head)
                .column("finding", |(_, text)| text)
                .write(page);
            page.blank();
        }
        if self.is_well {
            page.text("No problems found.");
        }
        self.unchecked.iter().for_each(|line| page.dim(line));
    }

    fn is_negative(&self) -> bool {
        !self.is_well
    }
}
