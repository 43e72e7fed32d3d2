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

use std::collections::BTreeMap;
use std::time::Duration;

use neokv_encoding::meta::Name;
use neokv_encoding::{hlc, level};

use crate::cluster::Settings;
use crate::decide::levels;
use crate::records::Records;

/// How often a record is renewed within `down_after`.
const RENEWALS: u32 = 30;

/// How late a renewal may be: it waits for a heartbeat, and then for the next write of the marks.
const DELAY: Duration = Duration::from_secs(4);

fn written(records: &Records, store: u64) -> Duration {
    Duration::from_millis(hlc::ms(records.revision(Name::Store(store))))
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
    let stores = || records.stores().map(|(id, _)| id);
    let newest = stores().map(|id| written(records, id)).max().unwrap_or_default();
    let overdue = |id| newest.saturating_sub(renewal_due(records, id, settings));
    stores().map(|id| (id, overdue(id).saturating_sub(DELAY))).collect()
}

#[cfg(test)]
mod tests {
    use neokv_encoding::meta::Stored;
    use neokv_encoding::meta::proto::{self, record::Kind};

    use super::*;

    fn silent_seconds(level: u32, written_at: [u64; 3]) -> Vec<u64> {
        let mut records = Records::default();
        let mut put = |name, kind, second: u64| {
            let record = proto::Record { kind: Some(kind) };
            records.set(name, Some(Stored { revision: (second * 1000) << 16, record }));
        };
        put(Name::Cluster, Kind::Cluster(proto::Cluster { level, ..Default::default() }), 9000);
        for (id, second) in (1..).zip(written_at) {
            put(Name::Store(id), Kind::Store(proto::Store::default()), second);
        }
        recorded(&records, &Settings::default()).values().map(Duration::as_secs).collect()
    }

    #[test]
    fn only_a_store_that_has_missed_a_renewal_was_silent() {
        assert_eq!(silent_seconds(6, [1200, 1137, 300]), [0, 0, 836]);
        assert_eq!(silent_seconds(5, [1200, 1137, 300]), [0; 0], "earlier releases do not renew");
    }
}
