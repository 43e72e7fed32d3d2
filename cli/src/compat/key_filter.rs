//! The filter of `neoctl keys`. Its `kind` can name only the first six types.
#![expect(deprecated, reason = "the released type of a field")]

use clap::{ArgMatches, Args, Command, FromArgMatches};
use neokv_encoding::metadata::DataType;

use super::command_line::Carried;
use crate::args::FilterArgs;
use crate::bytes_input::BytesArg;

/// Some of the keys of a store.
#[derive(Clone, Debug)]
pub struct KeyFilter {
    /// Only include keys in this slot
    pub slot: Option<u16>,
    /// Only include keys in this namespace
    pub namespace: Option<u32>,
    /// Only include keys with this prefix
    pub prefix: Option<BytesArg>,
    /// Only include keys of this type
    pub kind: Option<DataType>,
    /// Resume from the cursor printed by a truncated or interrupted run
    pub from: Option<BytesArg>,
}

impl KeyFilter {
    pub(super) fn of(filter: FilterArgs, carried: &mut Carried) -> KeyFilter {
        let FilterArgs { slot, namespace, prefix, kind, from } = filter;
        carried.key_type = kind.filter(|it| DataType::of(*it).is_none());
        KeyFilter { slot, namespace, prefix, kind: kind.and_then(DataType::of), from }
    }

    pub(super) fn current(self, carried: &Carried) -> FilterArgs {
        let KeyFilter { slot, namespace, prefix, kind, from } = self;
        let kind = kind.map(DataType::key_type).or(carried.key_type);
        FilterArgs { slot, namespace, prefix, kind, from }
    }
}

impl FromArgMatches for KeyFilter {
    fn from_arg_matches(matches: &ArgMatches) -> Result<KeyFilter, clap::Error> {
        Ok(KeyFilter::of(FilterArgs::from_arg_matches(matches)?, &mut Carried::default()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let new = KeyFilter::from_arg_matches(matches)?;
        self.slot = new.slot.or(self.slot);
        self.namespace = new.namespace.or(self.namespace);
        self.prefix = new.prefix.or(self.prefix.take());
        self.kind = new.kind.or(self.kind);
        self.from = new.from.or(self.from.take());
        Ok(())
    }
}

impl Args for KeyFilter {
    fn group_id() -> Option<clap::Id> {
        FilterArgs::group_id()
    }

    fn augment_args(command: Command) -> Command {
        FilterArgs::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        FilterArgs::augment_args_for_update(command)
    }
}
