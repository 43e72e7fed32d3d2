//! Keyspace notifications: the events of Redis 7.0, derived from a write, its reply and the keys
//! that it has changed.
//!
//! ```text
//! LPOP q      __keyspace@0__:q  lpop      __keyevent@0__:lpop  q
//!             __keyspace@0__:q  del       __keyevent@0__:del   q       if that emptied q
//! ```
//!
//! While any are selected, every write is evaluated. The messages are undone with their request and
//! leave after commit, so a replay sends none, and a failover may lose some. In cluster mode they
//! stay on the leader's node, as in Redis Cluster; otherwise they go to all stores.
//!
//! `expired` is sent when the cleaner purges a key or a write replaces it, never by a read. A
//! consumer that XREADGROUP or a claim creates sends no `xgroup-createconsumer`.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::DataType;
use neokv_resp::Reply;

use self::Rule::{Always, Changed, Counted, Signalled, Special, Stored};
use super::run::Run;
use crate::command::declare::keys::keys;
use crate::command::{Args, CommandResult, args};
use crate::config::EventClasses;
use crate::machine::{Draft, Statement};
use crate::pubsub::Message;

/// Which keys get the event of a command that has succeeded.
#[derive(Clone, Copy)]
enum Rule {
    /// Its first key, even if the value is the same as before.
    Always,
    /// Its first key, if the reply is a positive number.
    Counted,
    /// Each key that has changed.
    Changed,
    /// Each key that has changed and exists. One that is gone gets `del` instead.
    Stored,
    /// Its first key, if its consumer groups have changed.
    Signalled,
    /// See [`Derivation::special`].
    Special,
}

/// Commands, the letter of their class, their event and its rule. An empty event is the command's
/// name. A collection that is gone after its event also gets `del`.
const EVENTS: &[(&[&str], char, &str, Rule)] = &[
    (&["del", "unlink", "getdel", "delifeq"], 'g', "del", Stored),
    (&["expire", "pexpire", "expireat", "pexpireat"], 'g', "expire", Special),
    (&["persist"], 'g', "", Counted),
    (&["getex", "rename", "renamenx", "move", "copy", "restore"], 'g', "", Special),
    (&["set", "setex", "psetex", "mset", "msetnx"], '$', "set", Special),
    (&["setnx"], '$', "set", Counted),
    (&["getset"], '$', "set", Always),
    (&["bitop"], '$', "set", Stored),
    (&["incr", "decr", "incrby", "decrby"], '$', "incrby", Always),
    (&["incrbyfloat", "append"], '$', "", Always),
    (&["setrange"], '$', "", Changed),
    (&["setbit", "bitfield"], '$', "setbit", Changed),
    (&["pfadd"], '$', "", Counted),
    (&["pfmerge"], '$', "pfadd", Always),
    (&["lpush", "lpushx"], 'l', "lpush", Counted),
    (&["rpush", "rpushx"], 'l', "rpush", Counted),
    (&["lpop", "blpop"], 'l', "lpop", Changed),
    (&["rpop", "brpop"], 'l', "rpop", Changed),
    (&["linsert", "lrem"], 'l', "", Counted),
    (&["lset"], 'l', "", Always),
    (&["sort"], 'l', "sortstore", Stored),
    (&["ltrim", "lmpop", "blmpop", "lmove", "blmove", "rpoplpush", "brpoplpush"], 'l', "", Special),
    (&["hset", "hmset"], 'h', "hset", Always),
    (&["hsetnx"], 'h', "hset", Counted),
    (&["hincrby", "hincrbyfloat"], 'h', "", Always),
    (&["hdel"], 'h', "", Counted),
    (&["sadd", "srem"], 's', "", Counted),
    (&["spop"], 's', "", Changed),
    (&["smove"], 's', "", Special),
    (&["sinterstore", "sunionstore", "sdiffstore"], 's', "", Stored),
    (&["zadd", "zmpop", "bzmpop"], 'z', "", Special),
    (&["geoadd"], 'z', "zadd", Changed),
    (&["zincrby"], 'z', "zincr", Changed),
    (&["zrem", "zremrangebyrank", "zremrangebyscore", "zremrangebylex"], 'z', "", Counted),
    (&["zpopmin", "bzpopmin"], 'z', "zpopmin", Changed),
    (&["zpopmax", "bzpopmax"], 'z', "zpopmax", Changed),
    (&["zunionstore", "zinterstore", "zdiffstore", "zrangestore"], 'z', "", Stored),
    (&["geosearchstore"], 'z', "", Stored),
    (&["georadius", "georadiusbymember"], 'z', "georadiusstore", Stored),
    (&["xadd"], 't', "", Special),
    (&["xtrim", "xdel"], 't', "", Counted),
    (&["xsetid"], 't', "", Always),
    (&["xgroup|create"], 't', "xgroup-create", Always),
    (&["xgroup|setid"], 't', "xgroup-setid", Always),
    (&["xgroup|destroy"], 't', "xgroup-destroy", Counted),
    (&["xgroup|createconsumer"], 't', "xgroup-createconsumer", Counted),
    (&["xgroup|delconsumer"], 't', "xgroup-delconsumer", Signalled),
];

/// The letter of its class, its name, and its key.
type Event = (char, &'static str, UserKey);

/// What is stored under a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Absent,
    /// A record that the cleaner has not purged yet.
    Expired,
    Live,
}

/// The events of one command that has succeeded.
struct Derivation<'a, 'e> {
    draft: &'a Draft<'e>,
    statement: &'a Statement,
    /// The keys that it names, in order.
    named: &'a [UserKey],
    /// What they were before it; a key is live from its first event on.
    before: HashMap<&'a [u8], Presence>,
    /// Of XADD, the length of the stream before it.
    length: u64,
    /// The keys that it has changed, each once.
    changed: Vec<&'a UserKey>,
    events: Vec<Event>,
}

impl Run<'_> {
    /// Runs a data command, and sends its events if the entry takes effect.
    pub(super) fn run_and_notify(&mut self, statement: &Statement) -> CommandResult {
        let Statement { namespace, command, args } = statement;
        let classes = self.evaluator.services.events.get();
        if !classes.selects_any() || !command.is_write() {
            return self.draft.run(statement);
        }
        let named: Vec<UserKey> =
            keys(command.keys, args).map(|key| UserKey::new(*namespace, key.clone())).collect();
        let before = named.iter().map(|it| (&it.key[..], presence(&self.draft, it))).collect();
        let stream = named.first().filter(|_| command.name == "xadd");
        let length = stream.map_or(0, |key| stream_length(&self.draft, key));
        let mark = self.draft.mark();
        let reply = self.draft.run(statement)?;
        let (draft, mut seen) = (&self.draft, HashSet::new());
        let changes = draft.changes_since(mark).iter();
        let changed = changes.filter(|it| seen.insert((it.namespace, it.key.clone()))).collect();
        let events = Vec::new();
        let derivation =
            Derivation { draft, statement, named: &named, before, length, changed, events };
        for event in derivation.derive(&reply, !draft.signals_since(mark).is_empty()) {
            self.notify(classes, &event);
        }
        Ok(reply)
    }

    /// Sends `expired` for keys that the cleaner has purged.
    pub(super) fn notify_expired(&mut self, namespace: u32, purged: &[Bytes]) {
        let classes = self.evaluator.services.events.get();
        for key in purged {
            self.notify(classes, &('x', "expired", UserKey::new(namespace, key.clone())));
        }
    }

    fn notify(&mut self, classes: EventClasses, (class, name, key): &Event) {
        if !classes.has(*class) {
            return;
        }
        let services = &*self.evaluator.services;
        let (namespace, is_local) =
            (services.databases.owner(key.namespace), services.cluster_mode);
        let index = services.databases.index(key.namespace);
        let (name, key) = (name.as_bytes(), &key.key[..]);
        for (letter, kind, subject, text) in [('K', "space", key, name), ('E', "event", name, key)]
        {
            if classes.has(letter) {
                let prefix = format!("__key{kind}@{index}__:");
                let channel = Bytes::from([prefix.as_bytes(), subject].concat());
                // An argument shares the connection's read buffer.
                let payload = Bytes::copy_from_slice(text);
                self.send(Message { namespace, is_sharded: false, channel, payload }, is_local);
            }
        }
    }
}

impl Derivation<'_, '_> {
    fn derive(mut self, reply: &Reply, has_signals: bool) -> Vec<Event> {
        let (named, name) = (self.named, self.statement.command.name);
        for key in named {
            if self.was(key) == Presence::Expired && presence(self.draft, key) != Presence::Expired
            {
                self.before.insert(&key.key[..], Presence::Absent);
                self.events.push(('x', "expired", key.clone()));
            }
        }
        let row = EVENTS.iter().find(|(names, ..)| names.contains(&name));
        let (Some(&(_, class, event, rule)), Some(first)) = (row, named.first()) else {
            return self.events;
        };
        let event = if event.is_empty() { name } else { event };
        match rule {
            Always => self.add(class, event, first),
            Counted if is_positive(reply) => self.add(class, event, first),
            Signalled if has_signals => self.add(class, event, first),
            Counted | Signalled => {}
            Changed => self.add_changed(class, event),
            Stored => {
                for key in self.changed.clone() {
                    self.add_stored(class, event, key);
                }
            }
            Special => self.special(first, reply),
        }
        self.events
    }

    /// The commands whose events depend on their arguments, or concern two keys.
    fn special(&mut self, first: &UserKey, reply: &Reply) {
        let (statement, named) = (self.statement, self.named);
        let (name, args) = (statement.command.name, &statement.args[..]);
        let (second, has_changed) = (named.get(1).unwrap_or(first), !self.changed.is_empty());
        match name {
            "expire" | "pexpire" | "expireat" | "pexpireat" if is_positive(reply) => {
                self.add_stored('g', "expire", first);
            }
            "ltrim" if self.was(first) == Presence::Live => self.add('l', name, first),
            "lmove" | "blmove" | "rpoplpush" | "brpoplpush" if matches!(reply, Reply::Bulk(_)) => {
                let is_left = |at: usize| args.get(at).is_some_and(|word| args::is(word, "LEFT"));
                let (from_left, to_left) =
                    if name.ends_with("move") { (is_left(3), is_left(4)) } else { (false, true) };
                self.add('l', if to_left { "lpush" } else { "rpush" }, second);
                self.add('l', if from_left { "lpop" } else { "rpop" }, first);
            }
            _ if !has_changed => {}
            "set" | "setex" | "psetex" => {
                self.add_stored('$', "set", first);
                let is_unit = |word: &Bytes| args::ExpiryUnit::keyword(word).is_some();
                let expires = name != "set" || args::rest(args, 3).iter().any(is_unit);
                if expires && self.exists(first) {
                    self.add('g', "expire", first);
                }
            }
            "mset" | "msetnx" => named.iter().for_each(|key| self.add('$', "set", key)),
            "getex" if args.len() == 3 => self.add('g', "persist", first),
            "getex" => self.add_stored('g', "expire", first),
            "rename" | "renamenx" => self.transfer(first, Some("rename_from"), "rename_to"),
            "move" => self.transfer(first, Some("move_from"), "move_to"),
            "copy" => self.transfer(first, None, "copy_to"),
            // Its key is new even if it replaces one.
            "restore" if self.exists(first) => {
                self.events.extend([('n', "new", first.clone()), ('g', name, first.clone())]);
            }
            "restore" => self.events.push(('g', "del", first.clone())),
            "smove" if first != second => {
                self.add('s', "srem", first);
                if self.changed.contains(&second) {
                    self.add('s', "sadd", second);
                }
            }
            "lmpop" | "blmpop" | "zmpop" | "bzmpop" => {
                let at = named.len() + if name.starts_with('b') { 3 } else { 2 };
                let end = args.get(at).map(|word| word.to_ascii_lowercase()).unwrap_or_default();
                match end.as_slice() {
                    b"left" => self.add_changed('l', "lpop"),
                    b"right" => self.add_changed('l', "rpop"),
                    b"min" => self.add_changed('z', "zpopmin"),
                    _ => self.add_changed('z', "zpopmax"),
                }
            }
            "zadd" => self.add('z', if is_increment(args) { "zincr" } else { "zadd" }, first),
            "xadd" => {
                self.add('t', name, first);
                if stream_length(self.draft, first) <= self.length {
                    self.add('t', "xtrim", first);
                }
            }
            _ => {}
        }
    }

    /// A value has gone to another key or database. Its target is new even if it replaces a key.
    fn transfer(&mut self, source: &UserKey, from: Option<&'static str>, to: &'static str) {
        let Some(target) = self.changed.iter().copied().find(|key| *key != source) else { return };
        self.events.push(('n', "new", target.clone()));
        self.events.extend(from.map(|from| ('g', from, source.clone())));
        self.events.push(('g', to, target.clone()));
    }

    fn add_changed(&mut self, class: char, event: &'static str) {
        for key in self.changed.clone() {
            self.add(class, event, key);
        }
    }

    fn add_stored(&mut self, class: char, event: &'static str, key: &UserKey) {
        if self.exists(key) {
            self.add(class, event, key);
        } else {
            self.events.push(('g', "del", key.clone()));
        }
    }

    /// Adds an event, with `new` before it or `del` behind it if the key has come or gone.
    fn add(&mut self, class: char, event: &'static str, key: &UserKey) {
        let exists = self.exists(key);
        let before = self.before.get_mut(&key.key[..]);
        if let Some(before) = before.filter(|it| exists && **it != Presence::Live) {
            *before = Presence::Live;
            self.events.push(('n', "new", key.clone()));
        }
        self.events.push((class, event, key.clone()));
        if !exists {
            self.events.push(('g', "del", key.clone()));
        }
    }

    fn was(&self, key: &UserKey) -> Presence {
        self.before.get(&key.key[..]).copied().unwrap_or(Presence::Absent)
    }

    fn exists(&self, key: &UserKey) -> bool {
        presence(self.draft, key) == Presence::Live
    }
}

/// A key that cannot be read counts as absent; the command itself reports the error.
fn presence(draft: &Draft<'_>, key: &UserKey) -> Presence {
    let view = draft.view(key.namespace);
    match view.exists(&key.key) {
        Ok(true) => Presence::Live,
        Ok(false) if matches!(view.read().get(Family::Metadata, &key.metadata()), Ok(Some(_))) => {
            Presence::Expired
        }
        _ => Presence::Absent,
    }
}

fn stream_length(draft: &Draft<'_>, key: &UserKey) -> u64 {
    let stream = draft.view(key.namespace).collection(&key.key, DataType::Stream);
    stream.ok().flatten().map_or(0, |stream| stream.size())
}

fn is_positive(reply: &Reply) -> bool {
    matches!(reply, Reply::Integer(1..))
}

/// Whether ZADD has the option INCR. It then has one member, which may be that word too.
fn is_increment(words: &Args) -> bool {
    let is_option =
        |word: &&Bytes| ["NX", "XX", "GT", "LT", "CH", "INCR"].iter().any(|it| args::is(word, it));
    args::rest(words, 2).iter().take_while(is_option).any(|word| args::is(word, "INCR"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::table;

    #[test]
    fn every_write_has_one_row_or_is_known_to_be_silent() {
        let silent =
            ["flushall", "flushdb", "swapdb", "xack", "xautoclaim", "xclaim", "xreadgroup"];
        for command in table::all().filter(|command| command.is_write()) {
            let rows = EVENTS.iter().filter(|(names, ..)| names.contains(&command.name)).count();
            assert_eq!(rows, usize::from(!silent.contains(&command.name)), "{}", command.name);
        }
    }
}
