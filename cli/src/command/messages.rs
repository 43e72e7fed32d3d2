//! `raft messages`: what the replicas of a Region have sent each other, as arrows between stores.
//!
//! ```text
//!   store          1     2     3
//!   14:02:11.401   │✗────┤     │   vote for me: my log ends at 40
//!   14:02:11.401   │     ├────▶│   vote for me: my log ends at 40
//!   14:02:11.403   │     │◀────┤   I vote for you
//! ```
//!
//! The sender keeps a message and its answer, so both times are by its clock, and what a store that
//! is gone has sent is not known.

use std::collections::BTreeSet;

use neokv_inspect::online::{Exchange, Outcome, Request};
use serde::Serialize;

use crate::error::CliError;
use crate::output::Answer;
use crate::output::columns::Columns;
use crate::output::json::{Number, Timestamp};
use crate::output::table::{Overflow, Page, Table};
use crate::survey::{Region, Survey};
use crate::target::Target;

/// Columns from the line of one store to that of the next.
const GAP: usize = 6;

/// The messages of one Region.
#[derive(Serialize)]
pub struct Messages {
    region: Number,
    /// The oldest first.
    messages: Vec<Message>,
    /// Stores of the Region that have not told what they sent.
    untold: Vec<Number>,
    #[serde(skip)]
    problems: Vec<String>,
}

/// One message, and the next ones that fared the same.
#[derive(Serialize)]
struct Message {
    time: Timestamp,
    from_store: Number,
    /// Null if the peer was removed since.
    to_store: Option<Number>,
    to_peer: Number,
    term: Number,
    kind: String,
    outcome: String,
    /// Until the outcome of the first one was known.
    microseconds: Number,
    count: Number,
    what: String,
    #[serde(skip)]
    exchange: Exchange,
}

/// Asks each replica of a Region, or of the only one.
pub(crate) fn ask(
    target: &Target,
    survey: &Survey,
    id: Option<u64>,
    last_term: Option<u64>,
) -> Result<Messages, CliError> {
    let only = survey.regions.keys().next().filter(|_| survey.regions.len() == 1);
    let id = id.or(only.copied()).ok_or_else(|| {
        let why = format!("there are {} Regions", survey.regions.len());
        CliError::usage(
            "a Region id is required",
            why,
            "add --region ID; see neoctl region list for ids",
        )
    })?;
    let region = survey.region(id)?;
    let (told, problems) =
        target.ask_stores(region.replicas.keys().copied(), |it| it.messages(id))?;
    let sent = told.into_iter().flat_map(|(store, all)| all.into_iter().map(move |it| (store, it)));
    let sent = sent.filter(|(_, it)| last_term.is_none_or(|last| it.term <= last));
    Ok(Messages { problems, ..Messages::new(region, sent) })
}

impl Messages {
    /// From exchanges, each with the store that has begun it.
    pub fn new(region: &Region, sent: impl Iterator<Item = (u64, Exchange)>) -> Messages {
        let name = |name: &str| name.split_once('_').unwrap_or_default().1.to_lowercase();
        let messages = sent.map(|(store, exchange)| Message {
            time: Timestamp(exchange.sent_us / 1000),
            from_store: Number(store),
            to_store: region.timeline.peers.get(&exchange.to).copied().map(Number),
            to_peer: Number(exchange.to),
            term: Number(exchange.term),
            kind: name(exchange.request().as_str_name()),
            outcome: name(exchange.outcome().as_str_name()),
            microseconds: Number(exchange.answered_us.saturating_sub(exchange.sent_us)),
            count: Number(exchange.count),
            what: request(&exchange),
            exchange,
        });
        let mut messages: Vec<_> = messages.collect();
        messages.sort_by_key(|message| message.exchange.sent_us);
        let stores = region.descriptor.peers.iter().map(|peer| peer.store);
        let untold =
            stores.filter(|store| !region.replicas.contains_key(store)).map(Number).collect();
        Messages { region: Number(region.descriptor.id), messages, untold, problems: Vec::new() }
    }

    /// The arrows of one term, in the order of time.
    fn table(&self, term: u64, stores: &BTreeSet<Option<Number>>) -> Table {
        let name = |store: &Option<Number>| store.map_or("gone".into(), |it| it.to_string());
        let names: String = stores.iter().map(|store| format!("{:GAP$}", name(store))).collect();
        // The row that names the stores has no time, so it sorts first.
        let mut rows = vec![(None, names.trim_end().to_owned(), String::new())];
        for message in self.messages.iter().filter(|it| it.term.0 == term) {
            let [from, to] = [Some(message.from_store), message.to_store]
                .map(|store| stores.range(..store).count());
            let (exchange, mut what) = (&message.exchange, message.what.clone());
            let held_back = why_not_sent(exchange);
            let answer = answer(exchange).filter(|_| held_back.is_none());
            what.extend(held_back.map(|why| format!("; not sent: {why}")));
            if exchange.count > 1 {
                let until = Timestamp(exchange.last_sent_us / 1000).of_day();
                what += &format!(" (×{}, until {until})", exchange.count);
            }
            let sent = arrow(stores.len(), from, to, answer.is_some());
            rows.push((Some(exchange.sent_us), sent, what));
            if let Some(what) = answer {
                rows.push((Some(exchange.answered_us), arrow(stores.len(), to, from, true), what));
            }
        }
        rows.sort_by_key(|(at_us, ..)| *at_us);
        let time = |at_us: u64| Timestamp(at_us / 1000).of_day();
        Columns::of(&rows)
            .column("time (UTC)", |(at_us, ..)| at_us.map(time).unwrap_or_default())
            .column("store", |(_, arrow, _)| arrow)
            .column("message", |(.., what)| what)
            .table(Overflow::Wrap)
    }
}

fn request(exchange: &Exchange) -> String {
    let Exchange { after, last, .. } = *exchange;
    match exchange.request() {
        Request::PreVote => format!("pre-vote request, last index {last}"),
        Request::Vote => format!("vote request, last index {last}"),
        // Further ones of these may have begun elsewhere.
        Request::Append if last <= after || exchange.outcome() != Outcome::Accepted => {
            format!("append after {after}")
        }
        Request::Append if last - after == 1 => format!("append {last}"),
        Request::Append => format!("append {} to {last}", after + 1),
        Request::Heartbeat => "heartbeat".into(),
        Request::Snapshot => "snapshot".into(),
        Request::TransferLeader => "leader transfer".into(),
        Request::Confirm => "confirm leadership".into(),
        _ => "unknown (from a newer release)".into(),
    }
}

/// Why the sender held the message back, if it did.
fn why_not_sent(exchange: &Exchange) -> Option<&'static str> {
    match exchange.outcome() {
        Outcome::NotSentUnreachable => Some("store unreachable"),
        Outcome::NotSentWrongClock => Some("wrong clock"),
        Outcome::NotSentStalledDisk => Some("stalled disk"),
        Outcome::NotSentFenced => Some("directory not checked yet"),
        _ => None,
    }
}

/// What came back, if anything did.
fn answer(exchange: &Exchange) -> Option<String> {
    let words = match (exchange.outcome(), exchange.request()) {
        (Outcome::NoAnswer, _) => return None,
        (Outcome::Conflict, _) => {
            return Some(format!("conflict: no matching entry {}", exchange.after));
        }
        (Outcome::Accepted, Request::PreVote) => "pre-vote granted",
        (Outcome::Accepted, Request::Vote) => "vote granted",
        (Outcome::Accepted, Request::Append) => "appended",
        (Outcome::Accepted, Request::Snapshot) => "installed",
        (Outcome::Accepted, _) => "acknowledged",
        (Outcome::Denied, _) => "rejected",
        (Outcome::HigherVote, _) => "rejected: a newer vote exists",
        (Outcome::Refused, _) => "rejected: the replica is missing or not ready",
        (
            Outcome::NotSentUnreachable
            | Outcome::NotSentWrongClock
            | Outcome::NotSentStalledDisk
            | Outcome::NotSentFenced,
            _,
        ) => return None,
        (Outcome::Unknown, _) => "unknown (from a newer release)",
    };
    Some(words.into())
}

/// The lines of so many stores, with an arrow from one of them to another.
fn arrow(stores: usize, from: usize, to: usize, arrives: bool) -> String {
    let (from, to) = (from * GAP, to * GAP);
    let (tail, head) = if from < to { ('├', '▶') } else { ('┤', '◀') };
    let between = from.min(to) + 1..from.max(to);
    let columns = (0..=stores.saturating_sub(1) * GAP).map(|column| match column {
        _ if column == from => tail,
        _ if between.contains(&column) && column.abs_diff(to) == 1 => {
            if arrives {
                head
            } else {
                '✗'
            }
        }
        _ if between.contains(&column) => '─',
        _ if column % GAP == 0 => '│',
        _ => ' ',
    });
    columns.collect()
}

impl Answer for Messages {
    const SCHEMA: &'static str = "raft-messages";
    const ROWS: Option<&'static str> = Some("messages");

    fn page(&self, page: &mut Page) {
        let stores: BTreeSet<_> =
            self.messages.iter().flat_map(|it| [Some(it.from_store), it.to_store]).collect();
        let terms: BTreeSet<_> = self.messages.iter().map(|it| it.term.0).collect();
        for &term in terms.iter().rev() {
            page.heading(&format!("Term {term} of Region {}", self.region));
            page.table(&self.table(term, &stores));
            page.blank();
        }
        match terms.is_empty() {
            true => page.text(
                "No Raft messages were recorded. Only leaders and candidates of multi-replica \
                 Regions send them.",
            ),
            false => {
                page.dim("✗ no response · ×N: N messages with the same outcome; the first is shown")
            }
        }
        for store in &self.untold {
            page.dim(&format!("store {store} is unreachable, so its messages are not shown"));
        }
        self.problems.iter().for_each(|problem| page.problem(problem));
    }

    fn is_negative(&self) -> bool {
        self.messages.is_empty()
    }

    fn problems(&self) -> Vec<String> {
        self.problems.clone()
    }
}
