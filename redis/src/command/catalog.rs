//! How a command changes the [catalog](crate::catalog).

use neokv_encoding::audit::Actor;
use neokv_encoding::catalog::{ALIASES, Catalog, INDEXES, LIBRARIES};
use neokv_meta::observe::logging;

use crate::catalog::{ChangeError, Until, fence, stale};
use crate::command::declare::SessionCx;
use crate::command::{CommandResult, audit};
use crate::error::CommandError;
use crate::state::host::Host;

/// Changes the catalog atomically. The command's reply is what `edit` returns, and is sent once the
/// change is durable and binds every store.
///
/// `edit` gets the newest catalog, and runs again if another store was faster. If it fails, nothing
/// changes.
pub(crate) fn change(
    cx: &mut SessionCx<'_>,
    edit: impl FnMut(&mut Catalog) -> CommandResult + Send + 'static,
) -> CommandResult {
    let changed = audited(cx.host, audit::actor(cx.session), edit);
    cx.session.defer(async move { Ok(changed.await?) })
}

/// As [`change`], for a caller that waits itself. The audit records are part of the change.
pub(crate) fn audited<T, E>(
    host: &dyn Host,
    actor: Actor,
    edit: E,
) -> impl Future<Output = Result<T, ChangeError>> + Send + use<T, E>
where
    T: Send + 'static,
    E: FnMut(&mut Catalog) -> Result<T, CommandError> + Send + 'static,
{
    audited_until(host, actor, Until::Binding, edit)
}

/// As [`audited`], for a change that may not need to bind every store at once.
pub(crate) fn audited_until<T, E>(
    host: &dyn Host,
    actor: Actor,
    until: Until,
    mut edit: E,
) -> impl Future<Output = Result<T, ChangeError>> + Send + use<T, E>
where
    T: Send + 'static,
    E: FnMut(&mut Catalog) -> Result<T, CommandError> + Send + 'static,
{
    // Without a lease, the client may have been admitted by rules that no longer hold.
    let is_fresh = host.schema().catalog().is_fresh();
    let changed = changing(host, until, move |catalog: &mut Catalog| {
        if !is_fresh {
            return Err(stale());
        }
        let old = catalog.clone();
        let result = edit(catalog)?;
        // These are exported with the keys, so a change of them is a write too.
        if let Some(namespace) = actor.namespace.filter(|it| fence::is_set(&old, *it))
            && [LIBRARIES, INDEXES, ALIASES]
                .iter()
                .any(|it| old.entries(namespace, it).ne(catalog.entries(namespace, it)))
        {
            return Err(CommandError::custom(fence::REFUSAL));
        }
        let records = audit::records(&actor, &old, catalog);
        records.iter().for_each(|record| catalog.audit(record.clone()));
        Ok((result, records))
    });
    async move {
        let (result, records) = changed.await?;
        records.iter().for_each(logging::audit);
        Ok(result)
    }
}

/// As [`audited_until`], for a change that leaves no record.
pub(crate) fn changing<T, E>(
    host: &dyn Host,
    until: Until,
    edit: E,
) -> impl Future<Output = Result<T, ChangeError>> + Send + use<T, E>
where
    T: Send + 'static,
    E: FnMut(&mut Catalog) -> Result<T, CommandError> + Send + 'static,
{
    let copy = host.schema().catalog();
    async move { copy.change(until, edit).await }
}
