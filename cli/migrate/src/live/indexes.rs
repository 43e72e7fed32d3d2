//! The search indexes of a running source, where its snapshot does not have them.

use super::{Live, Server, database_size, of_source};
use crate::error::MigrateError;
use crate::loader::Loader;
use crate::options::NOT_IN_0;
use crate::search::server::{Described, Server as _, is_forbidden};
use crate::search::{Index, Product};

impl Live {
    /// The indexes that FT.INFO describes on a server.
    pub(crate) fn indexes(&self, address: &str) -> Result<Vec<Described>, MigrateError> {
        self.connect(address)?.indexes_with_synonyms().map_err(of_source)
    }

    /// Hands `loader` the indexes of a server, unless they are going to come in its snapshot.
    pub(crate) fn copy_indexes(
        &self,
        address: &str,
        has_snapshot: bool,
        loader: &mut Loader<'_, '_>,
    ) -> Result<(), MigrateError> {
        let mut server = self.open(address)?;
        let info = server.info("server")?;
        let is_neokv = info.contains("neokv_version:");
        if info.contains("valkey_version:") {
            server.name_indexes_of_other_databases(loader)?;
        }
        if !loader.options.takes_indexes() {
            return Ok(());
        }
        let is_in_snapshot = has_snapshot && !is_neokv;
        let mut found = match self.indexes(address) {
            Err(error) if is_forbidden(&error) && is_in_snapshot => return Ok(()),
            Err(error) if is_forbidden(&error) => {
                let why =
                    format!("any search indexes, which this user may not read: {}", error.why());
                return loader.leave_out(why, address);
            }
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

impl Server<'_> {
    /// Only valkey-search has indexes outside database 0. RediSearch lists the same ones in each.
    fn name_indexes_of_other_databases(
        &mut self,
        loader: &mut Loader<'_, '_>,
    ) -> Result<(), MigrateError> {
        let keyspace = self.info("keyspace")?;
        for (database, _) in keyspace.lines().filter_map(database_size) {
            let select = ["SELECT", &database.to_string()];
            if database == 0 || !loader.is_selected(database) || self.call(&select).is_err() {
                continue;
            }
            // A user who may not list them is dealt with in database 0.
            let found = self.connection.indexes().unwrap_or_default();
            for Described { index, .. } in
                found.iter().filter(|it| it.product == Product::ValkeySearch)
            {
                let why = format!("{} of database {database}: {NOT_IN_0}", index.in_words());
                loader.leave_out(why, self.address)?;
            }
        }
        Ok(())
    }
}
