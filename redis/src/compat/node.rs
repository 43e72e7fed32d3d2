//! Deprecated names of earlier releases. Each deprecation note names the replacement.

/// Deprecated: use `neokv_redis::disk`.
pub mod disk {
    former_names! {
        DiskGuard = crate::disk::DiskGuard;
        Watcher = crate::disk::Watcher;
    }
}

/// Deprecated: use `neokv_redis::facts`.
pub mod facts {
    former_names! {
        Facts = crate::facts::Facts;
        Disk = crate::facts::DiskFacts;
        Expires = crate::facts::ExpiryFacts;
        Server = crate::facts::ServerFacts;
        Raft = crate::facts::RaftFacts;
        CommandStat = crate::stats::CommandCount;
    }
}

/// Deprecated: use `neokv_redis::identity`.
pub mod identity {
    former_names! {
        Names = crate::identity::NodeIdentity;
    }

    /// Former name of `neokv_redis::identity::random`.
    #[deprecated(note = "use `neokv_redis::identity::random`")]
    pub fn random() -> u64 {
        crate::identity::random()
    }
}
