//! Recent elections, splits and merges of all Regions, and stores that went down or came back.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use neoctl::output::json::Timestamp;
use neoctl::survey::Region;
use neokv_inspect::online::{Event, EventKind};
use ratatui::layout::Size;
use ratatui::text::Line;

use super::panels::Panel;
use crate::model::Model;
use crate::theme::Look;

/// An event before it is put into words, which is done only for those that are shown.
enum Found<'a> {
    Region(&'a Region, &'a Event),
    Store { id: u64, is_up: bool },
}

/// The events that fit, the newest first.
pub(crate) fn panel(model: &Model, room: Size) -> Panel {
    let mut found: Vec<_> = of_stores(model).chain(regions(model).flat_map(of_region)).collect();
    found.sort_by_key(|(at_ms, _)| Reverse(*at_ms));
    let rows = found.iter().take(room.height.into()).map(|(at_ms, found)| {
        let (look, kind, text) = match *found {
            Found::Region(region, event) => describe(region, event),
            Found::Store { id, is_up: true } => (Look::Good, "up", format!("store {id} answers")),
            Found::Store { id, .. } => {
                (Look::Problem, "down", format!("store {id} is unreachable"))
            }
        };
        let time = model.theme.span(Look::Dim, format!("{:.8}", Timestamp(*at_ms).of_day()));
        vec![time.into(), model.theme.span(look, kind).into(), Line::from(text)]
    });
    Panel::new("Events", rows.collect(), "no elections, splits or merges recorded")
}

/// The current Regions, and those that were merged away within the history, as last seen.
fn regions(model: &Model) -> impl Iterator<Item = &Region> {
    let pairs = model.history().iter().zip(model.history().iter().skip(1));
    let gone = pairs.flat_map(|(before, after)| {
        before.regions.values().filter(|it| !after.regions.contains_key(&it.descriptor.id))
    });
    let all = gone.chain(model.regions()).map(|region| (region.descriptor.id, region));
    all.collect::<BTreeMap<_, _>>().into_values()
}

fn of_stores(model: &Model) -> impl Iterator<Item = (u64, Found<'_>)> {
    let pairs = model.history().iter().zip(model.history().iter().skip(1));
    pairs.flat_map(|(before, after)| {
        after.stores.iter().filter_map(move |(&id, clients)| {
            let is_up = clients.is_some();
            let has_changed = before.stores.get(&id)?.is_some() != is_up;
            has_changed.then_some((after.at_ms, Found::Store { id, is_up }))
        })
    })
}

fn of_region(region: &Region) -> impl Iterator<Item = (u64, Found<'_>)> {
    region
        .timeline
        .milestones()
        .map(move |event| (event.at_us / 1000, Found::Region(region, event)))
}

fn describe(region: &Region, event: &Event) -> (Look, &'static str, String) {
    let (id, Event { position, peer, .. }) = (region.descriptor.id, event);
    match event.kind() {
        EventKind::Split => {
            (Look::Field(0), "split", format!("Region {id} → {id} + {peer} at slot {position}"))
        }
        EventKind::Merged => (Look::Field(3), "merge", format!("Regions {id} + {peer} → {id}")),
        _ => {
            let store = region.timeline.peers.get(peer);
            let winner = store.map_or_else(|| format!("peer {peer}"), |it| format!("store {it}"));
            let cause = cause(region, event).map(|it| format!(" ({it})")).unwrap_or_default();
            (Look::Field(1), "election", format!("Region {id} → {winner}, term {position}{cause}"))
        }
    }
}

/// Why the winner of an election campaigned, from its last event before that. The Raft screen has
/// the full explanation.
fn cause(region: &Region, won: &Event) -> Option<&'static str> {
    let mut earlier = region.timeline.events.iter().rev().skip_while(|(_, event)| event != won);
    let (winner, _) = earlier.next().filter(|_| won.kind() == EventKind::Leads)?;
    earlier.filter(|(store, _)| store == winner).find_map(|(_, event)| match event.kind() {
        EventKind::LeaderGone => Some("leader exited"),
        EventKind::AskedToLead => Some("leader transfer"),
        EventKind::Follows => Some("election timeout"),
        EventKind::Leads => Some("re-elected"),
        EventKind::Started if !event.reason.is_empty() => Some("split"),
        EventKind::Started => Some("replica started"),
        _ => None,
    })
}
