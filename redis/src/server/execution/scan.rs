//! SCAN over several Regions: the whole keyspace, or the slots that this node leads or has just
//! lost.
//!
//! Cursor 0 fixes those slots. If a Region's leader moves afterwards, its pages are fetched from
//! the new leader, and Regions that this node gains are left out. So a client that scans every
//! master misses no key.

use neokv_encoding::slot::SlotRange;
use neokv_resp::Reply;

use super::reads::Reader;
use super::scan_cursors::resolve;
use crate::command::scan::page::{ScanOptions, page_reply, parse_cursor};
use crate::keyspace::cursor_table::{slot_cursor, slot_of_cursor};
use crate::server::Context;
use crate::server::connection::link::{CloseReason, Link};
use crate::server::driver::{Failed, Routes, Task, drive};
use crate::server::responder::Outcome;
use crate::server::routing::scope;
use crate::state::slots::SlotSet;

/// Whether a SCAN is more than a read of one Region.
pub(crate) fn is_divided(context: &Context) -> bool {
    let first = context.store.region_of_slot(0);
    !scope::is_whole(context) || first.is_none_or(|it| it.descriptor().slots != SlotRange::ALL)
}

/// Runs such a SCAN.
pub(crate) async fn scan(reader: Reader<'_>) -> Result<Outcome, CloseReason> {
    match scope::is_whole(reader.request.context) {
        true => scan_whole(Reader { keeps_reply: true, ..reader }).await,
        false => scan_led(reader).await,
    }
}

/// Joins the pages of neighbouring Regions, until one ends inside its Region or COUNT keys are
/// found. A small keyspace then takes one call, as in Redis.
async fn scan_whole(mut reader: Reader<'_>) -> Result<Outcome, CloseReason> {
    let count = ScanOptions::parse(reader.request.args, 2, true).map_or(0, |it| it.count);
    let sent = reader.request.args.clone();
    let (mut cursor, mut keys) = match into_page(reader.run(None).await?) {
        Ok(page) => page,
        Err(outcome) => return Ok(outcome),
    };
    while cursor != 0 && cursor == slot_cursor(slot_of_cursor(cursor)) && count > keys.len() as u64
    {
        reader.request.args.splice(1..2, [cursor.to_string().into()]);
        // The next call meets this failure again.
        let Ok((next, more)) = into_page(reader.run(None).await?) else { break };
        cursor = next;
        keys.extend(more);
    }
    // For the slow log.
    *reader.request.args = sent;
    Ok(Outcome::Reply(Ok(page_reply(cursor, keys))))
}

/// The cursor and the keys of a page.
fn into_page(mut outcome: Outcome) -> Result<(u64, Vec<Reply>), Outcome> {
    if let Outcome::Reply(Ok(Reply::Array(parts))) = &mut outcome
        && let [Reply::Bulk(cursor), Reply::Array(keys)] = &mut parts[..]
        && let Ok(cursor) = parse_cursor(cursor)
    {
        return Ok((cursor, std::mem::take(keys)));
    }
    Err(outcome)
}

/// Runs a SCAN over the slots that this node led when the scan began.
async fn scan_led(reader: Reader<'_>) -> Result<Outcome, CloseReason> {
    let args = &mut *reader.request.args;
    // The handler refuses a cursor that is no number.
    let given = args.get(1).and_then(|word| parse_cursor(word).ok());
    let position = match given {
        Some(0) => {
            let slots =
                match drive(&mut LedSlots { link: reader.link, routes: reader.routes }).await? {
                    Ok(slots) => slots,
                    Err(reply) => return Ok(Outcome::Rejected(reply)),
                };
            let Some(first) = slots.first_from(0) else {
                let options = ScanOptions::parse(args, 2, true);
                return Ok(Outcome::Reply(options.map(|_| page_reply(0, Vec::new()))));
            };
            Some((slot_cursor(first), slots))
        }
        other => other.and_then(resolve),
    };
    if let (Some((cursor, _)), Some(word)) = (&position, args.get_mut(1)) {
        *word = cursor.to_string().into();
    }
    Reader { scan_slots: position.as_ref().map(|(_, slots)| slots), ..reader }.run(None).await
}

/// Finding out which slots this node leads.
struct LedSlots<'a> {
    link: &'a Link,
    routes: &'a mut Routes,
}

impl Task for LedSlots<'_> {
    type Output = SlotSet;

    async fn attempt(&mut self) -> Result<SlotSet, Failed> {
        Ok(scope::scanned_slots(&self.link.context)?)
    }

    fn batch(&mut self) -> (&mut Routes, Option<&Link>) {
        (self.routes, Some(self.link))
    }
}
