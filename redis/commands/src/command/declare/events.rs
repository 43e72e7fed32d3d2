//! The keyspace events of a write, as its row derives them from the reply and the changed keys.
//!
//! A row says `events: Some(|it| it.if_counted('l', "lpush"))`, with the letter of the event's
//! class in `notify-keyspace-events`. The events `new`, `del` and `expired` follow from what the
//! keys were before. None of this runs in apply, or while notifications are off.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::{KeyType, decode_deadlines};
use neokv_resp::Reply;

use super::{Command, CommandGroup};
use crate::command::Args;
use crate::keyspace::View;

/// The letter of its class, its name, and its key.
pub type Event = (char, &'static str, UserKey);

/// What is stored under a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Absent,
    /// A record that the cleaner has not purged yet.
    Expired,
    /// The same, of a hash that has ended with its last field.
    Emptied,
    Live,
}

/// The keys that a write names, before it runs.
pub(crate) struct Before {
    command: &'static Command,
    named: Vec<UserKey>,
    /// A key is live from its first event on.
    presence: HashMap<Bytes, Presence>,
    /// Of a stream command, the length of its stream.
    length: u64,
    /// The keys that lack the part of which the row's `has_part` tells.
    lacking: Vec<UserKey>,
}

/// A write that has succeeded, and its events so far.
pub struct Events<'a> {
    pub(crate) args: &'a Args,
    pub(crate) reply: &'a Reply,
    /// The first key that it names.
    pub(crate) key: UserKey,
    /// The keys that it has changed, each once.
    pub(crate) changed: Vec<&'a UserKey>,
    /// Whether it has changed consumer groups.
    pub(crate) has_signals: bool,
    /// The hash fields that it has removed or replaced because their time had come.
    pub(crate) expired_fields: u64,
    /// The keys in which it has created the part of `has_part`, each once.
    created: Vec<UserKey>,
    view: View<'a>,
    before: Before,
    list: Vec<Event>,
}

impl Before {
    /// Reads the `keys` of a call.
    pub(crate) fn read<'k>(
        view: &View<'_>,
        command: &'static Command,
        args: &Args,
        keys: impl Iterator<Item = &'k Bytes>,
    ) -> Before {
        let named: Vec<_> = keys.map(|key| view.user_key(key)).collect();
        let presence = named.iter().map(|it| (it.key.clone(), presence(view, it))).collect();
        let stream = named.first().filter(|_| command.group == CommandGroup::Stream);
        let length = stream.map_or(0, |key| stream_length(view, key));
        let lacks = |it: &&UserKey| command.has_part.is_some_and(|has| !has(view, &it.key, args));
        let lacking = named.iter().filter(lacks).cloned().collect();
        Before { command, named, presence, length, lacking }
    }

    /// The events of the call, which has left `view` with these changes and signals.
    pub(crate) fn events(
        mut self,
        view: View<'_>,
        args: &Args,
        reply: &Reply,
        (changes, signals, expired_fields): (&[UserKey], &[UserKey], u64),
    ) -> Vec<Event> {
        let Some(key) = self.named.first().cloned() else { return Vec::new() };
        let command = self.command;
        let (mut created, mut seen) = (std::mem::take(&mut self.lacking), HashSet::new());
        let has_part = |key: &Bytes| command.has_part.is_some_and(|it| it(&view, key, args));
        created.retain(|it| has_part(&it.key) && seen.insert(it.key.clone()));
        let mut seen = HashSet::new();
        let changed = changes.iter().filter(|it| seen.insert((it.namespace, &it.key))).collect();
        let (has_signals, list) = (!signals.is_empty(), Vec::new());
        let mut it = Events {
            args,
            reply,
            key,
            changed,
            has_signals,
            expired_fields,
            created,
            view,
            before: self,
            list,
        };
        // An expired record that the write has replaced is gone before the write's own event.
        for key in &it.before.named {
            let events: &[_] = match it.was(key) {
                Presence::Expired => &[('x', "expired")],
                Presence::Emptied => &[('x', "hexpired"), ('g', "del")],
                Presence::Absent | Presence::Live => continue,
            };
            if presence(&view, key) != it.was(key) {
                it.before.presence.insert(key.key.clone(), Presence::Absent);
                it.list.extend(events.iter().map(|(class, name)| (*class, *name, key.clone())));
            }
        }
        command.events.inspect(|declared| declared(&mut it));
        it.list
    }
}

impl Events<'_> {
    /// For the first key, even if its value is the same as before.
    pub(crate) fn always(&mut self, class: char, event: &'static str) {
        self.add(class, event, &self.key.clone());
    }

    /// For the first key, if the condition holds.
    pub(crate) fn when(&mut self, condition: bool, class: char, event: &'static str) {
        if condition {
            self.always(class, event);
        }
    }

    /// For the first key, if the reply is a positive number.
    pub(crate) fn if_counted(&mut self, class: char, event: &'static str) {
        self.when(matches!(self.reply, Reply::Integer(1..)), class, event);
    }

    /// For each key that has changed.
    pub(crate) fn each_changed(&mut self, class: char, event: &'static str) {
        self.changed.clone().into_iter().for_each(|key| self.add(class, event, key));
    }

    /// For each key that has changed and exists. One that is gone gets only `del`.
    pub(crate) fn each_stored(&mut self, class: char, event: &'static str) {
        self.changed.clone().into_iter().for_each(|key| self.add_stored(class, event, key));
    }

    /// For each key in which the write has created the part of `has_part`.
    pub(crate) fn each_created(&mut self, class: char, event: &'static str) {
        std::mem::take(&mut self.created).iter().for_each(|key| self.push(class, event, key));
    }

    /// For each key that the command names, if any has changed.
    pub(crate) fn each_named(&mut self, class: char, event: &'static str) {
        if !self.changed.is_empty() {
            self.before.named.clone().iter().for_each(|key| self.add(class, event, key));
        }
    }

    /// Adds an event if the key exists, and `del` otherwise.
    pub(crate) fn add_stored(&mut self, class: char, event: &'static str, key: &UserKey) {
        if self.exists(key) { self.add(class, event, key) } else { self.push('g', "del", key) }
    }

    /// Adds an event, with `new` before it or `del` after it if the key has come or gone.
    pub(crate) fn add(&mut self, class: char, event: &'static str, key: &UserKey) {
        let exists = self.exists(key);
        let before = self.before.presence.get_mut(&key.key);
        if let Some(before) = before.filter(|it| exists && **it != Presence::Live) {
            *before = Presence::Live;
            self.push('n', "new", key);
        }
        self.push(class, event, key);
        if !exists {
            self.push('g', "del", key);
        }
    }

    /// Adds an event and nothing else.
    pub(crate) fn push(&mut self, class: char, event: &'static str, key: &UserKey) {
        self.list.push((class, event, key.clone()));
    }

    /// The last key that the command names.
    pub(crate) fn last_key(&self) -> UserKey {
        self.before.named.last().unwrap_or(&self.key).clone()
    }

    pub(crate) fn exists(&self, key: &UserKey) -> bool {
        presence(&self.view, key) == Presence::Live
    }

    /// The time of the write.
    pub(crate) fn now_ms(&self) -> u64 {
        self.view.now_ms()
    }

    /// Whether the first key existed before the write.
    pub(crate) fn existed(&self) -> bool {
        self.was(&self.key) == Presence::Live
    }

    /// Whether the stream of a stream command is longer than before.
    pub(crate) fn has_grown(&self) -> bool {
        stream_length(&self.view, &self.key) > self.before.length
    }

    /// Whether the stream of a stream command is shorter than before.
    pub(crate) fn has_shrunk(&self) -> bool {
        stream_length(&self.view, &self.key) < self.before.length
    }

    fn was(&self, key: &UserKey) -> Presence {
        self.before.presence.get(&key.key).copied().unwrap_or(Presence::Absent)
    }
}

/// A key that cannot be read counts as absent; the command itself reports the error.
fn presence(view: &View<'_>, key: &UserKey) -> Presence {
    match view.in_namespace(key.namespace).exists(&key.key) {
        Ok(true) => Presence::Live,
        Ok(false) if let Ok(Some(record)) = view.read().get(Family::Metadata, &key.metadata()) => {
            let is_emptied = decode_deadlines(&record).is_ok_and(|(_, it)| it.ends_with_fields());
            if is_emptied { Presence::Emptied } else { Presence::Expired }
        }
        _ => Presence::Absent,
    }
}

fn stream_length(view: &View<'_>, key: &UserKey) -> u64 {
    view.open(&key.key, KeyType::Stream).ok().flatten().map_or(0, |stream| stream.size())
}
