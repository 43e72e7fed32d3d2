//! The elections, splits and merges that the stores remember, with which a page's events begin.

use neokv_inspect::online::{Event, EventKind};
use serde::Serialize;

use crate::output::json::Number;
use crate::survey::{Region, Survey};

/// The maximum number of events in an answer.
const LISTED: usize = 300;

/// One line of the list of events.
#[derive(Serialize)]
pub(super) struct Change {
    at_ms: u64,
    kind: &'static str,
    region: Number,
    text: String,
    reason: Option<String>,
}

/// The latest events of all Regions, the oldest first.
pub(super) fn recorded(survey: &Survey) -> Vec<Change> {
    let mut all = Vec::new();
    for region in survey.regions.values() {
        all.extend(region.timeline.milestones().map(|event| (region, event)));
    }
    all.sort_by_key(|(_, event)| event.at_us);
    let older = all.len().saturating_sub(LISTED);
    all.into_iter().skip(older).map(|(region, event)| describe(region, event)).collect()
}

fn describe(Region { timeline, .. }: &Region, event: &Event) -> Change {
    let Event { region, position, peer, at_us, .. } = *event;
    let sentence = || format!("Region {region} {}", timeline.sentence(event));
    let (kind, text, reason) = match event.kind() {
        EventKind::Split => ("split", sentence(), None),
        EventKind::Merged => ("merge", sentence(), None),
        _ => {
            let store = timeline.peers.get(&peer);
            let winner = store.map_or_else(|| format!("Peer {peer}"), |id| format!("Store {id}"));
            let text = format!("{winner} leads Region {region} in term {position}");
            ("election", text, timeline.why(at_us))
        }
    };
    Change { at_ms: at_us / 1000, kind, region: Number(region), text, reason }
}
