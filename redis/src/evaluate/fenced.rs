//! Which requests the [write fence](crate::catalog::fence) refuses.

use std::sync::Arc;

use crate::access::databases::Databases;
use crate::command::declare::Role;
use crate::machine::{LogCommand, Statement};
use crate::state::services::Services;

/// The fenced namespaces at one instant. An evaluation keeps to one, so that a fence never divides
/// a script or a transaction.
pub(super) struct Fenced<'s> {
    namespaces: arc_swap::Guard<Arc<Vec<u32>>>,
    databases: &'s Databases,
}

impl Fenced<'_> {
    pub(super) fn now(services: &Services) -> Fenced<'_> {
        Fenced { namespaces: services.fenced.load(), databases: &services.databases }
    }

    /// Whether any of these requests is of a fenced namespace, so that they must be evaluated.
    pub(super) fn concerns(&self, requests: &[LogCommand]) -> bool {
        let is_fenced = |request: &LogCommand| match request {
            LogCommand::Client { namespace, command, .. } => {
                self.has(*namespace) && !command.is(Role::KeepsJournal)
            }
            // A purge is allowed. Evaluated, it waits for all earlier entries, as a barrier must.
            LogCommand::Purge { namespace, .. } => self.has(*namespace),
            LogCommand::Transaction(it) => it.statements.iter().any(|it| self.has(it.namespace)),
            LogCommand::Blocking { statement, .. } => self.has(statement.namespace),
            LogCommand::Restore(_) => false,
        };
        !self.namespaces.is_empty() && requests.iter().any(is_fenced)
    }

    /// Whether a command is refused.
    pub(super) fn refuses(&self, Statement { namespace, command, .. }: &Statement) -> bool {
        self.has(*namespace) && command.is_write() && !command.is(Role::BuildsIndex)
    }

    fn has(&self, stored: u32) -> bool {
        self.namespaces.iter().any(|fenced| *fenced == self.databases.owner(stored))
    }
}
