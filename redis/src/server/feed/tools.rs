//! The feed as `neoctl` reads it through the inspection service: every namespace, unfiltered.

use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::journal::feed::{Ask, FeedError, FeedReply, FeedRequest};
use neokv_encoding::journal::{Id, Page, Position};
use neokv_encoding::level;
use prost::Message;
use tokio::time::{Instant, timeout, timeout_at};

use super::leader::WAIT;
use super::reader::Reader;
use super::stores::{Survey, survey};
use crate::server::Context;

/// How long a tool waits for a Region. It must hear of a stall before its own timeout.
const PATIENCE: Duration = Duration::from_millis(2500);

type Outcome = Result<(Id, Bytes), FeedError>;

/// Answers a tool, and blocks meanwhile. `None` if the request is malformed.
pub(in crate::server) fn answer(context: &Context, request: &[u8]) -> Option<Vec<u8>> {
    let FeedRequest { ask, wait_ms, seen, is_anchored } = FeedRequest::decode(request).ok()?;
    let seen: Vec<Id> = seen.iter().map(|id| id.parse().ok()).collect::<Option<_>>()?;
    let wait = Duration::from_millis(wait_ms.into()).min(WAIT);
    let runtime = context.store.runtime();
    let outcome = match ask? {
        Ask::After(cursor) => runtime.block_on(read(context, cursor.parse().ok()?, &seen, wait)),
        Ask::Now(follows_time) => runtime.block_on(now(context, follows_time, is_anchored)),
        Ask::Oldest(()) => runtime.block_on(oldest(context)),
    };
    Some(FeedReply::new(outcome, context.services.feed().report()).encode_to_vec())
}

async fn read(context: &Context, mut cursor: Id, seen: &[Id], wait: Duration) -> Outcome {
    let mut reader = Reader::new(context)?;
    seen.iter().chain([&cursor]).for_each(|id| reader.require(*id));
    let began = Instant::now();
    let page = loop {
        let page = timeout_at(began + PATIENCE, reader.page(&mut cursor)).await;
        if let Some(page) = page.map_err(|_| reader.stalled())?? {
            break Page {
                changes: page.since(cursor.position).to_vec(),
                ..Page::empty(cursor.position, page.end)
            };
        } else if timeout_at(began + wait, reader.changed()).await.is_err() {
            reader.check_progress(PATIENCE)?;
            break Page::empty(cursor.position, cursor.position);
        }
    };
    let frontier = reader.status().frontier.filter(|it| it.generation == cursor.generation);
    let position = frontier.map_or(page.end, |it| Position::before(it.resolved));
    Ok((Id { position, ..cursor }, page.encode().into()))
}

async fn now(context: &Context, follows_time: bool, is_anchored: bool) -> Outcome {
    let mut reader = Reader::new(context)?;
    let now = timeout(PATIENCE, reader.now(follows_time)).await.map_err(|_| reader.stalled())??;
    Ok((if is_anchored { now.anchored } else { now.cursor }, Bytes::new()))
}

/// Takes no subscription, which would cause ticks.
async fn oldest(context: &Context) -> Outcome {
    let status = survey(context, Survey::Quick).await;
    match status.frontier {
        Some(frontier) => Ok((frontier.id(frontier.horizon), Bytes::new())),
        None if status.is_off() || context.level() < level::JOURNAL => Err(FeedError::Off),
        None => Err(FeedError::Stalled(status.obstacle())),
    }
}
