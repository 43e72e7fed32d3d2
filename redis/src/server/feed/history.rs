//! Checking that a reader has seen this journal, and not that of another copy of the data.
//!
//! ```text
//! ● ─ ● ─ ● ─ ● ─ ○ cursor     the reader has seen these records
//!      ╲
//!       ● ─ ●                  a copy was put back, and has written others
//! ```
//!
//! A server cannot know that it runs on a copy. But a record's position is unique, and implies all
//! earlier records of its Region. So every cursor names a record, and is valid only where that is.

use futures_util::{StreamExt, stream};
use neokv_encoding::journal::{Id, Page, Position};

use super::stores::ask;
use crate::peers::rpc::{Body, ReadPage, Response};
use crate::server::Context;
use crate::state::feed::{Part, Status};

/// Leaders that are asked at a time.
const AT_ONCE: usize = 16;

/// Whether the journal has the records of all these positions, as far as they were not trimmed. An
/// error says why that is not known now.
pub(super) async fn has_records(
    context: &Context,
    status: &Status,
    generation: u8,
    positions: Vec<Position>,
) -> Result<bool, String> {
    let probes = stream::iter(positions)
        .map(|position| has_record(context, status, Id { generation, position }));
    let mut probes = probes.buffer_unordered(AT_ONCE);
    while let Some(is_there) = probes.next().await.transpose()? {
        if !is_there {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn has_record(context: &Context, status: &Status, id: Id) -> Result<bool, String> {
    let record = id.position.record();
    let owner = status.parts.iter().find(|part| part.slots.contains(record.lane));
    let Part { store, region, slots, head, .. } = *owner.ok_or_else(|| status.obstacle())?;
    let is_checkable = record.index != 0 && record > head.horizon;
    if !is_checkable || record == head.newest.record() || is_cached(context, id) {
        return Ok(true);
    }
    let request = ReadPage {
        region,
        lanes: Some(slots.into()),
        generation: id.generation.into(),
        range: Page::empty(record.previous(), record.previous()).encode().into(),
        is_probe: true,
        ..ReadPage::default()
    };
    match ask(context, store, Body::ReadPage(request)).await {
        Some(Response::Refused(_)) | None => {
            Err(format!("failed to check the cursor with Region {region} on store {store}"))
        }
        Some(answer) => Ok(answer != Response::ack(false)),
    }
}

/// Whether a recent page has the record. So a reader that keeps reading costs no request.
fn is_cached(context: &Context, id: Id) -> bool {
    let record = id.position.record();
    [id.position.previous(), record.previous()].into_iter().any(|position| {
        let page = context.services.feed().pages.find(Id { position, ..id });
        page.and_then(|page| Some(page.since(position).first()?.position.record())) == Some(record)
    })
}
