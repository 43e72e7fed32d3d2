//! Which process may run as a store ([`neokv_raftstore::fence`] tells why that matters).
//!
//! Each heartbeat brings the mark of the store's own directory, and the marks that it has witnessed
//! of others. A store that joins must have all marks that are known of it. They are kept in the
//! leader's memory, and in the store's record too.

use std::collections::BTreeMap;

use neokv_encoding::meta::proto::{Lineage, Mark};

use crate::records::Records;

/// The marks that were reported since this server leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    /// By the store that they are about, and the store that reported them.
    reported: BTreeMap<(u64, u64), Mark>,
}

impl Marks {
    /// `witness` has reported a mark of `store`, which may be itself.
    pub(crate) fn report(&mut self, store: u64, witness: u64, mark: Mark) {
        self.reported.insert((store, witness), mark);
    }

    fn all(&self, store: u64, records: &Records) -> impl Iterator<Item = Mark> {
        let reported = self.reported.range((store, 0)..=(store, u64::MAX));
        reported.map(|(_, mark)| *mark).chain(records.store(store).and_then(|store| store.mark))
    }

    /// The newest mark of the process that has joined as `store` last.
    pub(crate) fn current(&self, store: u64, records: &Records) -> Option<Mark> {
        let own = self.reported.get(&(store, store)).copied();
        let run = own.or_else(|| records.store(store)?.mark)?;
        let of_run = self.all(store, records).filter(|mark| mark.is_same_run(&run));
        of_run.max_by_key(|mark| mark.sequence)
    }

    /// A mark that proves a directory stale, if there is one.
    pub(crate) fn missing(&self, store: u64, lineage: &Lineage, records: &Records) -> Option<Mark> {
        self.all(store, records).find(|mark| !lineage.contains(mark))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_witness_covers_what_a_store_did_not_report_itself() {
        let (mut marks, records) = (Marks::default(), Records::default());
        let mut copy = Lineage::default();
        copy.start(1, 0);
        let (reported, witnessed) = (copy.mark(500), copy.mark(501));
        copy.start(2, 500);
        marks.report(3, 3, reported);
        assert_eq!(marks.missing(3, &copy, &records), None);
        marks.report(3, 1, witnessed);
        assert_eq!(marks.missing(3, &copy, &records), Some(witnessed));
        assert_eq!(marks.current(3, &records), Some(witnessed));
        assert_eq!(marks.missing(4, &copy, &records), None);
    }
}
