//! Changes to a cluster from a row: transfer, split, merge and drain.
//!
//! A key only opens a confirmation, which fixes the exact `neoctl` commands on offer. One of them
//! runs when the user presses `y`, through the same guard as a typed command.

use neoctl::output::paint::Tone;
use neoctl::survey::Region;
use neokv_encoding::raft::PeerRole;
use neokv_encoding::slot::SlotRange;

use super::{Effect, is_error, refuse};
use crate::content::Content;
use crate::keymap::{Action, Change};
use crate::model::{Choice, Confirmation, Model};
use crate::query::Query;
use crate::screen::Screen;

/// How long the notice of a successful change hides the key bindings.
const NOTICE_MS: u64 = 15_000;

/// Opens the confirmation, or says why the change is not possible.
pub(super) fn propose(model: &mut Model, change: Change) -> Option<Effect> {
    match confirmation(model, change) {
        Ok(confirmation) => model.confirmation = Some(confirmation),
        Err(why) => return refuse(model, format!("cannot {}: {why}", change.verb())),
    }
    None
}

fn confirmation(model: &Model, change: Change) -> Result<Confirmation, String> {
    if !model.may_write {
        return Err("neotui is read-only; restart it with --write".into());
    }
    if !model.is_cluster() {
        return Err("this requires a cluster; connect with --meta".into());
    }
    if model.paused.is_some() {
        let key = model.keymap.key(Action::Pause);
        return Err(format!("the screen is paused; press {key} to resume"));
    }
    if !model.filter.is_empty() && Content::of(model).rows.is_empty() {
        return Err("the filter hides every row".into());
    }
    let region = || model.region().ok_or("no Region is selected");
    match change {
        Change::Transfer => transfer(model, region()?),
        Change::Split => split(model, region()?),
        Change::Merge => merge(model, region()?),
        Change::Drain => Ok(drain(model.store().ok_or("no store is selected")?)),
    }
}

fn transfer(model: &Model, region: &Region) -> Result<Confirmation, String> {
    let id = region.descriptor.id;
    let leader = region.leader().ok_or_else(|| format!("Region {id} has no leader"))?;
    let voters = region.descriptor.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
    let mut stores: Vec<_> = voters.map(|peer| peer.store).collect();
    stores.retain(|store| *store != leader && region.replicas.contains_key(store));
    stores.sort_unstable();
    if stores.is_empty() {
        return Err(format!("Region {id} has no other reachable voter"));
    }
    let choices = stores.iter().map(|store| Choice {
        effect: format!("transfer leadership of Region {id} from store {leader} to store {store}"),
        line: format!("region transfer {id} {store}"),
    });
    Ok(Confirmation {
        change: Change::Transfer,
        choices: choices.collect(),
        selected: stores.iter().position(|store| Some(*store) == model.store()).unwrap_or(0),
        note: "Writes to the Region pause briefly. The scheduler may rebalance leaders later."
            .into(),
    })
}

fn split(model: &Model, region: &Region) -> Result<Confirmation, String> {
    let (id, slots, slot) = (region.descriptor.id, region.descriptor.slots, model.focus.slot);
    if slots.len() < 2 {
        return Err(format!("Region {id} has only one slot"));
    }
    let is_chosen = model.screen == Screen::Slots && slot != slots.start && slots.contains(slot);
    let at_slot = is_chosen.then(|| Choice {
        effect: format!("split Region {id} ({slots}) at slot {slot}"),
        line: format!("region split {id} --at {slot}"),
    });
    let evenly = Choice {
        effect: format!("split Region {id} ({slots}) into halves of similar size"),
        line: format!("region split {id}"),
    };
    Ok(Confirmation {
        change: Change::Split,
        choices: at_slot.into_iter().chain([evenly]).collect(),
        selected: 0,
        note: "No data moves. The scheduler may merge small, idle Regions again.".into(),
    })
}

fn merge(model: &Model, region: &Region) -> Result<Confirmation, String> {
    let (id, slots) = (region.descriptor.id, region.descriptor.slots);
    if slots == SlotRange::ALL {
        return Err(format!("Region {id} is the only Region"));
    }
    let beside = [Some(slots.end), slots.start.checked_sub(1)].into_iter().flatten();
    let neighbours = beside.filter_map(|slot| Some(&model.survey()?.region_of(slot)?.descriptor));
    let choices = neighbours.map(|other| Choice {
        effect: format!("merge Region {id} ({slots}) with Region {} ({})", other.id, other.slots),
        line: format!("region merge {id} {}", other.id),
    });
    let choices: Vec<_> = choices.collect();
    if choices.is_empty() {
        // A store reports the parent of a split before it has started the child.
        return Err(format!("no store has reported a Region next to Region {id} yet; try again"));
    }
    let note = "The Region with the lower slots absorbs the other, whose writes pause briefly.";
    Ok(Confirmation { change: Change::Merge, choices, selected: 0, note: note.into() })
}

fn drain(store: u64) -> Confirmation {
    let choice = Choice {
        effect: format!("move all replicas and leaders off store {store}"),
        line: format!("store drain {store}"),
    };
    let note = format!("It serves until they have moved. To undo: neoctl store serve {store} -w");
    Confirmation { change: Change::Drain, choices: vec![choice], selected: 0, note }
}

/// A key while the confirmation is open. Any key without a meaning here cancels.
pub(super) fn press(model: &mut Model, mut open: Confirmation, key: &str) -> Option<Effect> {
    let count = open.choices.len();
    open.selected = match key {
        "y" => return confirm(model, open.change, open.choices.get(open.selected)?),
        "down" | "j" | "tab" => (open.selected + 1) % count,
        "up" | "k" => (open.selected + count - 1) % count,
        _ => return refuse(model, "cancelled; nothing was changed"),
    };
    model.confirmation = Some(open);
    None
}

/// Runs the choice, unless the latest poll has made its description untrue.
fn confirm(model: &mut Model, change: Change, choice: &Choice) -> Option<Effect> {
    match confirmation(model, change) {
        Ok(current) if current.choices.contains(choice) => Some(run(model, choice)),
        _ => refuse(model, "cancelled: the cluster has changed since the question was asked"),
    }
}

/// The screen stays. The command and its output are listed on the Trace screen.
fn run(model: &mut Model, choice: &Choice) -> Effect {
    let (number, line) = (model.runs.len(), format!("{} --write", choice.line));
    model.runs.push((line.clone(), None));
    model.changes.insert(number, choice.effect.clone());
    (model.focus.run, model.notice) = (number, Some(format!("running neoctl {line} …")));
    Effect::Run(number, Query::Page { line, columns: model.size.width.saturating_sub(2) })
}

/// Reports the outcome of the command with this number, if it was a confirmed change.
pub(super) fn finished(model: &mut Model, number: usize, page: &str) {
    let Some(effect) = model.changes.remove(&number) else { return };
    model.notice = Some(if is_error(page) {
        let text: String = Tone::pieces(page).into_iter().map(|(_, text)| text).collect();
        let why = text.split_once("why:").map_or(text.as_str(), |(_, why)| why);
        let words: Vec<_> = why.split_whitespace().take_while(|word| *word != "try:").collect();
        let key = model.keymap.key(Action::Show(Screen::Trace));
        format!("failed ({key} shows details): {}", words.join(" "))
    } else {
        model.notice_until_ms = model.surveys.last().map(|poll| poll.at_ms + NOTICE_MS);
        format!("started: {effect}")
    });
}
