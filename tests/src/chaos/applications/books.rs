//! What the clients of an application were told, and whether the cluster's data agrees with it.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fmt, io};

use neokv_resp::client::Value;

use super::reply;
use crate::cluster::client::Outcome;

/// How far an application has come.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// What its jobs are called.
    pub name: &'static str,
    /// Jobs that it has completed.
    pub completed: usize,
    /// Writes and hand-overs whose outcome is unknown.
    pub unknown: usize,
}

impl fmt::Display for Progress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {} ({} unknown)", self.completed, self.name, self.unknown)
    }
}

/// Books that several clients keep.
#[derive(Default)]
pub(super) struct Shared(Mutex<Books>);

impl Shared {
    pub(super) fn open(&self) -> MutexGuard<'_, Books> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The jobs of one application.
#[derive(Default)]
pub(super) struct Books {
    /// Whether the cluster takes keys of several Regions together.
    pub(super) spans: bool,
    jobs: u64,
    acknowledged: BTreeSet<String>,
    unknown: BTreeSet<String>,
    /// Jobs that a consumer was given.
    pub(super) delivered: BTreeSet<String>,
    /// Jobs whose XACK was answered.
    pub(super) retired: BTreeSet<String>,
    /// Requests of consumers whose outcome is unknown.
    pub(super) unknown_deliveries: usize,
    /// Jobs that went all the way.
    pub(super) completed: usize,
}

impl Books {
    /// A name that no job has had.
    pub(super) fn new_job(&mut self) -> String {
        self.jobs += 1;
        format!("job-{}", self.jobs)
    }

    /// Notes what became of a job's write, and returns the reply if it was acknowledged.
    pub(super) fn enter(&mut self, job: String, outcome: Outcome) -> io::Result<Option<Value>> {
        if matches!(outcome, Outcome::Unknown(_)) {
            self.unknown.insert(job);
            return Ok(None);
        }
        let reply = reply(outcome)?;
        if reply.is_some() {
            self.acknowledged.insert(job);
        }
        Ok(reply)
    }

    /// Notes that a job was handed out as a new one.
    pub(super) fn deliver(&mut self, job: &str) -> io::Result<()> {
        match self.delivered.insert(job.to_owned()) {
            true => Ok(()),
            false => Err(io::Error::other(format!("{job} was handed out twice"))),
        }
    }

    /// Checks the jobs that the cluster holds: every acknowledged one, none twice, and none that
    /// was refused.
    pub(super) fn check(&self, found: &[String]) -> io::Result<()> {
        let mut seen = BTreeSet::new();
        for job in found {
            if !seen.insert(job) {
                return Err(io::Error::other(format!("{job} was done twice")));
            }
            if !self.acknowledged.contains(job) && !self.unknown.contains(job) {
                return Err(io::Error::other(format!("{job} was refused, but done")));
            }
        }
        match self.acknowledged.iter().chain(&self.delivered).find(|job| !seen.contains(job)) {
            Some(job) => Err(io::Error::other(format!("{job} is lost"))),
            None => Ok(()),
        }
    }

    pub(super) fn progress(&self, name: &'static str) -> Progress {
        let unknown = self.unknown.len() + self.unknown_deliveries;
        Progress { name, completed: self.completed, unknown }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_planted_loss_and_a_planted_duplicate_are_found() {
        let mut books = Books::default();
        books.enter("done".into(), Outcome::Answered(Value::Integer(1))).unwrap();
        books.enter("perhaps".into(), Outcome::Unknown("no reply".into())).unwrap();
        books.enter("refused".into(), Outcome::NotDone("TRYAGAIN".into())).unwrap();
        let check = |jobs: &str| {
            let jobs: Vec<_> = jobs.split(' ').map(str::to_owned).collect();
            books.check(&jobs).err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(check("done"), "");
        assert_eq!(check("perhaps done"), "");
        assert_eq!(check("perhaps"), "done is lost");
        assert_eq!(check("done perhaps done"), "done was done twice");
        assert_eq!(check("done perhaps perhaps"), "perhaps was done twice");
        assert_eq!(check("done refused"), "refused was refused, but done");
    }

    #[test]
    fn a_job_is_handed_out_once_and_exists_from_then_on() {
        let mut books = Books::default();
        books.deliver("job").unwrap();
        assert!(books.deliver("job").is_err());
        assert!(books.check(&[]).is_err());
    }
}
