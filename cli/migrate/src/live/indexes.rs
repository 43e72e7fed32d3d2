//! The search indexes of a running source, where its snapshot does not have them.

use std::collections::BTreeSet;

use super::{Live, database_size, of_source};
use crate::error::MigrateError;
use crate::loader::Loader;
use crate::options::NOT_IN_0;
use crate::search::server::{Described, Server as _, is_forbidden};
use crate::search::{Index, Product};

/// How many databases Valkey has by default.
const DEFAULT_DATABASES: u64 = 16;

impl Live {
    /// The indexes that FT.INFO describes on a server.
    pub(crate) fn indexes(&self, address: &str) -> Result<Vec<Described>, MigrateError> {
        self.connect(address)?.indexes_with_synonyms().map_err(of_source)
    }

    /// The indexes of the other databases. Only valkey-search has such: RediSearch lists the same
    /// ones in each.
    pub(crate) fn indexes_outside_0(
        &self,
        address: &str,
    ) -> Result<Vec<(u64, Index)>, MigrateError> {
        let mut server = self.open(address)?;
        if !server.info("server")?.contains("valkey_version:") {
            return Ok(Vec::new());
        }
        // An index may be in a database that has no keys yet.
        let mut databases = BTreeSet::from_iter(0..DEFAULT_DATABASES);
        databases.extend(server.info("keyspace")?.lines().filter_map(database_size).map(|it| it.0));
        let mut all = Vec::new();
        for database in databases.into_iter().skip(1) {
            let selected = server.connection.call(&["SELECT", &database.to_string()]);
            // It has no more databases.
            if selected.map_err(of_source)?.is_error() {
                break;
            }
            let found = server.connection.indexes().map_err(of_source)?;
            let own = found.into_iter().filter(|it| it.product == Product::ValkeySearch);
            all.extend(own.map(|it| (database, it.index)));
        }
        Ok(all)
    }

    /// Hands `loader` the indexes of a server, unless they are going to come in its snapshot.
    pub(crate) fn copy_indexes(
        &self,
        address: &str,
        has_snapshot: bool,
        loader: &mut Loader<'_, '_>,
    ) -> Result<(), MigrateError> {
        let is_neokv = self.open(address)?.info("server")?.contains("neokv_version:");
        let outside = match self.indexes_outside_0(address) {
            // A snapshot names them itself, and the same failure follows in database 0.
            Err(error)
                if is_forbidden(&error) && (has_snapshot || loader.options.takes_indexes()) =>
            {
                Vec::new()
            }
            Err(error) if is_forbidden(&error) => return leave_out_unread(loader, &error, address),
            found => found?,
        };
        for (database, index) in outside {
            if loader.is_selected(database) {
                let why = format!("{} of database {database}: {NOT_IN_0}", index.in_words());
                loader.leave_out(why, address)?;
            }
        }
        if !loader.options.takes_indexes() {
            return Ok(());
        }
        let is_in_snapshot = has_snapshot && !is_neokv;
        let mut found = match self.indexes(address) {
            Err(error) if is_forbidden(&error) && is_in_snapshot => return Ok(()),
            Err(error) if is_forbidden(&error) => return leave_out_unread(loader, &error, address),
            found => found?,
        };
        // Only the snapshot of RediSearch can be decoded, and it tells more than FT.INFO.
        found.retain(|it| !is_in_snapshot || it.product != Product::RediSearch);
        loader.counts.has_index_list = !found.is_empty();
        for Described { index, product } in found.iter().filter(|_| !is_neokv) {
            let unshown = match product {
                Product::RediSearch => "its aliases, PHONETIC, TEMPORARY or EF_RUNTIME",
                Product::Kvrocks => "NOINDEX",
                Product::ValkeySearch => continue,
            };
            if !loader.counts.seen_indexes.contains(&index.name) {
                loader.status.note(&format!(
                    "{} is rebuilt from FT.INFO, which does not show {unshown}; the target lacks \
                     any of that",
                    index.in_words()
                ));
            }
        }
        let indexes: Vec<Index> = found.into_iter().map(|it| it.index).collect();
        loader.indexes(&indexes, address)
    }
}

fn leave_out_unread(
    loader: &mut Loader<'_, '_>,
    error: &MigrateError,
    address: &str,
) -> Result<(), MigrateError> {
    let why = format!("any search indexes, which this user may not read: {}", error.why());
    loader.leave_out(why, address)
}
