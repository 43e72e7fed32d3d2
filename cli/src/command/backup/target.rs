//! How `neokv_backup` reaches the servers that the command line names.

use std::path::Path;
use std::time::Duration;

use neokv_backup::error::BackupError;
use neokv_backup::target::{MetaStatus, MetaWriter};
use neokv_encoding::catalog::Catalog;
use neokv_inspect::Source;
use neokv_inspect::online::Session;
use neokv_meta::api::DescribeReply;
use neokv_meta::api::change_request::Change;

use crate::cluster::Cluster;
use crate::guard::WriteToken;
use crate::target::{About, Target};
use crate::{replay, server_catalog};

impl neokv_backup::target::Target for Target {
    fn place(&self) -> String {
        Target::place(self)
    }

    fn timeout(&self) -> Duration {
        self.cluster.timeout
    }

    fn asks_cluster(&self) -> Result<bool, BackupError> {
        Ok(Target::asks_cluster(self)?)
    }

    fn dir(&self) -> &Path {
        &self.dir
    }

    fn session(&self) -> Result<Option<Session>, BackupError> {
        Ok(Target::session(self, About::Store)?)
    }

    fn replay(&self, now_ms: u64) -> Result<Source, BackupError> {
        Ok(replay::open(&self.dir, now_ms)?.0)
    }

    fn server_catalog(&self, source: &Source) -> Result<Catalog, BackupError> {
        Ok(server_catalog::read(source, &self.dir)?)
    }

    fn session_with(&self, known: &DescribeReply, store: u64) -> Result<Session, BackupError> {
        Ok(Target::session_with(self, known, store)?)
    }

    fn session_at(&self, address: &str) -> Result<Session, BackupError> {
        Ok(self.cluster.session(address, &self.secret)?)
    }

    fn describe(&self) -> Result<DescribeReply, BackupError> {
        Ok(self.open_cluster()?.describe()?)
    }

    fn catalog(&self, cluster: u64) -> Result<Catalog, BackupError> {
        Ok(self.open_cluster()?.catalog(cluster)?)
    }

    fn meta_statuses(&self) -> Result<Vec<MetaStatus>, BackupError> {
        Ok(self.open_cluster()?.all_statuses())
    }
}

/// A cluster that may be changed.
pub(crate) struct Writable(pub Cluster, pub WriteToken);

impl MetaWriter for Writable {
    fn change(&self, change: Change) -> Result<(), BackupError> {
        Ok(self.0.change_step(change, &self.1)?)
    }

    fn put_catalog(&self, entries: &Catalog) -> Result<(), BackupError> {
        Ok(self.0.put_catalog(entries, &self.1)?)
    }
}
