//! What a preflight finds out about the source's search indexes.

use super::{Finding, Preflight, Stops};
use crate::error::{ErrorKind, MigrateError};
use crate::existing;
use crate::options::NOT_IN_0;
use crate::search::Index;
use crate::search::server::{Described, Server as _, is_forbidden};
use crate::sender::Sender;

impl Preflight<'_> {
    /// Names what would not move of the indexes of one master. `is_new` says whether an import
    /// would begin with a snapshot.
    pub(super) fn check_indexes(
        &self,
        address: &str,
        is_new: bool,
    ) -> Result<Vec<Finding>, MigrateError> {
        let options = self.options;
        let stops_copy = is_new && !options.skip_unsupported;
        let stops = if stops_copy { Stops::Follow } else { Stops::CutOver };
        let mut findings = Vec::new();
        let outside = match self.live.indexes_outside_0(address) {
            Err(error) if is_forbidden(&error) => return Ok(vec![(Stops::CutOver, error)]),
            found => found?,
        };
        for (database, index) in outside {
            if options.database.is_none_or(|selected| selected == database) {
                let why = format!("it is in database {database}, and {NOT_IN_0}");
                findings.push((stops, refused(address, &index, &why)));
            }
        }
        if !options.takes_indexes() {
            return Ok(findings);
        }
        let found = match self.live.indexes(address) {
            // The snapshot has them, but a cut-over could not compare them.
            Err(error) if is_forbidden(&error) => {
                findings.push((Stops::CutOver, error));
                return Ok(findings);
            }
            found => found?,
        };
        let may_replace = !is_new || options.replace || options.full_copy;
        let mut target = Sender::new(self.stores);
        for Described { index, .. } in &found {
            if let Err(why) = self.check_definition(index, &mut target)? {
                findings.push((stops, refused(address, index, &why)));
            } else if !may_replace
                && let Some(other) = target.describe(index.name.clone())?
                && !index.is_defined_like(&other.index)
            {
                findings.push((Stops::Follow, existing::other_index(&index.name)));
            }
            if index.has_synonyms {
                // Redis cannot remove them from an index, so the user's consent must do.
                let stops = if options.skip_unsupported { Stops::Nothing } else { stops };
                findings.push((stops, synonyms(address, index)));
            }
        }
        Ok(findings)
    }

    /// The inner error says why the target cannot have an index.
    fn check_definition(
        &self,
        index: &Index,
        target: &mut Sender<'_>,
    ) -> Result<Result<(), String>, MigrateError> {
        let has_search = target.index_names()?.map(drop);
        let checked = has_search.and_then(|()| self.options.check_index_database());
        // Only the snapshot can tell more about such an index.
        if index.is_incomplete() {
            return Ok(checked);
        }
        Ok(checked.and_then(|()| index.words_for_neokv().map(drop)))
    }
}

fn refused(address: &str, index: &Index, why: &str) -> MigrateError {
    MigrateError::Failed {
        code: ErrorKind::Rdb,
        what: "a search index of the source cannot be imported",
        place: address.to_owned(),
        why: format!("{}: {why}", index.in_words()),
        hint: "replace it on the source with one that NeoKV can have; or follow with \
               --skip-unsupported, and drop it on the source before the cut-over",
    }
}

fn synonyms(address: &str, index: &Index) -> MigrateError {
    MigrateError::Failed {
        code: ErrorKind::Rdb,
        what: "NeoKV has no synonyms",
        place: address.to_owned(),
        why: format!("{} has synonyms", index.in_words()),
        hint: "add --skip-unsupported to import the index without them",
    }
}
