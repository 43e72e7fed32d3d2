//! The audit trail: who changed what. It is part of the catalog, so a record is written atomically
//! with its change, and is backed up and restored with it.
//!
//! The trail has three shares of [`SHARE_BYTES`]: for the operator's tools, for Redis clients of
//! namespace 0, and for those of all other namespaces. A record evicts only records of its own
//! share, and among tenants those of the namespace that holds the most.

use std::collections::BTreeMap;

use prost::Message;

/// Maximum encoded size of the records of one share.
pub const SHARE_BYTES: usize = 128 << 10;

/// Maximum length of a record's detail, in bytes.
const DETAIL_BYTES: usize = 512;

/// Maximum length of its other texts.
const TEXT_BYTES: usize = 128;

/// Upper bound of a record's size in the trail.
const RECORD_BYTES: usize = DETAIL_BYTES + 4 * TEXT_BYTES + 64;

/// Who has asked for a change.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Actor {
    /// The namespace of a Redis client; absent for a tool.
    #[prost(uint32, optional, tag = "1")]
    pub namespace: Option<u32>,
    /// The user as which a Redis client has authenticated, or the name that a tool claims.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The address of the connection; empty if there was none.
    #[prost(string, tag = "3")]
    pub address: String,
    /// The SHA-256 of a tool's verified TLS certificate, in hex; empty without one.
    #[prost(string, tag = "4")]
    pub certificate: String,
}

/// One change. It holds no secret, key or value.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Record {
    /// Milliseconds since 1970.
    #[prost(uint64, tag = "1")]
    pub time_ms: u64,
    /// Who has asked for it.
    #[prost(message, required, tag = "2")]
    pub actor: Actor,
    /// The kind of change, such as `store drain`.
    #[prost(string, tag = "3")]
    pub action: String,
    /// What it has changed.
    #[prost(string, tag = "4")]
    pub detail: String,
}

impl Record {
    /// A record whose texts are cut to their limits.
    pub fn new(time_ms: u64, actor: &Actor, action: &str, detail: &str) -> Record {
        let actor = Actor {
            namespace: actor.namespace,
            name: cut(&actor.name, TEXT_BYTES),
            address: cut(&actor.address, TEXT_BYTES),
            certificate: cut(&actor.certificate, TEXT_BYTES),
        };
        let (action, detail) = (cut(action, TEXT_BYTES), cut(detail, DETAIL_BYTES));
        Record { time_ms, actor, action, detail }
    }

    /// Equal for the records of one share.
    fn share(&self) -> Option<bool> {
        self.actor.namespace.map(|namespace| namespace != 0)
    }

    /// Its size in the trail, with its tag and length.
    fn bytes(&self) -> usize {
        self.encoded_len().saturating_add(3)
    }
}

fn cut(text: &str, limit: usize) -> String {
    if text.len() <= limit {
        return text.to_owned();
    }
    let kept = text.char_indices().take_while(|(at, it)| at + it.len_utf8() + 3 <= limit);
    kept.map(|(_, it)| it).chain("...".chars()).collect()
}

/// The newest records.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Trail {
    /// In the order of their changes.
    #[prost(message, repeated, tag = "1")]
    pub records: Vec<Record>,
    /// How many were evicted.
    #[prost(uint64, tag = "2")]
    pub evicted: u64,
}

impl Trail {
    /// Adds a record, and evicts old ones if its share is full.
    pub fn push(&mut self, record: Record) {
        let share = record.share();
        self.records.push(record);
        self.trim(share);
    }

    /// Whether it records the removal of this namespace.
    pub fn has_removal(&self, namespace: u32) -> bool {
        self.removal_ms(namespace).is_some()
    }

    /// Whether it records that removal, or may have evicted the record.
    pub fn may_have_removal(&self, namespace: u32) -> bool {
        self.latest_removal_ms(namespace).is_some()
    }

    /// The latest time at which this namespace may have been removed; `None` if it never was.
    pub(crate) fn latest_removal_ms(&self, namespace: u32) -> Option<u64> {
        self.removal_ms(namespace).or_else(|| {
            // `evicted` counts all shares, but one that has evicted a record stays nearly full.
            let has_evicted = self.evicted > 0 && self.tool_bytes() > SHARE_BYTES - RECORD_BYTES;
            self.tool_records().next().filter(|_| has_evicted).map(|oldest| oldest.time_ms)
        })
    }

    fn removal_ms(&self, namespace: u32) -> Option<u64> {
        let detail = format!("namespace {namespace}");
        let is_removal = |it: &&Record| it.action == "namespace remove" && it.detail == detail;
        self.records.iter().filter(is_removal).map(|it| it.time_ms).max()
    }

    /// The records of the tools' share, oldest first.
    pub(crate) fn tool_records(&self) -> impl Iterator<Item = &Record> {
        self.records.iter().filter(|record| record.share().is_none())
    }

    /// The size of the tools' share.
    pub(crate) fn tool_bytes(&self) -> usize {
        self.tool_records().map(Record::bytes).sum()
    }

    /// Puts the records of an earlier trail before these. Doing that twice changes nothing.
    pub(crate) fn prepend(&mut self, earlier: &Trail) {
        let known: std::collections::BTreeSet<&Record> = self.records.iter().collect();
        let missing = earlier.records.iter().filter(|record| !known.contains(record));
        self.records = missing.chain(&self.records).cloned().collect();
        self.evicted = self.evicted.max(earlier.evicted);
        [None, Some(false), Some(true)].into_iter().for_each(|share| self.trim(share));
    }

    fn trim(&mut self, share: Option<bool>) {
        let mut held = BTreeMap::<Option<u32>, usize>::new();
        for record in self.records.iter().filter(|record| record.share() == share) {
            *held.entry(record.actor.namespace).or_default() += record.bytes();
        }
        while held.values().sum::<usize>() > SHARE_BYTES
            && let Some((namespace, bytes)) = held.iter_mut().max_by_key(|(_, bytes)| **bytes)
            && let Some(at) = self.records.iter().position(|it| it.actor.namespace == *namespace)
        {
            *bytes = bytes.saturating_sub(self.records.remove(at).bytes());
            self.evicted = self.evicted.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(time_ms: u64, namespace: Option<u32>) -> Record {
        let actor = Actor { namespace, name: "é".repeat(500), ..Actor::default() };
        Record::new(time_ms, &actor, "a", &"x".repeat(5000))
    }

    #[test]
    fn a_trail_has_these_bytes() {
        let (name, address, certificate) = ("n".into(), "a".into(), "c".into());
        let actor = Actor { namespace: Some(0), name, address, certificate };
        let trail = Trail { records: vec![Record::new(9, &actor, "x", "y")], evicted: 7 };
        let bytes = b"\x0a\x15\x08\x09\x12\x0b\x08\x00\x12\x01n\x1a\x01a\x22\x01c\
            \x1a\x01x\x22\x01y\x10\x07";
        assert_eq!(trail.encode_to_vec(), bytes);
    }

    #[test]
    fn a_flood_evicts_only_its_own_records() {
        let actors = [None, Some(0), Some(1), Some(2)];
        for flooder in actors {
            let mut trail = Trail::default();
            actors.into_iter().for_each(|actor| trail.push(record(0, actor)));
            (1..=400).for_each(|time| trail.push(record(time, flooder)));
            let first = trail.records.iter().filter(|it| it.time_ms == 0);
            let others = actors.into_iter().filter(|actor| *actor != flooder);
            assert!(first.map(|it| it.actor.namespace).eq(others));
            assert_eq!(trail.records.last(), Some(&record(400, flooder)));
            assert_eq!(trail.records.len() as u64 + trail.evicted, 404);
            assert_eq!(trail.may_have_removal(7), flooder.is_none());
            assert!((SHARE_BYTES..SHARE_BYTES + 3000).contains(&trail.encoded_len()));
        }
    }

    #[test]
    fn a_restored_trail_is_added_once_and_evicted_first() {
        let (mut earlier, mut trail) = (Trail::default(), Trail::default());
        (0..3).for_each(|time| earlier.push(record(time, None)));
        trail.push(record(1000, None));
        trail.prepend(&earlier);
        trail.prepend(&earlier);
        assert!(trail.records.iter().map(|it| it.time_ms).eq([0, 1, 2, 1000]));
        (3..400).for_each(|time| earlier.push(record(time, None)));
        trail.prepend(&earlier);
        assert!(trail.encoded_len() <= SHARE_BYTES + 10);
        assert_eq!(trail.records.last(), Some(&record(1000, None)));
    }
}
