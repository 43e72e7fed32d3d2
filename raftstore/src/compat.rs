//! Deprecated names of earlier releases. Each deprecation note names the replacement.

use crate::metrics::MetricKind;

// This shadows the trait `Sync` here and in `lib.rs`: write `std::marker::Sync` in both.
/// Former name of `neokv_raftstore::SyncMode`.
#[deprecated(note = "use `neokv_raftstore::SyncMode`")]
pub type Sync = crate::SyncMode;

impl MetricKind {
    /// Former name of [`Self::Distribution`].
    #[deprecated(note = "use `Distribution`")]
    #[expect(non_upper_case_globals, reason = "it replaces a variant")]
    pub const Histogram: MetricKind = MetricKind::Distribution;
}

#[cfg(test)]
mod tests {
    #![expect(deprecated, reason = "the deprecated names are under test")]

    use crate::{Config, Sync, SyncMode, metrics, transport};

    #[test]
    fn the_former_names_are_the_same_values() {
        let mut config = Config::new(1, "snapshots");
        config.sync = Sync::EverySecond;
        assert_eq!(config.sync, SyncMode::EverySecond);
        assert_eq!(metrics::Kind::Histogram, metrics::MetricKind::Distribution);
        assert!(!matches!(metrics::Kind::Gauge, metrics::Kind::Histogram));
        assert_eq!(transport::Kind::TransferLeader, transport::MessageKind::TransferLeader);
    }
}
