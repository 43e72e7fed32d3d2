//! Random commands of every type, compared with simple models. Values grow large enough for
//! chunks, complete ranges and rank indexes.
//!
//! Each key has one writer. After an unknown outcome it copies the value to a new key, where a late
//! command cannot reach it, and looks which of the possible values it has. Another client reads the
//! whole value meanwhile, and must see one that the key has had during that read.

mod bloom;
mod collections;
mod json;
mod sequences;

use bytes::Bytes;
use fastrand::Rng;
use neokv_resp::client::Value;
use parking_lot::Mutex;

use self::collections::{Hash, Set, SortedSet};
use self::sequences::{List, Stream, Text};
use super::{Checked, leaves, numbers, violation};
use crate::scenario::Scenario;
use crate::session::{Call, Reply, Request, Session, back_off, shorten, show};
use crate::{clock, pace};

/// The value of one key.
trait Model: Clone + Default + Send + Sync + 'static {
    /// The command that reads all of it.
    const READ: &str;

    /// A script that draws a random element and changes nothing. It returns nil if the draw was one
    /// of the elements.
    const RANDOM_DRAW: Option<&str> = None;

    /// The reply to [`Model::READ`].
    fn whole(&self) -> Value;

    fn exists(&self) -> bool;

    fn draw(&self, rng: &mut Rng) -> Step<Self>;
}

type Effect<M> = Box<dyn Fn(&mut M) -> Value + Send + Sync>;

/// A command, with `@` for its key, and what it does to the model.
struct Step<M> {
    command: String,
    is_read: bool,
    run: Effect<M>,
    /// A step that must run right before it, atomically.
    after: Option<Box<Step<M>>>,
}

fn write<M>(
    command: impl Into<String>,
    run: impl Fn(&mut M) -> Value + Send + Sync + 'static,
) -> Step<M> {
    Step { command: command.into(), is_read: false, run: Box::new(run), after: None }
}

fn read<M>(
    command: impl Into<String>,
    run: impl Fn(&M) -> Value + Send + Sync + 'static,
) -> Step<M> {
    Step { is_read: true, ..write(command, move |model: &mut M| run(model)) }
}

fn integer(number: impl TryInto<i64>) -> Value {
    Value::Integer(number.try_into().unwrap_or(i64::MAX))
}

fn bulk(text: impl ToString) -> Value {
    Value::Bulk(Bytes::from(text.to_string()))
}

fn array(items: impl IntoIterator<Item = impl ToString>) -> Value {
    Value::Array(items.into_iter().map(bulk).collect())
}

fn words(items: impl IntoIterator<Item = impl ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(" ")
}

/// Mostly a few elements, and sometimes enough for a long run of tombstones.
fn draw_count(rng: &mut Rng) -> usize {
    match rng.u8(..100) {
        ..75 => rng.usize(1..4),
        75..99 => rng.usize(20..200),
        _ => rng.usize(1100..1300),
    }
}

pub async fn run(scenario: &Scenario) -> Checked {
    let mut kinds = [0, 1, 2, 3, 4, 5];
    clock::draw(|rng| rng.shuffle(&mut kinds));
    let [one, other, .., last] = kinds;
    // A third of the runs have a JSON document, and a sixth a Bloom filter.
    let other = match last {
        0 | 1 => 6,
        2 => 7,
        _ => other,
    };
    tokio::try_join!(run_kind(scenario, one), run_kind(scenario, other)).map(drop)
}

async fn run_kind(scenario: &Scenario, kind: u8) -> Checked {
    match kind {
        0 => run_one::<Text>(scenario, "{string}").await,
        1 => run_one::<List>(scenario, "{list}").await,
        2 => run_one::<Stream>(scenario, "{stream}").await,
        3 => run_one::<Hash>(scenario, "{hash}").await,
        4 => run_one::<Set>(scenario, "{set}").await,
        5 => run_one::<SortedSet>(scenario, "{zset}").await,
        6 => run_one::<json::Document>(scenario, "{json}").await,
        _ => run_one::<bloom::Filter>(scenario, "{bloom}").await,
    }
}

/// The values that a key has had, each with the call that has led to it.
struct Versions<M> {
    key: String,
    values: Vec<(Call, M)>,
    /// When the first write with an unknown outcome was sent.
    certain_until: u64,
    /// The values that it may have since.
    possible: Vec<M>,
}

impl<M: Model> Versions<M> {
    fn new(key: String, call: Call, value: M) -> Versions<M> {
        Versions { key, values: vec![(call, value)], certain_until: u64::MAX, possible: Vec::new() }
    }

    fn last(&self) -> M {
        self.values.last().map(|(_, value)| value.clone()).unwrap_or_default()
    }

    fn last_calls(&self) -> impl Iterator<Item = &Call> {
        self.values.iter().rev().take(3).rev().map(|(call, _)| call)
    }

    /// Compares the reply to a step with the model's, and follows its effect.
    fn follow(&mut self, step: &Step<M>, call: Call) -> Checked {
        match &call.reply {
            Reply::Refused(_) => {}
            Reply::Unknown if step.is_read => {}
            Reply::Unknown => {
                if self.possible.is_empty() {
                    (self.possible, self.certain_until) = (vec![self.last()], call.called);
                }
                let mut changed = self.possible.clone();
                changed.iter_mut().for_each(|value| drop((step.run)(value)));
                self.possible.extend(changed);
            }
            Reply::Done(_) if !self.possible.is_empty() => {
                self.possible.iter_mut().for_each(|value| drop((step.run)(value)));
            }
            Reply::Done(reply) => {
                let mut value = self.last();
                let expected = (step.run)(&mut value);
                // A script has only one kind of nil.
                if *reply != expected && show(reply) != show(&expected) {
                    let what = format!(
                        "a reply differs from the model: expected {}",
                        shorten(&show(&expected))
                    );
                    return violation(&what, self.last_calls().chain([&call]));
                } else if !step.is_read {
                    self.values.push((call, value));
                }
            }
        }
        Ok(())
    }

    /// The possible value that a read of the whole has found.
    fn settle(&self, read: &Call, exists: bool) -> Checked<M> {
        match self
            .possible
            .iter()
            .find(|it| it.exists() == exists && Some(&it.whole()) == read.value())
        {
            Some(value) => Ok(value.clone()),
            None => {
                violation("no outcome of a write explains a value", self.last_calls().chain([read]))
            }
        }
    }

    /// Checks another client's read of the whole.
    fn check(&self, read: &Call) -> Checked {
        let Some(seen) = read.value().filter(|_| read.ended <= self.certain_until) else {
            return Ok(());
        };
        let first = self.values.iter().rposition(|(call, _)| call.precedes(read)).unwrap_or(0);
        let during = self.values.iter().skip(first).take_while(|(call, _)| !read.precedes(call));
        if during.clone().any(|(_, value)| value.whole() == *seen) {
            return Ok(());
        }
        violation(
            "a read has seen a value that its key did not have",
            during.map(|it| &it.0).take(5).chain([read]),
        )
    }
}

async fn run_one<M: Model>(scenario: &Scenario, tag: &str) -> Checked {
    let key = Mutex::new(tag.to_owned());
    let reading = async {
        let (mut session, mut reads) = (Session::new(scenario), Vec::new());
        while pace::next_turn(600).await {
            let key = key.lock().clone();
            let call = session.call(tag, read_whole::<M>(&key)).await;
            reads.push((key, call));
        }
        Ok(reads)
    };
    let (keys, reads) = tokio::try_join!(change::<M>(scenario, tag, &key), reading)?;
    for (key, read) in reads {
        keys.iter().filter(|it| it.key == key).try_for_each(|versions| versions.check(&read))?;
    }
    Ok(())
}

fn read_whole<M: Model>(key: &str) -> Request {
    Request::plain(M::READ.replace('@', key)).reading(true)
}

/// The writer. It keeps `shared` the name of its current key.
async fn change<M: Model>(
    scenario: &Scenario,
    tag: &str,
    shared: &Mutex<String>,
) -> Checked<Vec<Versions<M>>> {
    let mut session = Session::new(scenario);
    let (mut earlier, mut versions) =
        (Vec::new(), Versions::new(tag.into(), Call::default(), M::default()));
    while pace::next_turn(250).await {
        let (value, depth) = (versions.last(), session.depth());
        let (steps, requests): (Vec<_>, Vec<_>) =
            (0..depth).map(|_| draw(&mut session.rng, &versions.key, &value)).unzip();
        for (step, call) in steps.iter().zip(session.pipeline(tag, &requests).await) {
            versions.follow(step, call)?;
        }
        if versions.possible.is_empty()
            && scenario.skew_ms(u64::MAX) == 0
            && session.rng.u8(..40) == 0
        {
            // It has expired when the reply arrives, and is written again before its purge.
            let expire = Request::plain(format!("PEXPIRE {} 1", versions.key));
            versions.follow(&delete(), session.call(tag, expire).await)?;
        }
        if !versions.possible.is_empty() {
            let next = move_on(&mut session, tag, &versions).await?;
            shared.lock().clone_from(&next.key);
            earlier.push(std::mem::replace(&mut versions, next));
        }
    }
    versions.check(&session.insist(tag, read_whole::<M>(&versions.key)).await?)?;
    earlier.push(versions);
    Ok(earlier)
}

/// Settles unknown outcomes on a copy.
async fn move_on<M: Model>(
    session: &mut Session,
    tag: &str,
    old: &Versions<M>,
) -> Checked<Versions<M>> {
    loop {
        let key = format!("{tag}{}", clock::now_ms());
        let copy = session.call(tag, Request::plain(format!("COPY {} {key}", old.key))).await;
        if !leaves(&copy)?.is_empty() {
            let exists = session.insist(tag, Request::plain(format!("EXISTS {key}"))).await?;
            let read = session.insist(tag, read_whole::<M>(&key)).await?;
            let value = old.settle(&read, numbers(&exists)? == [1])?;
            session.call(tag, Request::plain(format!("DEL {}", old.key))).await;
            return Ok(Versions::new(key, read, value));
        }
        back_off(&copy).await?;
    }
}

/// Draws one command, or a transaction or script of several.
fn draw<M: Model>(rng: &mut Rng, key: &str, value: &M) -> (Step<M>, Request) {
    if rng.u8(..50) == 0 {
        let rename = |from, to| format!("redis.pcall('RENAME','{key}{from}','{key}{to}')");
        let there_and_back = format!("EVAL {};{} 1 {key}", rename("", ":new"), rename(":new", ""));
        return (write("", |_| Value::Nil), Request::plain(there_and_back));
    } else if let Some(script) = M::RANDOM_DRAW.filter(|_| rng.u8(..6) == 0) {
        let drawing = format!("EVAL {} 1 {key}", script.replace('@', key));
        return (write("", |_| Value::Nil), Request::plain(drawing));
    } else if rng.u8(..4) > 0
        && let step @ Step { after: None, .. } = draw_step(rng, value)
    {
        let request = Request::plain(step.command.replace('@', key)).reading(step.is_read);
        return (step, request);
    }
    let steps = (0..rng.u8(2..5)).map(|_| draw_step(rng, value));
    let steps =
        steps.flat_map(|mut step| step.after.take().map(|it| *it).into_iter().chain([step]));
    let steps = Vec::from_iter(steps);
    let commands = Vec::from_iter(steps.iter().map(|step| step.command.replace('@', key)));
    let is_read = steps.iter().all(|step| step.is_read);
    let run =
        move |model: &mut M| Value::Array(steps.iter().map(|step| (step.run)(model)).collect());
    (Step { is_read, ..write("", run) }, Request::atomic(rng, key, &commands, is_read))
}

fn delete<M: Model>() -> Step<M> {
    write("DEL @", |model: &mut M| integer(std::mem::take(model).exists()))
}

fn draw_step<M: Model>(rng: &mut Rng, value: &M) -> Step<M> {
    match rng.u8(..50) {
        0 => delete(),
        1 => write("EXPIRE @ 100000", |model: &mut M| integer(model.exists())),
        2 => read("EXISTS @", |model: &M| integer(model.exists())),
        3 => read(M::READ, M::whole),
        _ => value.draw(rng),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::testing::{assert_violates, call};

    fn push(element: u32) -> Step<List> {
        write("", move |list: &mut List| {
            list.push_back(element);
            integer(list.len())
        })
    }

    fn one_element() -> Versions<List> {
        let mut versions = Versions::new(String::new(), Call::default(), List::new());
        versions.follow(&push(7), call(10..20, "1")).unwrap();
        versions
    }

    #[test]
    fn a_refused_write_must_have_no_effect() {
        let mut versions = one_element();
        versions.follow(&push(8), call(20..30, "refused")).unwrap();
        assert_violates(versions.follow(&push(9), call(30..40, "3")), "a reply differs", 3);
    }

    #[test]
    fn an_unknown_write_happens_at_most_once() {
        let mut versions = one_element();
        versions.follow(&push(8), call(20..30, "?")).unwrap();
        let settle = |seen| versions.settle(&call(40..50, seen), true);
        assert_eq!(settle(r#"["7"]"#), Ok([7].into()));
        assert_eq!(settle(r#"["7","8"]"#), Ok([7, 8].into()));
        assert_violates(settle(r#"["7","8","8"]"#).map(drop), "no outcome", 3);
    }

    #[test]
    fn another_client_sees_neither_the_past_nor_the_future() {
        let versions = one_element();
        assert_eq!(versions.check(&call(15..25, "[]")), Ok(()));
        assert_violates(versions.check(&call(20..25, "[]")), "a read has seen", 2);
        assert_violates(versions.check(&call(1..5, r#"["7"]"#)), "a read has seen", 2);
    }
}
