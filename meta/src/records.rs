//! All records of the meta servers, as of one instant, and drafts of changes to them.
//!
//! ```text
//!   Records    {meta}ids     revision 40   next 1000
//!            {meta}store/3 revision 71   h:16379 …
//!              │ a function looks, decides, and writes down
//!              ▼
//!   Draft    expect  {meta}ids     still 40        what it has seen
//!            put     {meta}ids     next 2000       what shall change
//!              │ one write: all of it, or nothing if somebody else was faster
//!              ▼
//!   Records    {meta}ids     revision 97   next 2000
//! ```
//!
//! So a decision is a plain function of a [`Records`], which tests call without a server. The Raft
//! log holds only its outcome: two releases that decide otherwise still apply entries alike.

use std::collections::BTreeMap;
use std::sync::Arc;

use neokv_encoding::DecodeError;
use neokv_encoding::catalog::{self, Catalog};
use neokv_encoding::meta::proto::record::Kind;
use neokv_encoding::meta::proto::{self, Change, Expect, Record, Write};
use neokv_encoding::meta::{Name, Stored};
use neokv_encoding::region::Descriptor;

/// All records, as of one instant.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Records {
    records: BTreeMap<Name, Arc<Stored>>,
}

impl Records {
    /// Replaces a record, or removes it.
    pub fn set(&mut self, name: Name, record: Option<Stored>) {
        match record {
            Some(record) => self.records.insert(name, Arc::new(record)),
            None => self.records.remove(&name),
        };
    }

    /// The revision of a record; 0 if there is none.
    pub fn revision(&self, name: Name) -> u64 {
        self.records.get(&name).map_or(0, |stored| stored.revision)
    }

    /// Every record, by name.
    pub fn records(&self) -> impl Iterator<Item = (Name, &Stored)> {
        self.records.iter().map(|(name, stored)| (*name, &**stored))
    }

    fn kind(&self, name: Name) -> Option<&Kind> {
        self.records.get(&name)?.record.kind.as_ref()
    }

    /// Records between two names, both included.
    fn range(&self, first: Name, last: Name) -> impl Iterator<Item = (Name, &Kind)> {
        let records = self.records.range(first..=last);
        records.filter_map(|(name, stored)| Some((*name, stored.record.kind.as_ref()?)))
    }

    /// The cluster, once it is made.
    pub fn cluster(&self) -> Option<&proto::Cluster> {
        match self.kind(Name::Cluster)? {
            Kind::Cluster(cluster) => Some(cluster),
            _ => None,
        }
    }

    /// The first id that nobody has been given. Ids begin with 1.
    pub fn next_id(&self) -> u64 {
        match self.kind(Name::Ids) {
            Some(Kind::Ids(ids)) => ids.next.max(1),
            _ => 1,
        }
    }

    /// Timestamps of this millisecond and of later ones have not been handed out.
    pub fn time_until_ms(&self) -> u64 {
        match self.kind(Name::Time) {
            Some(Kind::Time(time)) => time.until_ms,
            _ => 0,
        }
    }

    /// A store.
    pub fn store(&self, id: u64) -> Option<&proto::Store> {
        match self.kind(Name::Store(id))? {
            Kind::Store(store) => Some(store),
            _ => None,
        }
    }

    /// Every store, those that have left too.
    pub fn stores(&self) -> impl Iterator<Item = (u64, &proto::Store)> {
        let stores = self.range(Name::Store(0), Name::Store(u64::MAX));
        stores.filter_map(|(name, kind)| match (name, kind) {
            (Name::Store(id), Kind::Store(store)) => Some((id, store)),
            _ => None,
        })
    }

    /// A Region, as it was last reported.
    pub fn region(&self, id: u64) -> Option<Descriptor> {
        match self.kind(Name::Region(id))? {
            Kind::Region(region) => Descriptor::decode(&region.descriptor).ok(),
            _ => None,
        }
    }

    /// Every Region, as it was last reported. Two may overlap for a moment after a split or a
    /// merge: the one with the greater version is right about their slots.
    pub fn regions(&self) -> impl Iterator<Item = Descriptor> {
        // The record of Region 0 is the catalog.
        let regions = self.range(Name::Region(1), Name::Region(u64::MAX));
        regions.filter_map(|(_, kind)| match kind {
            Kind::Region(region) => Descriptor::decode(&region.descriptor).ok(),
            _ => None,
        })
    }

    /// The operator of a Region, if one is under way.
    pub fn operator(&self, region: u64) -> Option<&proto::Operator> {
        match self.kind(Name::Operator(region))? {
            Kind::Operator(operator) => Some(operator),
            _ => None,
        }
    }

    /// Every operator under way, by Region.
    pub fn operators(&self) -> impl Iterator<Item = (u64, &proto::Operator)> {
        let operators = self.range(Name::Operator(0), Name::Operator(u64::MAX));
        operators.filter_map(|(name, kind)| match (name, kind) {
            (Name::Operator(region), Kind::Operator(operator)) => Some((region, operator)),
            _ => None,
        })
    }

    /// The Regions that operators work on: their own, and the targets of merges.
    pub fn busy_regions(&self) -> impl Iterator<Item = u64> {
        self.operators().flat_map(|(region, operator)| {
            let targets = operator.steps.iter().filter_map(|step| match step.kind {
                Some(proto::step::Kind::MergeInto(target)) => Some(target),
                _ => None,
            });
            targets.chain([region])
        })
    }

    /// Every namespace.
    pub fn namespaces(&self) -> impl Iterator<Item = (u32, &proto::Namespace)> {
        let namespaces = self.range(Name::Namespace(0), Name::Namespace(u32::MAX));
        namespaces.filter_map(|(name, kind)| match (name, kind) {
            (Name::Namespace(id), Kind::Namespace(namespace)) => Some((id, namespace)),
            _ => None,
        })
    }

    /// The catalog.
    pub(crate) fn catalog(&self) -> Result<Catalog, DecodeError> {
        Catalog::from_record(self.kind(catalog::RECORD))
    }

    /// Whether there is a token or an ACL user.
    pub(crate) fn has_credentials(&self) -> bool {
        self.records.keys().any(|name| holds_credentials(*name, self.kind(*name)))
    }

    /// Every meta server that came in place of another one, the newest last.
    pub fn servers(&self) -> impl Iterator<Item = (u64, &proto::Server)> {
        let servers = self.range(Name::Server(0), Name::Server(u64::MAX));
        servers.filter_map(|(name, kind)| match (name, kind) {
            (Name::Server(id), Kind::Server(server)) => Some((id, server)),
            _ => None,
        })
    }
}

/// Whether a catalog has an ACL user, in any namespace.
pub fn has_users(catalog: &Catalog) -> bool {
    catalog.namespaces().any(|id| catalog.entries(id, catalog::USERS).next().is_some())
}

fn holds_credentials(name: Name, record: Option<&Kind>) -> bool {
    match record {
        Some(Kind::Namespace(namespace)) => !namespace.token_sha256.is_empty(),
        _ => name == catalog::RECORD && Catalog::from_record(record).is_ok_and(|it| has_users(&it)),
    }
}

/// A change that is being decided on, and what it rests on.
///
/// Looking is noted only where [`expect`](Self::expect) or a change names the record: what a
/// decision rests on besides what it changes, its author must name.
#[derive(Debug)]
pub struct Draft<'s> {
    records: &'s Records,
    expected: BTreeMap<Name, u64>,
    changes: BTreeMap<Name, Option<Kind>>,
}

impl<'s> Draft<'s> {
    /// No change yet, for records as they are here.
    pub fn new(records: &'s Records) -> Draft<'s> {
        Draft { records, expected: BTreeMap::new(), changes: BTreeMap::new() }
    }

    /// The records that the draft is made for.
    pub fn records(&self) -> &'s Records {
        self.records
    }

    /// The change takes effect only if this record is still the same, or still missing.
    pub fn expect(&mut self, name: Name) {
        self.expected.insert(name, self.records.revision(name));
    }

    /// Replaces a record, if it is still the same.
    pub fn put(&mut self, name: Name, kind: Kind) {
        self.expect(name);
        self.changes.insert(name, Some(kind));
    }

    /// Removes a record, if it is still the same.
    pub fn remove(&mut self, name: Name) {
        self.expect(name);
        self.changes.insert(name, None);
    }

    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Whether a record would differ afterwards.
    pub(crate) fn changes_anything(&self) -> bool {
        self.changes.iter().any(|(name, new)| new.as_ref() != self.records.kind(*name))
    }

    /// Whether it brings the cluster's first token or ACL user.
    pub(crate) fn adds_first_credentials(&self) -> bool {
        self.changes.iter().any(|(name, new)| holds_credentials(*name, new.as_ref()))
            && !self.records.has_credentials()
    }

    /// A record as it would be afterwards.
    pub(crate) fn outcome(&self, name: Name) -> Option<&Kind> {
        self.changes.get(&name).map_or_else(|| self.records.kind(name), Option::as_ref)
    }

    /// Asserts that ids, timestamps and epochs do not go back, so that none is used twice. The
    /// leader does that before it proposes: at apply, a breach would stop every meta server.
    pub(crate) fn assert_monotonic(&self) {
        for (name, new) in &self.changes {
            let is_monotonic = match (self.records.kind(*name), new) {
                (Some(Kind::Ids(old)), Some(Kind::Ids(new))) => new.next >= old.next,
                (Some(Kind::Time(old)), Some(Kind::Time(new))) => new.until_ms >= old.until_ms,
                (Some(Kind::Ids(_) | Kind::Time(_) | Kind::Cluster(_)), None) => false,
                (Some(Kind::Region(old)), Some(Kind::Region(new))) => {
                    let epoch =
                        |it: &proto::Region| Some(Descriptor::decode(&it.descriptor).ok()?.epoch);
                    epoch(old).zip(epoch(new)).is_none_or(|(old, new)| {
                        new.version >= old.version && new.conf_ver >= old.conf_ver
                    })
                }
                _ => true,
            };
            assert!(is_monotonic, "record {name} would go back to {new:?}");
        }
    }

    /// The write that carries it out.
    pub fn into_write(self) -> Write {
        let expects = self.expected.into_iter();
        let changes = self.changes.into_iter();
        let record = |kind| Record { kind: Some(kind) };
        Write {
            expects: expects
                .map(|(name, revision)| Expect { name: name.to_string(), revision })
                .collect(),
            changes: changes
                .map(|(name, kind)| Change { name: name.to_string(), record: kind.map(record) })
                .collect(),
        }
    }
}
