//! Keeping the target's search indexes equal to those in the source's catalog.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_encoding::catalog::Catalog;
use neokv_inspect::show;

use super::exporter::Exporter;
use super::halt::{Result, failed, not_cut_over};
use super::nodes::Nodes;
use crate::error::MigrateError;
use crate::redis::Connection;
use crate::search::server::{Server as _, is_forbidden};
use crate::search::{self, Index};

/// How long a cut-over waits for the target's indexes, and how often it asks.
const INDEXING_WAIT: Duration = Duration::from_secs(2);
const INDEXING_POLL: Duration = Duration::from_millis(50);

impl Exporter<'_, '_> {
    /// Creates, replaces and drops the target's indexes, if those of the source have changed.
    pub(super) fn load_indexes(&mut self, catalog: &Catalog) -> Result<()> {
        let wanted = search::catalog::indexes(catalog, self.scope.namespace);
        if self.indexes.as_ref() == Some(&wanted) {
            return Ok(());
        }
        let before = self.indexes.as_deref().unwrap_or_default();
        let mut refusals = BTreeSet::new();
        for master in masters(&self.target.nodes) {
            let server = self.target.nodes.connection((master, 0), 0)?;
            refusals.extend(make_equal(server, &wanted, before)?);
        }
        refusals.iter().try_for_each(|why| self.leave_out(why))?;
        self.indexes = Some(wanted);
        Ok(())
    }

    /// Fails if the source has an index, and the target has no search.
    pub(super) fn rehearse_indexes(&mut self) -> Result<()> {
        let wanted = search::catalog::indexes(&self.origin.catalog()?, self.scope.namespace);
        if !wanted.is_empty()
            && let Err(why) = self.target.nodes.connection((0, 0), 0)?.index_names()?
        {
            for index in wanted {
                self.leave_out(&format!("{}: {why}", index.in_words()))?;
            }
        }
        Ok(())
    }

    /// Stops the export, or lists what the target has refused.
    fn leave_out(&mut self, why: &str) -> Result<()> {
        if self.skips_unsupported {
            self.target.status.note(&format!("left out {why}"));
            return Ok(());
        }
        let hint = "give the target a search module; or add --skip-unsupported, and drop the index \
                    on the source before the cut-over";
        Err(failed("the target has refused a search index", &self.target.nodes.place, why, hint)
            .into())
    }

    /// The name of an index of the target that an export would drop or replace.
    pub(super) fn foreign_index(&mut self) -> Result<Option<Bytes>> {
        let wanted = search::catalog::indexes(&self.origin.catalog()?, self.scope.namespace);
        let found = existing(self.target.nodes.connection((0, 0), 0)?, &wanted)?;
        Ok(found.into_iter().find(|it| !is_among(it, &wanted)).map(|it| it.name))
    }

    /// The names of the source's indexes that the target lacks, or has in another form.
    pub(super) fn missing_indexes(&mut self, catalog: &Catalog) -> Result<BTreeSet<Bytes>> {
        let mut missing = BTreeSet::new();
        for index in search::catalog::indexes(catalog, self.scope.namespace) {
            for master in masters(&self.target.nodes) {
                if !self.target.nodes.connection((master, 0), 0)?.has_index(&index)? {
                    missing.insert(index.name.clone());
                }
            }
        }
        Ok(missing)
    }

    /// Waits a little for the indexes that a Redis still builds, because it would give partial
    /// results. A NeoKV makes such searches wait.
    pub(super) fn await_indexing(&mut self, catalog: &Catalog) -> Result<()> {
        if self.target.nodes.is_neokv {
            return Ok(());
        }
        let end = Instant::now() + INDEXING_WAIT;
        for index in search::catalog::indexes(catalog, self.scope.namespace) {
            for master in masters(&self.target.nodes) {
                while self.target.nodes.connection((master, 0), 0)?.is_indexing(&index.name)? {
                    if Instant::now() >= end {
                        let what = "the target's searches would give partial results";
                        let why = format!("it is still building {}", index.in_words());
                        let hint = "repeat the cut-over once its FT.INFO shows indexing 0";
                        return Err(not_cut_over(what, &self.target.nodes.place, why, hint));
                    }
                    std::thread::sleep(INDEXING_POLL);
                }
            }
        }
        Ok(())
    }
}

/// The stores of a NeoKV share their indexes. The masters of a Redis Cluster may not.
fn masters(nodes: &Nodes<'_>) -> std::ops::Range<usize> {
    if nodes.is_neokv { 0..1 } else { nodes.masters() }
}

/// The indexes of a server. Its user need not be allowed to list them if none are `wanted`.
fn existing(
    server: &mut Connection,
    wanted: &[Index],
) -> std::result::Result<Vec<Index>, MigrateError> {
    match server.indexes() {
        Err(error) if wanted.is_empty() && is_forbidden(&error) => Ok(Vec::new()),
        found => Ok(found?.into_iter().map(|it| it.index).collect()),
    }
}

fn is_among(copy: &Index, originals: &[Index]) -> bool {
    originals.iter().any(|it| it.name == copy.name && it.is_defined_like(copy))
}

/// Gives a server the `wanted` indexes, and returns what it has refused. `before` is what it was
/// last given, which stands in for the aliases that Redis does not list.
fn make_equal(
    server: &mut Connection,
    wanted: &[Index],
    before: &[Index],
) -> std::result::Result<Vec<String>, MigrateError> {
    let mut refusals = Vec::new();
    let mut record = |what: String, outcome: std::result::Result<(), String>| {
        outcome.map_err(|why| refusals.push(format!("{what}: {why}"))).is_ok()
    };
    let found = existing(server, wanted)?;
    let (kept, outdated): (Vec<&Index>, Vec<&Index>) =
        found.iter().partition(|index| is_among(index, wanted));
    for alias in found.iter().chain(before).flat_map(|index| &index.aliases) {
        if !wanted.iter().any(|index| index.aliases.contains(alias)) {
            record(format!("the removal of {}", show::quoted(alias)), server.remove_alias(alias)?);
        }
    }
    for index in outdated {
        record(format!("the removal of {}", index.in_words()), server.drop_index(&index.name)?);
    }
    for index in wanted {
        let created = match &index.schema {
            _ if kept.iter().any(|it| it.name == index.name) => Ok(()),
            Ok(schema) => server.create_index(&index.name, &schema.words())?,
            Err(why) => Err(why.clone()),
        };
        if !record(index.in_words(), created) {
            continue;
        }
        for alias in &index.aliases {
            let what = format!("the alias {} of {}", show::quoted(alias), index.in_words());
            record(what, server.set_alias(alias, &index.name)?);
        }
    }
    Ok(refusals)
}
