//! Deprecated names of earlier releases. `docs/upgrading.md` lists their replacements.

/// Deprecated: use `neokv_redis::disk`.
pub mod disk {
    /// Former name of `neokv_redis::disk::DiskGuard`.
    #[deprecated(note = "use `neokv_redis::disk::DiskGuard`")]
    pub type DiskGuard = crate::disk::DiskGuard;

    /// Former name of `neokv_redis::disk::Watcher`.
    #[deprecated(note = "use `neokv_redis::disk::Watcher`")]
    pub type Watcher = crate::disk::Watcher;
}

/// Deprecated: use `neokv_redis::facts`.
pub mod facts {
    /// Former name of `neokv_redis::facts::Facts`.
    #[deprecated(note = "use `neokv_redis::facts::Facts`")]
    pub type Facts = crate::facts::Facts;

    /// Former name of `neokv_redis::facts::DiskFacts`.
    #[deprecated(note = "use `neokv_redis::facts::DiskFacts`")]
    pub type Disk = crate::facts::DiskFacts;

    /// Former name of `neokv_redis::facts::ExpiryFacts`.
    #[deprecated(note = "use `neokv_redis::facts::ExpiryFacts`")]
    pub type Expires = crate::facts::ExpiryFacts;

    /// Former name of `neokv_redis::facts::ServerFacts`.
    #[deprecated(note = "use `neokv_redis::facts::ServerFacts`")]
    pub type Server = crate::facts::ServerFacts;

    /// Former name of `neokv_redis::facts::RaftFacts`.
    #[deprecated(note = "use `neokv_redis::facts::RaftFacts`")]
    pub type Raft = crate::facts::RaftFacts;

    /// Former name of `neokv_redis::stats::CommandCount`.
    #[deprecated(note = "use `neokv_redis::stats::CommandCount`")]
    pub type CommandStat = crate::stats::CommandCount;
}

/// Deprecated: use `neokv_redis::identity`.
pub mod identity {
    /// Former name of `neokv_redis::identity::NodeIdentity`.
    #[deprecated(note = "use `neokv_redis::identity::NodeIdentity`")]
    pub type Names = crate::identity::NodeIdentity;

    /// Former name of `neokv_redis::identity::random`.
    #[deprecated(note = "use `neokv_redis::identity::random`")]
    pub fn random() -> u64 {
        crate::identity::random()
    }
}
