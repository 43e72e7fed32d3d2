//! SCAN over the slots that this node leads.
//!
//! Cursor 0 fixes the slots of the scan. If a Region's leader moves afterwards, its pages are
//! fetched from the new leader, and Regions that this node gains are left out. So a client that
//! scans every master sees each key once.

use neokv_resp::Reply;

use super::reads::Reader;
use super::scan_cursors::resolve;
use crate::command::scan::page::{ScanOptions, page_reply, parse_cursor};
use crate::keyspace::cursor_table::CursorForm;
use crate::server::connection::link::{CloseReason, Link};
use crate::server::responder::Outcome;
use crate::server::routing::scope::{self, SlotSet};
use crate::server::routing::{NoRoute, RouteWait};

/// Runs a SCAN over the slots that this node led when the scan began.
pub(crate) async fn scan_led(reader: Reader<'_>) -> Result<Outcome, CloseReason> {
    let args = &mut *reader.request.args;
    // The handler refuses a cursor that is no number.
    let given = args.get(1).and_then(|word| parse_cursor(word).ok());
    let level = reader.request.context.level();
    let position = match given {
        Some(0) => {
            let slots = match wait_for_slots(reader.link, &mut reader.routes.wait).await? {
                Ok(slots) => slots,
                Err(reply) => return Ok(Outcome::Rejected(reply)),
            };
            let Some(first) = slots.first_from(0) else {
                let options = ScanOptions::parse(args, 2, true);
                return Ok(Outcome::Reply(options.map(|_| page_reply(0, Vec::new()))));
            };
            Some((CursorForm::issued_at(level).slot_cursor(first), slots))
        }
        other => other.and_then(|alias| resolve(alias, level)),
    };
    if let (Some((cursor, _)), Some(word)) = (&position, args.get_mut(1)) {
        *word = cursor.to_string().into();
    }
    let mut reader = Reader { scan_slots: position.as_ref().map(|(_, slots)| slots), ..reader };
    let route = reader.route();
    reader.run(route).await
}

/// The slots that a command without keys covers, or its refusal if they were not known in time.
pub(super) async fn wait_for_slots(
    link: &Link,
    wait: &mut RouteWait,
) -> Result<Result<SlotSet, Reply>, CloseReason> {
    loop {
        let reply = match scope::slots(&link.context) {
            Ok(slots) => return Ok(Ok(slots)),
            Err(NoRoute::NotYet(reply) | NoRoute::Refused(reply)) => reply,
        };
        if link.client.is_killed() {
            return Err(CloseReason::Killed);
        }
        if !wait.pause().await {
            return Ok(Err(reply));
        }
    }
}
