//! A namespace that always stays below its limit, while a large value moves from slot to slot.
//!
//! Two of those values would exceed the limit. So a store that counts a deleted one beside its
//! successor evicts a key, or refuses a write.

use super::{Checked, leaves, numbers, violation};
use crate::pace;
use crate::scenario::Scenario;
use crate::session::{Call, Reply, Request, Session};

/// The keys that must stay, and the bytes of each.
const RESIDENTS: usize = 20;
const RESIDENT_BYTES: usize = 1000;

const LARGE_BYTES: usize = 55_000;

/// For each type: a command that creates a small key, and one that enlarges it only if it exists.
/// So a write that arrives after the key's deletion adds next to nothing.
const WRITES: [[&str; 2]; 3] = [
    ["SET KEY v", "SET KEY LARGE XX"],
    ["RPUSH KEY v", "RPUSHX KEY LARGE"],
    ["XADD KEY * f v", "XADD KEY NOMKSTREAM * f LARGE"],
];

pub async fn run(scenario: &Scenario) -> Checked {
    let mut session = Session::new(scenario);
    let mut residents = Vec::new();
    for key in (0..RESIDENTS).map(|number| format!("resident{number}")) {
        let set = format!("SET {key} {} EX 90000", "v".repeat(RESIDENT_BYTES));
        let set = session.insist(&key, Request::plain(set)).await?;
        residents.push((key, set));
    }
    let mut moves = 0;
    while pace::next_turn(50).await {
        moves += 1;
        move_to(&mut session, &format!("large{moves}")).await?;
        // A collection that outlasts the run, whose count is then compared with its rows.
        let note = Request::plain(format!("XADD moves MAXLEN 20 * move {moves}"));
        check_admitted(&session.call("moves", note).await)?;
    }
    for (key, set) in residents {
        let look = session.insist(&key, Request::plain(format!("EXISTS {key}"))).await?;
        if numbers(&look)? == [0] {
            return violation("a key was evicted below the limit", [&set, &look]);
        }
    }
    Ok(())
}

/// Stores the large value under a new key for a moment.
async fn move_to(session: &mut Session, key: &str) -> Checked {
    let large = "v".repeat(LARGE_BYTES);
    for command in session.rng.choice(WRITES).unwrap_or_default() {
        let command = command.replace("KEY", key).replace("LARGE", &large);
        let call = session.call(key, Request::plain(command)).await;
        check_admitted(&call)?;
        if !call.is_done() {
            break;
        }
    }
    pace::next_turn(600).await;
    leaves(&session.insist(key, Request::plain(format!("DEL {key}"))).await?).map(drop)
}

fn check_admitted(call: &Call) -> Checked {
    match &call.reply {
        // A full disk answers OOM too.
        Reply::Refused(why) if why.contains("'maxmemory'") => {
            Err(format!("a write was refused below the limit: at {} ms", call.ended))
        }
        _ => leaves(call).map(drop),
    }
}
