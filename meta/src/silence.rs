//! How long stores were silent under earlier leaders.
//!
//! Heartbeats are only in the leader's memory. So that a change of the leader does not restart
//! `down_after`, the leader writes the record of every store that it hears again at intervals. The
//! revision of a record is the time of its last write, so a silent store's record falls behind:
//!
//! ```text
//!   store 1   written 12:20
//!   store 2   written 12:19
//!   store 3   written 12:05     silent for 15 minutes, less one interval
//! ```
//!
//! Records are compared with each other and not with the clock. Otherwise every store would count
//! as down after a long outage of the meta servers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use neokv_encoding::meta::Name;
use neokv_encoding::{hlc, level};

use crate::cluster::Settings;
use crate::decide::levels;
use crate::records::Records;

/// How often a record is renewed within `down_after`.
const RENEWALS: u32 = 30;

/// A time without renewals is an outage if it exceeds this fraction of `down_after`.
const OUTAGE_SHARE: u32 = 4;

/// How late a renewal may be: it waits for a heartbeat, and then for the next write of the marks.
const DELAY: Duration = Duration::from_secs(4);

fn written(records: &Records, store: u64) -> Duration {
    Duration::from_millis(hlc::ms(records.revision(Name::Store(store))))
}

fn newest(records: &Records) -> Duration {
    records.stores().map(|(id, _)| written(records, id)).max().unwrap_or_default()
}

/// The time after which a heartbeat of a store renews its record.
pub(crate) fn renewal_due(records: &Records, store: u64, settings: &Settings) -> Duration {
    written(records, store).saturating_add(settings.down_after / RENEWALS)
}

/// By store: for how long earlier leaders had not heard it, at least.
pub(crate) fn recorded(records: &Records, settings: &Settings) -> BTreeMap<u64, Duration> {
    if levels::active(records) < level::STORE_RENEWAL {
        return BTreeMap::new();
    }
    let newest = newest(records);
    let overdue = |id| newest.saturating_sub(renewal_due(records, id, settings));
    records.stores().map(|(id, _)| (id, overdue(id).saturating_sub(DELAY))).collect()
}

/// The stores that were heard until the meta servers went down, if that is long ago. The new leader
/// renews their records unheard. Otherwise the outage would count against those that start last.
pub(crate) fn before_outage(
    records: &Records,
    settings: &Settings,
    now: Duration,
) -> BTreeSet<u64> {
    let is_long_ago =
        now.saturating_sub(newest(records)) > settings.down_after / OUTAGE_SHARE + DELAY;
    let heard = recorded(records, settings).into_iter().filter(|(_, silent)| silent.is_zero());
    if is_long_ago { heard.map(|(id, _)| id).collect() } else { BTreeSet::new() }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::meta::Stored;
    use neokv_encoding::meta::proto::{self, record::Kind};

    use super::*;

    fn records(level: u32, written_at: [u64; 3]) -> Records {
        let mut records = Records::default();
        let mut put = |name, kind, second: u64| {
            let record = proto::Record { kind: Some(kind) };
            records.set(name, Some(Stored { revision: (second * 1000) << 16, record }));
        };
        put(Name::Cluster, Kind::Cluster(proto::Cluster { level, ..Default::default() }), 9000);
        for (id, second) in (1..).zip(written_at) {
            put(Name::Store(id), Kind::Store(proto::Store::default()), second);
        }
        records
    }

    fn silent_seconds(level: u32, written_at: [u64; 3]) -> Vec<u64> {
        let silent = recorded(&records(level, written_at), &Settings::default());
        silent.values().map(Duration::as_secs).collect()
    }

    #[test]
    fn an_outage_excuses_the_stores_that_were_heard_until_then() {
        let records = records(6, [1200, 1137, 300]);
        let at =
            |second| before_outage(&records, &Settings::default(), Duration::from_secs(second));
        assert_eq!((at(1300), at(5000)), ([].into(), [1, 2].into()));
    }

    #[test]
    fn only_a_store_that_has_missed_a_renewal_was_silent() {
        assert_eq!(silent_seconds(6, [1200, 1137, 300]), [0, 0, 836]);
        assert_eq!(silent_seconds(5, [1200, 1137, 300]), [0; 0], "earlier releases do not renew");
    }
}
