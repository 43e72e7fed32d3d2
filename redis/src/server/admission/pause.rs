//! CLIENT PAUSE: which commands it holds back, and the wait.

use std::sync::Arc;
use std::time::Instant;

use neokv_script::Flags;

use crate::catalog::functions::{BoundCall, Function};
use crate::command::declare::{Flag, KeyFlag, Role};
use crate::command::{Args, Command, Handler, script};
use crate::server::Context;
use crate::server::connection::link::{CloseReason, Interrupt, Link};
use crate::server::tracking;
use crate::session::Session;

/// Whether a pause holds this command back now.
pub(crate) fn holds(context: &Context, session: &Session, command: &Command, args: &Args) -> bool {
    // An operator must be able to connect and end the pause.
    let is_exempt = command.is(Role::EndsPause) || command.has(Flag::NoAuth);
    let pause = &context.services.admin.pause;
    !is_exempt && pause.holds(counts_as_write(context, session, command, args)).is_some()
}

/// Waits, as a blocked client, until the pause lets this command run.
pub(crate) async fn wait(
    link: &mut Link,
    session: &Session,
    command: &Command,
    args: &Args,
) -> Result<(), CloseReason> {
    let services = Arc::clone(&link.context.services);
    let is_write = counts_as_write(&link.context, session, command, args);
    while services.admin.pause.holds(is_write).is_some() {
        link.client.pause();
        let interrupted = tracking::interrupted(link, session);
        let interrupt = tokio::select! {
            () = services.admin.pause.over(is_write) => None,
            interrupt = interrupted => Some(interrupt),
        };
        link.client.resume();
        if let Some(Interrupt::Close(reason)) = interrupt {
            return Err(reason);
        }
        link.begin_work().await;
    }
    link.clock = Instant::now();
    Ok(())
}

/// Whether CLIENT PAUSE WRITE holds back the command in `args`.
fn counts_as_write(context: &Context, session: &Session, command: &Command, args: &Args) -> bool {
    match &session.queue {
        Some(queue) if command.is(Role::RunsTransaction) => {
            queue.commands().iter().any(|it| may_write(context, session, it.command, &it.args))
        }
        _ => may_write(context, session, command, args),
    }
}

/// The commands that Redis holds back during a pause of writes.
fn may_write(context: &Context, session: &Session, command: &Command, args: &Args) -> bool {
    let has_written_key = command.keys.iter().any(|spec| spec.flags.contains(&KeyFlag::Rw));
    command.has(Flag::Write)
        || command.is(Role::Publishes)
        || has_written_key
            && !script_flags(context, session, command, args).is_some_and(|it| it.no_writes)
}

/// The flags of the script or function that a command runs, if it runs a known one.
fn script_flags(
    context: &Context,
    session: &Session,
    command: &Command,
    args: &Args,
) -> Option<Flags> {
    let namespace = session.namespace();
    let word = args.get(1).filter(|_| matches!(command.handler, Handler::Evaluated))?;
    if command.is(Role::CallsFunction) {
        let mut call = args.to_vec();
        Function::find(&context.schema.catalog().current(), namespace, word)?.bind(&mut call);
        BoundCall::of(&call).map(|call| call.flags)
    } else if script::takes_digest(command) {
        neokv_script::flags(&context.services.scripts.get(namespace, word)?).ok()
    } else {
        neokv_script::flags(word).ok()
    }
}
