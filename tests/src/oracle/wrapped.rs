//! The same commands inside transactions and scripts, and in other databases.
//!
//! A wrapped command is compared under its own rule. Commands whose rule needs a dialogue are never
//! wrapped. Wrapping needs a server with one Region, as the commands on several keys do.

use std::error::Error;

use neokv_resp::client::Value;

use super::compare::Rule;
use super::generator::Generated;
use super::{Oracle, Run, show};

/// The databases in use. The shapes of MOVE and COPY name the same ones.
const DATABASES: usize = 3;

/// Scripts that run their arguments as a command, by the protocol that the script speaks.
const SCRIPTS: [(&str, &str); 2] = [
    ("in a script", "return redis.pcall(unpack(ARGV))"),
    ("in a script after setresp(3)", "redis.setresp(3) return redis.pcall(unpack(ARGV))"),
];

type Words = Vec<Vec<u8>>;

impl Run {
    /// Sends a batch as it is, as a transaction or through scripts.
    pub(super) fn send(&mut self, mut batch: Vec<Generated>) -> Result<(), Box<dyn Error>> {
        if self.generator.below(40) == 0 {
            // Mostly the first, so that its keys live long enough to meet many commands.
            let database = self.generator.below(2 * DATABASES).saturating_sub(DATABASES);
            self.select(database)?;
        }
        if self.spans && self.generator.below(2) == 0 {
            return batch.iter().try_for_each(|next| self.send_spanning(next));
        }
        let choice = self.generator.below(6);
        if choice > 1 {
            return self.exchange(&batch);
        }
        // Time stands still in a transaction here, and a flush is refused in both wrappers.
        // Redis 7.0 also refuses blocking pops in scripts.
        let refuses_pops = choice == 1 && self.oracle == Oracle::Redis;
        let is_refused = |next: &Generated| is_flush(next) || (refuses_pops && next.shape.blocks());
        // So is a command over all keys, where there are several Regions.
        let is_refused = |next: &Generated| is_refused(next) || self.spans && needs_all_keys(next);
        let plain = batch.iter().position(|next| next.settle || is_refused(next));
        let rest = batch.split_off(plain.unwrap_or(batch.len()));
        if choice == 0 {
            self.transaction(&batch)?;
        } else {
            self.scripts(&batch)?;
        }
        self.wrapper = "";
        self.exchange(&rest)
    }

    /// Compares everything that the two servers hold.
    pub(super) fn sweep(&mut self) -> Result<(), Box<dyn Error>> {
        let selected = self.database;
        for database in 0..DATABASES {
            self.select(database)?;
            self.sweep_database()?;
        }
        self.select(selected)
    }

    fn select(&mut self, database: usize) -> Result<(), Box<dyn Error>> {
        self.database = database;
        self.agree(&[words(&format!("SELECT {database}"))])
    }

    fn transaction(&mut self, batch: &[Generated]) -> Result<(), Box<dyn Error>> {
        self.wrapper = "in a transaction";
        let mut commands = Vec::new();
        if self.generator.below(3) == 0 {
            let [one, other, written] = [(); 3].map(|()| self.generator.below(10));
            commands.push(words(&format!("WATCH k{one} k{other}")));
            let write = if self.generator.below(2) == 0 { "SET k# 1" } else { "DEL k#" };
            commands.push(words(&write.replace('#', &written.to_string())));
        }
        commands.push(words("MULTI"));
        commands.extend(batch.iter().map(|next| next.args.clone()));
        let end = words(if self.generator.below(8) == 0 { "DISCARD" } else { "EXEC" });
        commands.push(end.clone());
        let mut replies = self.ask_both(&commands)?;
        let last = replies.pop().ok_or("a transaction has no reply")?;
        for (args, (ours, theirs)) in commands.iter().zip(&replies) {
            // Only what runs belongs into the history and the count.
            if ours != theirs {
                return Err(self.difference(args, ours, theirs).into());
            }
        }
        match &last {
            (Value::Array(ours), Value::Array(theirs)) if ours.len() == theirs.len() => {
                for (next, (ours, theirs)) in batch.iter().zip(ours.iter().zip(theirs)) {
                    self.check(next.shape.rule, &next.args, ours, theirs)?;
                }
                Ok(())
            }
            (ours, theirs) => Ok(self.check(Rule::Exact, &end, ours, theirs)?),
        }
    }

    fn scripts(&mut self, batch: &[Generated]) -> Result<(), Box<dyn Error>> {
        let [resp2, resp3] = SCRIPTS;
        // The Lua of Valkey has another order for the fields of a map.
        let speaks_resp3 = self.generator.below(2) != 0 && self.oracle == Oracle::Redis;
        let (wrapper, script) = if speaks_resp3 { resp3 } else { resp2 };
        self.wrapper = wrapper;
        let mut commands = Vec::new();
        for next in batch {
            let declares = self.generator.below(2) == 0;
            let keys: Words =
                next.args.iter().filter(|word| declares && is_key(word)).cloned().collect();
            let head: Words = vec!["EVAL".into(), script.into(), keys.len().to_string().into()];
            commands.push([head, keys, next.args.clone()].concat());
        }
        for (next, (ours, theirs)) in batch.iter().zip(self.ask_both(&commands)?) {
            self.check(next.shape.rule, &next.args, &ours, &theirs)?;
        }
        Ok(())
    }

    fn agree(&mut self, commands: &[Words]) -> Result<(), Box<dyn Error>> {
        for (args, (ours, theirs)) in commands.iter().zip(self.ask_both(commands)?) {
            self.check(Rule::Exact, args, &ours, &theirs)?;
        }
        Ok(())
    }

    /// Sends one pipeline to both servers, and returns our reply and theirs to each command.
    fn ask_both(&mut self, commands: &[Words]) -> Result<Vec<(Value, Value)>, Box<dyn Error>> {
        for connection in [&mut self.ours, &mut self.theirs] {
            commands.iter().for_each(|args| connection.queue(args));
            connection.flush()?;
        }
        let mut replies = Vec::with_capacity(commands.len());
        for args in commands {
            let silent = |who: &str, error| format!("{who} did not answer {}: {error}", show(args));
            let ours = self.ours.receive().map_err(|error| silent("neokv", error))?;
            let theirs = self.theirs.receive().map_err(|error| silent("the oracle", error))?;
            replies.push((ours, theirs));
        }
        Ok(replies)
    }
}

fn words(line: &str) -> Words {
    line.split(' ').map(Vec::from).collect()
}

fn needs_all_keys(next: &Generated) -> bool {
    ["KEYS", "DBSIZE", "RANDOMKEY", "SCAN"].iter().any(|it| next.shape.template.starts_with(it))
}

fn is_flush(next: &Generated) -> bool {
    next.shape.template.starts_with("FLUSH")
}

/// Whether a word is one of the generator's keys.
fn is_key(word: &[u8]) -> bool {
    matches!(word, [b'k', b'0'..=b'9'] | b"LEX" | b"LOG" | b"HLL1" | b"HLL2")
}
