//! What a lesson can do: tell, ask, run commands before the student, and look for itself.

use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_inspect::Source;
use neokv_inspect::key_dump::{self, KeyRows};
use neokv_resp::client::Value;

use super::Student;
use crate::capture::{Capture, split_header};
use crate::environment::now_ms;
use crate::error::CliError;
use crate::output::paint::Paint;
use crate::output::table::Page;
use crate::playground::until;
use crate::redis::{self, Connection, Credentials};
use crate::target::{About, Target};

pub(super) type Result<T = ()> = std::result::Result<T, CliError>;

/// How long a reply may take.
const REPLY: Duration = Duration::from_secs(60);

/// A student, and the servers that the lesson is about.
pub(super) struct Class<'a> {
    student: &'a mut dyn Student,
    pub(super) target: Target,
    /// Where Redis commands go.
    pub(super) address: String,
    /// Whether each prediction so far was right.
    marks: Vec<bool>,
}

/// A question that waits for its answer.
#[must_use]
pub(super) struct Prediction {
    chosen: Option<String>,
}

impl<'a> Class<'a> {
    pub(super) fn new(student: &'a mut dyn Student, target: Target) -> Class<'a> {
        Class { student, target, address: String::new(), marks: Vec::new() }
    }

    pub(super) fn show(&mut self, write: impl FnOnce(&mut Page)) -> Result {
        let mut page = Page::new(self.student.columns(), Paint::new(true));
        write(&mut page);
        page.blank();
        self.student.see(&page.finish())
    }

    pub(super) fn say(&mut self, text: &str) -> Result {
        self.show(|page| page.text(text))
    }

    /// Shows what somebody would type for it, and what that prints.
    pub(super) fn typed(&mut self, line: &str, printed: &str) -> Result {
        self.show(|page| {
            page.verbatim(&page.paint().field(0, line));
            printed.lines().for_each(|line| page.verbatim(line));
        })
    }

    /// Runs a command of `neoctl`. The page is shown without its header.
    pub(super) fn neoctl(&mut self, line: &str) -> Result {
        let page = self.page(line)?;
        self.typed(&format!("$ neoctl {line}"), split_header(&page).1)
    }

    /// Runs a command of `neoctl`, and returns its page. The student does not see it.
    pub(super) fn page(&self, line: &str) -> Result<String> {
        let capture = Capture {
            target: self.target.clone(),
            columns: self.student.columns(),
            may_write: true,
            password: None,
        };
        capture.page(line, now_ms())
    }

    /// Sends a Redis command, and returns its reply as it is shown.
    pub(super) fn redis(&mut self, line: &str) -> Result<String> {
        let reply = self.reply(line)?;
        self.typed(&format!("redis> {line}"), &reply).map(|()| reply)
    }

    /// As [`redis`](Self::redis), but the student does not see it.
    pub(super) fn reply(&mut self, line: &str) -> Result<String> {
        until("a store responds", || {
            let reply = call(&mut connect(&self.address)?, line)?;
            if let Some(leader) = redis::moved(&reply) {
                self.address = leader.into();
            }
            // No command of a lesson is wrong. A new leader may need a moment.
            Ok((!reply.is_error()).then(|| redis::in_words(&reply)))
        })
    }

    /// Sends a Redis command to one store, once. A redirect or an error is shown like any reply.
    pub(super) fn redis_at(&mut self, store: u64, address: &str, line: &str) -> Result<Value> {
        let reply = call(&mut connect(address)?, line)?;
        self.reply_of(store, line, &reply).map(|()| reply)
    }

    /// Sends a read to one store after READONLY, until the store serves it.
    pub(super) fn follower_read(&mut self, store: u64, address: &str, line: &str) -> Result<Value> {
        let mut connection = connect(address)?;
        self.reply_of(store, "READONLY", &call(&mut connection, "READONLY")?)?;
        let mut is_first = true;
        until("the follower serves a read", || {
            let reply = call(&mut connection, line)?;
            if std::mem::take(&mut is_first) || !reply.is_error() {
                self.reply_of(store, line, &reply)?;
            }
            Ok(Some(reply).filter(|reply| !reply.is_error()))
        })
    }

    /// Shows a command and the reply of a store.
    pub(super) fn reply_of(&mut self, store: u64, line: &str, reply: &Value) -> Result {
        self.show(|page| {
            page.verbatim(&page.paint().field(0, &format!("store {store}> {line}")));
            page.text(&redis::in_words(reply));
        })
    }

    pub(super) fn source(&self) -> Result<Source> {
        Ok(self.target.open(About::Region(None), now_ms())?.0)
    }

    /// What is stored for a key. The student does not see it.
    pub(super) fn dump(&self, key: &'static str) -> Result<KeyRows> {
        Ok(key_dump::read_stored(&self.source()?, UserKey::new(0, Bytes::from(key)), usize::MAX)?)
    }

    /// One store of a cluster, as it is now.
    pub(super) fn store(&self, store: u64) -> Result<Source> {
        Ok(self.target.on_store(Some(store)).open(About::Store, now_ms())?.0)
    }

    /// What one store of a cluster has for a key. The student does not see it.
    pub(super) fn dump_on(&self, store: u64, key: &'static str) -> Result<KeyRows> {
        Ok(key_dump::read_stored(
            &self.store(store)?,
            UserKey::new(0, Bytes::from(key)),
            usize::MAX,
        )?)
    }

    /// How many rows a key has in a family, orphans too.
    pub(super) fn rows(&self, key: &'static str, family: Family) -> Result<usize> {
        Ok(self
            .dump(key)?
            .groups
            .iter()
            .filter(|group| group.family == family)
            .map(|group| group.rows.len())
            .sum())
    }

    pub(super) fn predict(
        &mut self,
        question: &str,
        choices: &[impl ToString],
    ) -> Result<Prediction> {
        self.show(|page| {
            page.heading(&format!("Predict: {question}"));
            for (letter, choice) in ('a'..).zip(choices) {
                page.hanging(&format!("  {letter}) "), &choice.to_string());
            }
        })?;
        let chosen = self.student.choose(choices.len())?;
        Ok(Prediction {
            chosen: chosen.and_then(|chosen| choices.get(chosen)).map(ToString::to_string),
        })
    }

    /// Tells what was seen, in the words of the choices, and why it is so.
    pub(super) fn reveal(
        &mut self,
        prediction: Prediction,
        seen: impl ToString,
        why: &str,
    ) -> Result {
        let seen = seen.to_string();
        self.marks.push(prediction.chosen.as_ref() == Some(&seen));
        self.show(|page| {
            page.heading(&match prediction.chosen {
                Some(chosen) if chosen == seen => format!("Correct: {seen}."),
                Some(chosen) => format!("You chose {chosen}. The answer is: {seen}."),
                None => format!("The answer is: {seen}."),
            });
            page.text(why);
        })
    }

    /// Drops a question whose situation did not arise.
    pub(super) fn withdraw(&mut self, _: Prediction, why: &str) -> Result {
        self.show(|page| {
            page.heading("This prediction is not counted.");
            page.text(why);
        })
    }

    pub(super) fn finish(mut self, next: &str) -> Result {
        let right = self.marks.iter().filter(|is_right| **is_right).count();
        self.say(&format!("Finished: {right} of {} correct. {next}", self.marks.len()))
    }
}

/// Connects to the Redis port of a lesson's server.
pub(super) fn connect(address: &str) -> Result<Connection> {
    Connection::open(address, &Credentials::default(), REPLY)
}

/// Sends a command whose words are separated by spaces.
pub(super) fn call(connection: &mut Connection, line: &str) -> Result<Value> {
    connection.call(&line.split(' ').collect::<Vec<_>>())
}
