//! The stores of an export's source, as its cut-over reads and fences them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use neokv_backup::error::BackupError;
use neokv_backup::target::{self, Target};
use neokv_encoding::tools::{Command, CutOverReply, ReadKeys, SetFence, ToolRequest};
use neokv_inspect::online::{AskProcess, Session};
use neokv_meta::api::DescribeReply;
use neokv_meta::client::Backoff;

use crate::error::CliError;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The error is the cause in words.
type Result<T> = std::result::Result<T, String>;

/// Sessions with a standalone server, or with the stores of a cluster that have replicas.
pub(super) struct SourceStores<'a> {
    target: &'a dyn Target,
    /// `None` for a standalone server, and before the first request.
    known: Option<DescribeReply>,
    leaders: BTreeSet<u64>,
    sessions: BTreeMap<u64, Session>,
}

fn cause(error: BackupError) -> String {
    CliError::from(error).why()
}

impl<'a> SourceStores<'a> {
    pub(super) fn new(target: &'a dyn Target) -> SourceStores<'a> {
        SourceStores { target, known: None, leaders: BTreeSet::new(), sessions: BTreeMap::new() }
    }

    /// Runs read commands in a stored namespace, and returns their encoded replies.
    pub(super) fn read(&mut self, namespace: u32, commands: &[Vec<Bytes>]) -> Result<Vec<Bytes>> {
        let mut replies = vec![Bytes::new(); commands.len()];
        while replies.iter().any(Bytes::is_empty) {
            self.retry(|it| it.read_some(namespace, commands, &mut replies))?;
        }
        Ok(replies)
    }

    /// Offers the commands without a reply to each leader in turn. Fails if none runs any.
    fn read_some(
        &mut self,
        namespace: u32,
        commands: &[Vec<Bytes>],
        replies: &mut [Bytes],
    ) -> Result<()> {
        if self.leaders.is_empty() {
            self.find()?;
        }
        let mut outcome = Err("a Region has no leader".to_owned());
        for store in self.leaders.clone() {
            let open = commands.iter().zip(&mut *replies).filter(|(_, reply)| reply.is_empty());
            let (commands, open): (Vec<Command>, Vec<&mut Bytes>) =
                open.map(|(args, reply)| (Command { args: args.clone() }, reply)).unzip();
            if open.is_empty() {
                return Ok(());
            }
            let found = self.ask(store, ToolRequest::ReadKeys(ReadKeys { namespace, commands }))?;
            for (reply, found) in open.into_iter().zip(found).filter(|it| !it.1.is_empty()) {
                (*reply, outcome) = (found, Ok(()));
            }
        }
        outcome
    }

    /// The text that one of the leaders was started with for an option; empty if it has none.
    pub(super) fn option(&mut self, name: &str) -> Result<String> {
        let mut printed = String::new();
        self.retry(|it| {
            it.find()?;
            let store = it.leaders.first().copied().ok_or("no Region has a leader")?;
            let asked = AskProcess { log_level: String::new(), with_details: true };
            let report = it.session(store)?.process(asked);
            printed =
                report.map_err(|error| format!("store {store}: {}", error.why()))?.configuration;
            Ok(())
        })?;
        let sections: toml::Table = toml::from_str(&printed).map_err(|why| why.to_string())?;
        let value = sections.values().find_map(|section| section.get(name)?.as_str());
        Ok(value.unwrap_or_default().to_owned())
    }

    /// Fails unless every store could confirm a fence.
    pub(super) fn check_fence(&mut self) -> Result<()> {
        // A store ends a session that has been silent for a minute.
        self.sessions.clear();
        for store in self.find()? {
            self.ask(store, ToolRequest::CheckFence(()))?;
        }
        Ok(())
    }

    /// Sets or lifts the fence of a namespace, through any store.
    pub(super) fn set_fence(&mut self, namespace: u32, is_on: bool) -> Result<()> {
        self.retry(|it| {
            it.find()?;
            let store = it.leaders.first().copied().ok_or("no Region has a leader")?;
            it.ask(store, ToolRequest::SetFence(SetFence { namespace, is_on })).map(drop)
        })
    }

    /// Returns once no write of a fenced namespace can succeed any more.
    ///
    /// Followers must confirm too, because any of them may become a leader. A store that gets its
    /// first replica later has heard from the meta servers, and so of the fence.
    pub(super) fn confirm_fence(&mut self, namespace: u32) -> Result<()> {
        self.retry(|it| {
            let mut stores = it.find()?.into_iter();
            stores
                .try_for_each(|store| it.ask(store, ToolRequest::ConfirmFence(namespace)).map(drop))
        })
    }

    /// Repeats a step on new sessions, for long enough that a request times out and a leader is
    /// elected.
    fn retry(&mut self, mut step: impl FnMut(&mut Self) -> Result<()>) -> Result<()> {
        let patience = self.target.timeout().saturating_mul(3);
        let attempt = || step(self).inspect_err(|_| *self = SourceStores::new(self.target));
        Backoff::constant(RETRY_INTERVAL).within(patience).retry_blocking(attempt, |_| true)
    }

    /// Updates the leaders, and returns all stores. A standalone server counts as store 1.
    fn find(&mut self) -> Result<BTreeSet<u64>> {
        if !self.target.asks_cluster().map_err(cause)? {
            self.leaders = [1].into();
            return Ok(self.leaders.clone());
        }
        let known = self.known.insert(self.target.describe().map_err(cause)?);
        self.leaders = target::regions(known).filter_map(|(_, leader)| leader).collect();
        Ok(target::regions(known).flat_map(|(region, _)| region.peers).map(|it| it.store).collect())
    }

    fn session(&mut self, store: u64) -> Result<&Session> {
        let vacant = match self.sessions.entry(store) {
            Entry::Occupied(open) => return Ok(open.into_mut()),
            Entry::Vacant(vacant) => vacant,
        };
        let session = match &self.known {
            Some(known) => self.target.session_with(known, store).map(Some),
            None => self.target.session(),
        };
        let session = session.map_err(|error| format!("store {store}: {}", cause(error)))?;
        Ok(vacant.insert(session.ok_or("the server is not running")?))
    }

    fn ask(&mut self, store: u64, request: ToolRequest) -> Result<Vec<Bytes>> {
        let why = match self.session(store)?.call(request) {
            Ok(CutOverReply { failure: None, replies }) => return Ok(replies),
            Ok(CutOverReply { failure: Some(why), .. }) => why,
            Err(error) => error.why(),
        };
        Err(format!("store {store}: {why}"))
    }
}
