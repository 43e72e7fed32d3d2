//! Importing search indexes. They come before the keys, so one that the target refuses stops the
//! import before any key is written.

use bytes::Bytes;
use neokv_encoding::catalog::Catalog;
use neokv_inspect::show;
use neokv_rdb::{ModuleData, Unsupported};

use super::Loader;
use crate::error::MigrateError;
use crate::existing;
use crate::search::server::Server as _;
use crate::search::{Index, catalog, rdb};

/// An index that NeoKV can have.
struct Accepted<'i> {
    index: &'i Index,
    /// The arguments of FT.CREATE after the name.
    words: Vec<Bytes>,
    step: Step,
}

/// What the target needs, given the index of that name that it has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Create,
    Replace,
    AddAliases,
    Keep,
}

impl Loader<'_, '_> {
    /// Takes what the module type `name` keeps outside the keyspace. There is no `data` if that was
    /// too large to read.
    pub(super) fn module_data(
        &mut self,
        name: String,
        data: Option<&ModuleData>,
        place: &str,
    ) -> Result<(), MigrateError> {
        match name.as_str() {
            rdb::INDEXES | rdb::VALKEY_INDEXES if !self.options.takes_indexes() => Ok(()),
            rdb::INDEXES | rdb::VALKEY_INDEXES if self.counts.has_index_list => Ok(()),
            rdb::INDEXES => match data.and_then(rdb::indexes) {
                Some(indexes) => self.indexes(&indexes, place),
                None => {
                    let why = "the search indexes, whose encoding is unknown; --from with --scan \
                               reads them from a running server";
                    self.leave_out(why.to_owned(), place)
                }
            },
            rdb::VALKEY_INDEXES => {
                let why = "the indexes of valkey-search; --from reads them from a running server";
                self.leave_out(why.to_owned(), place)
            }
            rdb::DICTIONARIES if let Some(names) = data.and_then(rdb::dictionaries) => {
                names.iter().try_for_each(|name| {
                    self.leave_out(format!("spell-check dictionary {}", show::quoted(name)), place)
                })
            }
            _ => self.unsupported(&Unsupported::ModuleData(name), None, place),
        }
    }

    /// Takes the indexes in a file that NeoKV has written.
    pub(super) fn own_indexes(&mut self, encoded: &[u8], place: &str) -> Result<(), MigrateError> {
        if !self.options.takes_indexes() || self.counts.has_index_list {
            return Ok(());
        }
        match Catalog::from_bytes(encoded) {
            Ok(saved) => self.indexes(&catalog::indexes(&saved, 0), place),
            Err(error) => self.leave_out(format!("the search indexes: {error}"), place),
        }
    }

    /// Imports the indexes of one server. None is created until all have been checked.
    pub(crate) fn indexes(&mut self, indexes: &[Index], place: &str) -> Result<(), MigrateError> {
        let mut accepted = Vec::new();
        for index in indexes {
            // Each master of a cluster has the same ones.
            if !self.counts.seen_indexes.insert(index.name.clone()) {
                continue;
            }
            match self.options.check_index_database().and_then(|()| index.words_for_neokv()) {
                Ok(words) => accepted.push(Accepted { index, words, step: self.step(index)? }),
                Err(why) => self.leave_out(format!("{}: {why}", index.in_words()), place)?,
            }
        }
        for Accepted { index, .. } in accepted.iter().filter(|it| it.index.has_synonyms) {
            self.leave_out(format!("the synonyms of {}", index.in_words()), place)?;
        }
        accepted.iter().try_for_each(|accepted| self.create(accepted, place))
    }

    /// Fails if the target has another index of this name, and no option says what to do then.
    fn step(&mut self, index: &Index) -> Result<Step, MigrateError> {
        let Some(output) = &mut self.output else { return Ok(Step::Create) };
        if output.sender.index_names()?.is_err() {
            return Ok(Step::Create);
        }
        match output.sender.describe(index.name.clone())? {
            None => Ok(Step::Create),
            Some(found) if index.is_defined_like(&found.index) => Ok(Step::AddAliases),
            Some(_) if self.options.replace => Ok(Step::Replace),
            Some(_) if self.options.keep_existing => Ok(Step::Keep),
            Some(_) => Err(existing::other_index(&index.name)),
        }
    }

    fn create(&mut self, accepted: &Accepted<'_>, place: &str) -> Result<(), MigrateError> {
        let Accepted { index, words, step } = accepted;
        if let Some(output) = &mut self.output {
            let mut created = Ok(());
            if *step == Step::Replace {
                created = output.sender.drop_index(&index.name)?;
            }
            if created.is_ok() && matches!(step, Step::Create | Step::Replace) {
                created = output.sender.create_index(&index.name, words)?;
            }
            if let Err(why) = created {
                return self.leave_out(format!("{}: {why}", index.in_words()), place);
            }
        }
        self.counts.indexes.insert(index.name.clone());
        index.aliases.iter().try_for_each(|alias| self.alias(alias, index, place))
    }

    fn alias(&mut self, alias: &Bytes, index: &Index, place: &str) -> Result<(), MigrateError> {
        let Some(output) = &mut self.output else { return Ok(()) };
        let target = &mut output.sender;
        let is_taken = target.ask("FT.INFO", std::slice::from_ref(alias))?.is_ok();
        if is_taken && (self.options.keep_existing || target.has_alias(alias, &index.name)?) {
            return Ok(());
        } else if is_taken && !self.options.replace {
            return Err(existing::other_index(alias));
        }
        let Err(why) = target.set_alias(alias, &index.name)? else { return Ok(()) };
        let alias = show::quoted(alias);
        self.leave_out(format!("the alias {alias} of {}: {why}", index.in_words()), place)
    }
}
