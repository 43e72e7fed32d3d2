//! Changing function libraries: first their Lua runs, off the connection's task, then the catalog
//! changes.

use std::collections::VecDeque;
use std::sync::Arc;

use neokv_encoding::audit::Actor;
use neokv_raftstore::task;

use crate::catalog::functions::{self, Change, Function, Loaded};
use crate::command::declare::{Role, SessionCx};
use crate::command::{CommandResult, Handler, catalog, table};
use crate::error::CommandError;
use crate::server::Context;
use crate::server::connection::link::{CloseReason, Link};
use crate::session::Session;
use crate::session::queue::Queued;

/// Carries out what FUNCTION LOAD, RESTORE, DELETE or FLUSH has asked for.
pub(crate) async fn change(context: Arc<Context>, actor: Actor, change: Change) -> CommandResult {
    let namespace = actor.namespace.unwrap_or_default();
    let stamp = functions::stamp(&context.schema.catalog().current());
    let change = load(&context, namespace, change).await?;
    let may_repeat = has_masters(&context);
    let edit = move |catalog: &mut _| change.apply(catalog, namespace, may_repeat, stamp);
    Ok(catalog::audited(&*context, actor, edit).await?)
}

/// Whether clients may see several masters.
fn has_masters(context: &Context) -> bool {
    context.cluster_mode && !context.services.peers.stands_alone()
}

/// Runs the libraries of a change. They take their turns like read-only scripts, so they never hold
/// all the memory for scripts, and their time counts against the namespace's quota.
async fn load(
    context: &Arc<Context>,
    namespace: u32,
    change: Change,
) -> Result<Change<Loaded>, CommandError> {
    if !change.has_sources() {
        return change.load(|_| Err(CommandError::Syntax));
    }
    let (context, crashed) =
        (Arc::clone(context), |_| CommandError::custom("ERR internal error; see the log"));
    // In a task of its own, which keeps the turn until the work ends, also if the client leaves.
    let loading = task::spawn(async move {
        let services = Arc::clone(&context.services);
        let places = &context.evaluator.read_only_scripts;
        let _turn = context.services.tenants().script_turn(namespace, places).await?;
        let loaded = neokv_raftstore::spawn_blocking(move || {
            let _meter = services.tenants().meter(namespace);
            services.scripts.load_libraries(namespace, change)
        });
        loaded.await.map_err(crashed)?
    });
    loading.await.map_err(crashed)?
}

/// Finds the function of each FCALL of a transaction, in order.
///
/// The catalog changes only after the transaction has committed. So a call that follows a change
/// gets its function from a copy with that change.
pub(crate) async fn plan_calls(
    link: &Link,
    session: &mut Session,
    queued: &[Queued],
) -> Result<VecDeque<Option<Function>>, CloseReason> {
    let is_call = |it: &Queued| {
        matches!(it.command.handler, Handler::Evaluated) && it.command.is(Role::CallsFunction)
    };
    let mut functions = VecDeque::new();
    let Some(last) = queued.iter().rposition(is_call) else { return Ok(functions) };
    let (context, namespace) = (Arc::clone(&link.context), session.namespace());
    let mut catalog = context.schema.catalog().current();
    for next in queued.iter().take(last + 1) {
        if is_call(next) {
            let name = next.args.get(1);
            functions.push_back(name.and_then(|name| Function::find(&catalog, namespace, name)));
        } else if let Handler::Session(handler) = next.command.handler
            && next.command.is(Role::ChangesLibraries)
        {
            // A change that fails here fails again when it runs, and is answered then.
            let host = &*context;
            drop(handler(&mut SessionCx { session, host, commands: table::table() }, &next.args));
            let Some(change) = session.library_change.take() else { continue };
            let loading = Box::pin(load(&context, namespace, *change));
            let Ok(change) = link.while_open(loading).await? else { continue };
            let mut changed = (*catalog).clone();
            let stamp = functions::stamp(&catalog);
            if change.apply(&mut changed, namespace, has_masters(&context), stamp).is_ok() {
                catalog = Arc::new(changed);
            }
        }
    }
    Ok(functions)
}
