//! Turning a client's words into what a leader can run without knowing the client.

use bytes::Bytes;

use super::gathered::WriteAnswer;
use super::state::Writer;
use super::writes;
use crate::catalog::functions::Function;
use crate::command::declare::Role;
use crate::command::{Handler, function, script};
use crate::error::CommandError;
use crate::evaluate::Report;
use crate::machine::{LogCommand, Statement};
use crate::server::Context;
use crate::server::admission::dispatch::Call;
use crate::server::connection::link::CloseReason;
use crate::server::responder::Outcome;
use crate::server::tracking::{needs_report, polls};
use crate::session::Session;
use crate::session::tracking::{OwnWrites, Tracker};

/// The statement for a call in this stored namespace: with the script's text in place of its
/// digest or of a function's name, and with stored numbers of databases.
#[inline]
pub(crate) fn statement(
    context: &Context,
    session: &Session,
    call: Call,
    namespace: u32,
    args: Vec<Bytes>,
) -> Result<Statement, CommandError> {
    let mut statement = Statement { namespace, command: call.command, args };
    let services = &context.services;
    if matches!(call.command.handler, Handler::Evaluated) {
        match call.command.is(Role::CallsFunction) {
            true => {
                function::resolve(find_function(context, session, &statement.args), &mut statement)
            }
            false => script::resolve(&services.scripts, session.namespace(), &mut statement),
        }?;
    } else if call.command.database.is_some() {
        services.translate_database(&mut statement)?;
    }
    Ok(statement)
}

/// The function that the words of an FCALL name.
pub(super) fn find_function(
    context: &Context,
    session: &Session,
    args: &[Bytes],
) -> Option<Function> {
    let catalog = context.schema.catalog().current();
    Function::find(&catalog, session.namespace(), args.get(1)?)
}

/// Runs a script or write by itself. A script that declares no keys goes to the Region of the first
/// key that it touches.
pub(crate) async fn run_alone(
    writer: &mut Writer<'_>,
    call: Call,
    args: &[Bytes],
) -> Result<Outcome, CloseReason> {
    let namespace = writer.context.keyspace(writer.session);
    let script = match statement(writer.context, writer.session, call, namespace, args.to_vec()) {
        Ok(Statement { namespace, command, args }) => {
            LogCommand::Client { namespace, command, args }
        }
        Err(error) => return Ok(Outcome::Reply(Err(error))),
    };
    writer.state.first_write.keep(args);
    Ok(write_tracked(writer, call, script, Vec::new()).await?.into_outcome())
}

/// Like [`writes::write_one`]. For a client that tracks, it also notes the keys that the request
/// has read, and with NOLOOP skips the invalidations that it causes.
pub(crate) async fn write_tracked(
    writer: &mut Writer<'_>,
    call: Call,
    request: LogCommand,
    slots: Vec<u16>,
) -> Result<WriteAnswer, CloseReason> {
    let is_needed = |it: &&Tracker| request.calls().any(|(to, args)| needs_report(it, to, args));
    let Some(tracker) = writer.session.tracker.as_deref().filter(is_needed) else {
        return writes::write_one(writer, call, request, slots, false).await;
    };
    let (began, skips_own) = (writer.context.services.tracking().now(), tracker.options.skips_own);
    if skips_own {
        tracker.hold();
    }
    let writing = writes::write_one(writer, call, request, slots, true);
    let mut answer = Box::pin(writing).await?;
    let report =
        if let WriteAnswer::Called(reply) = &mut answer { Report::take(reply) } else { None };
    if let Some(tracker) = &mut writer.session.tracker {
        tracker.note(began, report.iter().flat_map(|report| &report.keys));
        if skips_own {
            tracker.release(report.and_then(|it| {
                let slots = polls::slots((it.start_slot, it.end_slot))?;
                Some(OwnWrites { slots, versions: it.start_version..it.end_version })
            }));
        }
    }
    Ok(answer)
}
