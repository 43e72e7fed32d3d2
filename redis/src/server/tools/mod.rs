//! What a store does for tools: each [`ToolRequest`] is dispatched here.
//!
//! Requests come through the inspection service, so a tool needs no token of a namespace and uses
//! none of its quota.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`replayer`], [`offline`] | replays archived changes, also into a store that does not run |
//! | [`restore`] | the steps of a restore, and the catalog's record of backups |
//! | [`cutover`] | the reads and the write fence of an export's cut-over |
//! | [`locks`] | holds back commits across Regions, and reports their locks |
//! | [`feed`] | the change feed of all namespaces |

mod cutover;
mod feed;
pub(super) mod locks;
mod offline;
mod replayer;
mod restore;

use bytes::Bytes;
use neokv_encoding::level;
use neokv_encoding::tools::{Refusal, Request, Response, ToolRequest};
use prost::Message;

pub use self::offline::Offline;
use self::replayer::Failure;
pub use super::search::verify::{IndexReport, verify_indexes};
use crate::server::{Context, stored_bytes};

/// Turns an encoded [`Request`] into an encoded [`Response`]. It blocks meanwhile.
pub(super) fn respond(context: &Context, request: Bytes) -> Result<Vec<u8>, Failure> {
    let request = Request::decode(request)?.tool_request.ok_or("unknown request")?;
    let response = match answer(context, request) {
        Ok(body) => Response { body: body.into(), refusal: None },
        // Any other failure is returned as it is.
        Err(failure) => {
            Response { body: Bytes::new(), refusal: Some(*failure.downcast::<Refusal>()?) }
        }
    };
    Ok(response.encode_to_vec())
}

/// Carries out a tool's request, and returns the body of the response. It blocks meanwhile.
pub(super) fn answer(context: &Context, request: ToolRequest) -> Result<Vec<u8>, Failure> {
    if context.level() < level::FLOOR {
        return Err(format!("this store has not reached format level {}", level::FLOOR).into());
    }
    let runtime = context.store.runtime();
    match request {
        ToolRequest::RecordBackup(ms) => {
            restore::record(context, move |catalog| catalog.last_backup_ms = ms).map(empty)
        }
        ToolRequest::RecordArchive(ms) => {
            restore::record(context, move |catalog| catalog.archived_ms = ms).map(empty)
        }
        ToolRequest::RecordHistory(id) => {
            restore::record(context, move |catalog| catalog.set_history(id)).map(empty)
        }
        ToolRequest::CheckDatabases(()) => restore::check_databases(context).map(empty),
        ToolRequest::ClearRegion(it) => restore::clear(context, &it).map(empty),
        ToolRequest::WriteRows(it) => restore::write(context, it).map(empty),
        ToolRequest::ReplayPage(it) => restore::replay(context, it).map(empty),
        ToolRequest::ForgetPositions(it) => restore::forget(context, &it).map(empty),

        // A cut-over reads its failures from the response.
        ToolRequest::ReadKeys(it) => Ok(cutover::reply(cutover::read(context, &it))),
        ToolRequest::CheckFence(()) => Ok(cutover::reply(Ok(empty(())))),
        ToolRequest::SetFence(it) => {
            Ok(cutover::reply(runtime.block_on(cutover::set_fence(context, it)).map(empty)))
        }
        ToolRequest::ConfirmFence(namespace) => {
            let confirmed = runtime.block_on(cutover::confirm_fence(context, namespace));
            Ok(cutover::reply(confirmed.map(empty)))
        }

        ToolRequest::HoldCommits(ms) => {
            locks::hold_until_resumed(context, ms);
            Ok(Vec::new())
        }
        ToolRequest::ResumeCommits(()) => {
            context.evaluator.contention.cut_taken.notify_waiters();
            Ok(Vec::new())
        }
        ToolRequest::ReportLocks(()) => Ok(locks::report(context).encode_to_vec()),

        ToolRequest::ReadFeed(it) => Ok(feed::read(context, &it)?),
        ToolRequest::FeedNow(it) => Ok(feed::reply(context, feed::now(context, it))),
        ToolRequest::FeedOldest(()) => Ok(feed::reply(context, feed::oldest(context))),

        ToolRequest::ReportStoredBytes(()) => {
            Ok(runtime.block_on(stored_bytes::report(context)).encode_to_vec())
        }
    }
}

/// The response to a request that only succeeds or fails.
fn empty<T>((): ()) -> Vec<T> {
    Vec::new()
}
