//! Transactions and scripts that append unique values to lists, and read them.
//!
//! A list shows the order of its appends, and a read shows its place among them. Together with
//! real time, that orders the transactions. They are strictly serializable if this order has no
//! cycle (Kingsbury and Alvaro, "Elle", 2020).

use std::collections::{BTreeMap, VecDeque};

use fastrand::Rng;
use futures_util::future::join_all;
use neokv_resp::client::Value;

use super::{Checked, unexpected, violation};
use crate::scenario::{Plot, Scenario, Workload, pick};
use crate::session::{Call, Reply, Request, Session, show};
use crate::{clock, pace};

const CLIENTS: usize = 4;
const LISTS: usize = 3;

/// How long one group of lists is used. That keeps lists and histories short.
const GROUP_MS: u64 = 6000;

#[derive(Clone, Copy)]
enum Step {
    Read(usize),
    /// The list, and the value.
    Append(usize, u64),
}

struct Transaction {
    /// Those of one client are recorded in the order in which it has sent them.
    client: usize,
    steps: Vec<Step>,
    /// Its value is an array, with a reply for each step.
    call: Call,
}

/// Lists that are used together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    number: u64,
    is_tagged: bool,
}

impl Group {
    fn current(scenario: &Scenario) -> Group {
        let is_tagged = !scenario.data_path.workloads.contains(&Workload::Untagged);
        Group { number: clock::now_ms() / GROUP_MS, is_tagged }
    }

    /// The keys that a script declares.
    fn declared(self) -> String {
        let count = if self.is_tagged || self.number.is_multiple_of(2) { 1 } else { 2 };
        Vec::from_iter((0..count).map(|list| key(self, list))).join(" ")
    }
}

pub async fn run(scenario: &Scenario) -> Checked {
    let mut groups = BTreeMap::<Group, Vec<Transaction>>::new();
    let sending = join_all((0..CLIENTS).map(|client| send(scenario, client)));
    let (sent, read, appended, raced) = tokio::join!(
        sending,
        read_followers(scenario),
        append_impatiently(scenario),
        race(scenario)
    );
    for (group, transaction) in sent.into_iter().chain([read, appended, raced]).flatten() {
        groups.entry(group).or_default().push(transaction);
    }
    let mut session = Session::new(scenario);
    for (group, mut history) in groups {
        let steps = Vec::from_iter((0..LISTS).map(Step::Read));
        let call =
            session.insist(&key(group, 0), Request::transaction(&commands(group, &steps))).await?;
        history.push(Transaction { client: CLIENTS, steps, call });
        check(&history)?;
    }
    Ok(())
}

fn key(group: Group, list: usize) -> String {
    match group {
        Group { number, is_tagged: true } => format!("{{a{number}}}{list}"),
        Group { number, .. } => format!("a{number}:{list}"),
    }
}

fn commands(group: Group, steps: &[Step]) -> Vec<String> {
    let command = |step: &Step| match *step {
        Step::Read(list) => format!("LRANGE {} 0 -1", key(group, list)),
        Step::Append(list, value) => format!("RPUSH {} {value}", key(group, list)),
    };
    steps.iter().map(command).collect()
}

async fn send(scenario: &Scenario, client: usize) -> Vec<(Group, Transaction)> {
    let (mut session, is_blind) = (Session::new(scenario), scenario.data_path.avoids_evaluation);
    let (mut sent, mut last_value) = (Vec::new(), client as u64);
    while pace::next_turn(500).await {
        let (group, depth) = (Group::current(scenario), session.depth());
        // Pipelined commands to different Regions have no order, so they share a list.
        let shared = (!group.is_tagged && depth > 1).then_some(0);
        let (steps, requests): (Vec<_>, Vec<_>) = (0..depth)
            .map(|_| draw(&mut session.rng, (group, shared), is_blind, &mut last_value))
            .unzip();
        let calls = session.pipeline(&key(group, 0), &requests).await;
        for (steps, call) in steps.into_iter().zip(calls) {
            sent.push((group, Transaction::new(client, steps, call)));
        }
    }
    sent
}

/// A client that no write holds up, so that it meets replicas while they lag.
async fn read_followers(scenario: &Scenario) -> Vec<(Group, Transaction)> {
    let (mut session, mut sent) = (Session::reading_followers(scenario, true), Vec::new());
    while pace::next_turn(500).await {
        let (group, steps) =
            (Group::current(scenario), vec![Step::Read(session.rng.usize(..LISTS))]);
        let request = Request::plain(commands(group, &steps).concat()).reading(true);
        // A read that waits for a replica was often sent too early to show anything.
        session.timeout_ms = pick(&mut session.rng, [200, 200, 2000]);
        sent.push((
            group,
            Transaction::new(CLIENTS, steps, session.call(&key(group, 0), request).await),
        ));
    }
    sent
}

/// A client that soon gives up on a write, so that its next one overtakes those that are held.
async fn append_impatiently(scenario: &Scenario) -> Vec<(Group, Transaction)> {
    let (mut session, mut sent) = (Session::new(scenario), Vec::new());
    session.timeout_ms = 200;
    while scenario.plot == Some(Plot::Reshaping) && pace::next_turn(300).await {
        let (group, value) = (Group::current(scenario), 1_000_000 + sent.len() as u64);
        let steps = vec![Step::Append(session.rng.usize(..LISTS), value)];
        let request = Request::plain(commands(group, &steps).concat());
        let call = session.call(&key(group, 0), request).await;
        sent.push((group, Transaction::new(CLIENTS + 1, steps, call)));
    }
    sent
}

/// Reads all lists, while another client appends to one after the other.
async fn race(scenario: &Scenario) -> Vec<(Group, Transaction)> {
    let mut sent = Vec::new();
    if Group::current(scenario).is_tagged {
        return sent;
    }
    let [mut reader, mut writer] = [(); 2].map(|()| Session::new(scenario));
    while pace::next_turn(500).await {
        let (group, mut lists) = (Group::current(scenario), Vec::from_iter(0..LISTS));
        let (steps, first) = (Vec::from_iter((0..LISTS).map(Step::Read)), key(group, 0));
        writer.rng.shuffle(&mut lists);
        let appending = async {
            pace::sleep_until(clock::now_ms() + writer.rng.u64(..20)).await;
            for list in lists.into_iter().take(2) {
                let steps = vec![Step::Append(list, 2_000_000 + sent.len() as u64)];
                let request = Request::plain(commands(group, &steps).concat());
                let call = writer.call(&key(group, list), request).await;
                sent.push((group, Transaction::new(CLIENTS + 2, steps, call)));
            }
        };
        let reading = reader.call(&first, Request::transaction(&commands(group, &steps)));
        let (call, ()) = tokio::join!(reading, appending);
        sent.push((group, Transaction::new(CLIENTS + 3, steps, call)));
    }
    sent
}

/// Draws a transaction. One that `is_blind` does not both read and write, and is no script.
fn draw(
    rng: &mut Rng,
    (group, mut first): (Group, Option<usize>),
    is_blind: bool,
    last_value: &mut u64,
) -> (Vec<Step>, Request) {
    let (count, is_read) = (rng.usize(1..=4), rng.u8(..3) == 0);
    let steps = Vec::from_iter((0..count).map(|_| {
        let list = first.take().unwrap_or_else(|| rng.usize(..LISTS));
        *last_value += CLIENTS as u64;
        if is_read || !is_blind && rng.u8(..3) == 0 {
            Step::Read(list)
        } else {
            Step::Append(list, *last_value)
        }
    }));
    let mut commands = commands(group, &steps);
    let request = if count == 1 {
        Request::plain(commands.concat()).reading(is_read)
    } else if is_blind {
        Request::transaction(&commands).reading(is_read)
    } else if rng.u8(..12) == 0 {
        // A key of another Region stops the script, which must then leave nothing behind.
        commands.push("EXISTS elsewhere".into());
        Request::script(&group.declared(), &commands)
    } else {
        Request::atomic(rng, &group.declared(), &commands, is_read)
    };
    (steps, request)
}

/// What a list holds at the end.
type List = Vec<u64>;

fn list_of(value: &Value) -> Option<List> {
    let Value::Array(items) = value else { return None };
    items.iter().map(|item| show(item).parse().ok()).collect()
}

impl Transaction {
    fn new(client: usize, steps: Vec<Step>, mut call: Call) -> Transaction {
        if let ([_], Reply::Done(value)) = (steps.as_slice(), &mut call.reply) {
            *value = Value::Array(vec![value.clone()]);
        }
        Transaction { client, steps, call }
    }

    fn reply(&self, step: usize) -> Option<&Value> {
        if let Value::Array(replies) = self.call.value()? { replies.get(step) } else { None }
    }

    /// By list: its length before and after this transaction. Empty if that has had no effect and
    /// seen nothing, and `None` if it does not fit the final lists.
    fn lengths(&self, lists: &[List]) -> Option<BTreeMap<usize, (usize, usize)>> {
        let position = |list: usize, value| lists.get(list)?.iter().position(|it| *it == value);
        let is_visible = |step: &Step| match *step {
            Step::Append(list, value) => position(list, value).is_some(),
            Step::Read(_) => false,
        };
        let mut lengths = BTreeMap::new();
        if !self.call.is_done() && !self.steps.iter().any(is_visible) {
            return Some(lengths);
        } else if self.call.is_refused() {
            return None;
        }
        for (number, step) in self.steps.iter().enumerate() {
            let (list, before, after) = match *step {
                Step::Read(_) if !self.call.is_done() => continue,
                Step::Read(list) => {
                    let seen = list_of(self.reply(number)?)?;
                    lists.get(list)?.starts_with(&seen).then_some((list, seen.len(), seen.len()))?
                }
                Step::Append(list, value) => {
                    let at = position(list, value)?;
                    let fits =
                        !self.call.is_done() || show(self.reply(number)?).parse() == Ok(at + 1);
                    fits.then_some((list, at, at + 1))?
                }
            };
            // Nothing comes between two of its steps.
            let (_, length) = lengths.entry(list).or_insert((before, before));
            (std::mem::replace(length, after) == before).then_some(())?;
        }
        Some(lengths)
    }
}

/// Checks the history of a group. The last transaction reads all lists, after the others.
fn check(history: &[Transaction]) -> Checked {
    let Some(last) = history.last() else { return Ok(()) };
    let lists = (0..last.steps.len()).map(|list| list_of(last.reply(list)?));
    let Some(lists) = lists.collect::<Option<Vec<List>>>() else { return unexpected(&last.call) };
    let mut nodes = Vec::new();
    for transaction in history {
        match transaction.lengths(&lists) {
            None => {
                return violation(
                    "a transaction does not fit the final lists",
                    [&transaction.call, &last.call],
                );
            }
            Some(lengths) if lengths.is_empty() => {}
            Some(lengths) => nodes.push((transaction, lengths)),
        }
    }
    let appended =
        nodes.iter().flat_map(|(_, it)| it.values()).map(|(before, after)| after - before);
    if appended.sum::<usize>() != lists.iter().map(Vec::len).sum::<usize>() {
        return violation("a list has a value twice, or one that nobody sent", [&last.call]);
    }
    let mut edges = vec![Vec::new(); nodes.len()];
    for ((from, (one, its)), edges) in nodes.iter().enumerate().zip(&mut edges) {
        for (to, (other, others)) in nodes.iter().enumerate().filter(|(to, _)| *to != from) {
            // It has missed a value that the other has seen or written.
            let depends =
                its.iter().any(|(list, it)| others.get(list).is_some_and(|other| it.0 < other.1));
            let is_pipelined = one.client == other.client && from < to && one.call.is_done();
            if depends || is_pipelined || one.call.precedes(&other.call) {
                edges.push(to);
            }
        }
    }
    let cycles = (0..nodes.len()).filter_map(|start| shortest_cycle(&edges, start));
    let Some(cycle) = cycles.min_by_key(Vec::len) else { return Ok(()) };
    let proof = cycle.iter().filter_map(|at| nodes.get(*at)).map(|(it, _)| &it.call);
    violation("not serializable: each comes before the next, and the last before the first", proof)
}

/// A breadth-first search from a node back to it.
fn shortest_cycle(edges: &[Vec<usize>], start: usize) -> Option<Vec<usize>> {
    let (mut is_seen, mut paths) = (vec![false; edges.len()], VecDeque::from([vec![start]]));
    while let Some(path) = paths.pop_front() {
        for next in edges.get(*path.last()?)? {
            if *next == start {
                return Some(path);
            } else if !std::mem::replace(is_seen.get_mut(*next)?, true) {
                paths.push_back([&path[..], &[*next]].concat());
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::Step::{Append, Read};
    use super::*;
    use crate::workloads::testing::{assert_violates, call};

    /// Each transaction takes 10 ms from its start.
    fn history(transactions: &[(u64, &[Step], &str)], lists: &str) -> Vec<Transaction> {
        let last = (100, &[Read(0), Read(1)][..], lists);
        let all = transactions.iter().copied().chain([last]).enumerate();
        all.map(|(client, (at, steps, reply))| Transaction {
            client,
            steps: steps.into(),
            call: call(at..at + 10, reply),
        })
        .collect()
    }

    const BOTH: &[Step] = &[Append(0, 7), Append(1, 8)];

    #[test]
    fn an_unknown_outcome_is_all_or_nothing_and_may_come_late() {
        let unknown = |lists| check(&history(&[(0, BOTH, "?"), (50, &[Read(0)], "[[]]")], lists));
        assert_eq!((unknown("[[7],[8]]"), unknown("[[],[]]")), (Ok(()), Ok(())));
        assert_violates(unknown("[[7],[]]"), "a transaction does not fit", 2);
    }

    #[test]
    fn lost_refused_and_repeated_writes_are_found() {
        let single = |reply, lists| check(&history(&[(0, BOTH, reply)], lists));
        assert_violates(single("[1,1]", "[[],[]]"), "a transaction does not fit", 2);
        assert_violates(single("[1,2]", "[[7],[8]]"), "a transaction does not fit", 2);
        assert_violates(single("refused", "[[7],[8]]"), "a transaction does not fit", 2);
        assert_violates(single("[1,1]", "[[7,7],[8,8]]"), "a list has a value twice", 1);
    }

    #[test]
    fn stale_torn_and_reordered_reads_are_cycles() {
        let read =
            |at, seen| history(&[(0, BOTH, "[1,1]"), (at, &[Read(0), Read(1)], seen)], "[[7],[8]]");
        assert_eq!(check(&read(5, "[[],[]]")), Ok(()));
        assert_violates(check(&read(20, "[[],[]]")), "not serializable", 2);
        assert_violates(check(&read(5, "[[7],[]]")), "not serializable", 2);
        let mut pipelined = read(0, "[[],[]]");
        pipelined[1].client = 0;
        assert_violates(check(&pipelined), "not serializable", 2);
    }

    #[test]
    fn write_skew_is_a_cycle() {
        let skew = history(
            &[(0, &[Read(1), Append(0, 7)], "[[],1]"), (0, &[Read(0), Append(1, 8)], "[[],1]")],
            "[[7],[8]]",
        );
        assert_violates(check(&skew), "not serializable", 2);
    }
}
