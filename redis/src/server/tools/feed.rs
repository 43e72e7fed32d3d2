//! The feed as `neoctl` reads it through the inspection service: every namespace, unfiltered.

use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::DecodeError;
use neokv_encoding::journal::feed::FeedError;
use neokv_encoding::journal::{Id, Page, Position};
use neokv_encoding::tools::{FeedNow, FeedReply, ReadFeed};
use prost::Message;
use tokio::time::{Instant, timeout, timeout_at};

use crate::server::Context;
use crate::server::feed::leader::WAIT;
use crate::server::feed::reader::Reader;
use crate::server::feed::stores::{Survey, survey};

/// How long a tool waits for a Region. It must hear of a stall before its own timeout.
const PATIENCE: Duration = Duration::from_millis(2500);

type Outcome = Result<(Id, Bytes), FeedError>;

/// Waits for an outcome, and encodes it with the state of this store.
pub(super) fn reply(context: &Context, outcome: impl Future<Output = Outcome>) -> Vec<u8> {
    let outcome = context.store.runtime().block_on(outcome);
    FeedReply::new(outcome, context.services.feed().report()).encode_to_vec()
}

/// Replies with the next page. It fails only if an ID is malformed.
pub(super) fn read(context: &Context, request: &ReadFeed) -> Result<Vec<u8>, DecodeError> {
    let seen: Vec<Id> = request.seen.iter().map(|id| id.parse()).collect::<Result<_, _>>()?;
    let wait = Duration::from_millis(request.wait_ms.into()).min(WAIT);
    Ok(reply(context, next_page(context, request.after.parse()?, &seen, wait)))
}

async fn next_page(context: &Context, mut cursor: Id, seen: &[Id], wait: Duration) -> Outcome {
    let mut reader = Reader::new(context);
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

pub(super) async fn now(context: &Context, request: FeedNow) -> Outcome {
    let FeedNow { follows_time, is_anchored } = request;
    let mut reader = Reader::new(context);
    let now = timeout(PATIENCE, reader.now(follows_time)).await.map_err(|_| reader.stalled())??;
    Ok((if is_anchored { now.anchored } else { now.cursor }, Bytes::new()))
}

/// Takes no subscription, which would cause ticks.
pub(super) async fn oldest(context: &Context) -> Outcome {
    let status = survey(context, Survey::Quick).await;
    match status.frontier {
        Some(frontier) => Ok((frontier.id(frontier.horizon), Bytes::new())),
        None if status.is_off() => Err(FeedError::Off),
        None => Err(FeedError::Stalled(status.obstacle())),
    }
}
