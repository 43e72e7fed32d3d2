//! Raft: the role of each peer over time, and why the leader changed.
//!
//! ```text
//!   store  t1       t2            one letter for each survey
//!   1      LLLLLLLLL✗✗✗✗FFF
//!   2      FFFFFFFFFCLLLLLL       an election is shorter than that: C comes from its event
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use neoctl::output::json::Timestamp;
use neoctl::output::table::Page;
use neoctl::survey::{Region, Survey};
use neokv_inspect::online::{EventKind, ReplicaStatus};
use ratatui::text::{Line, Span};

use super::{Content, Pick, Row, or_dash, role, scaled};
use crate::model::Model;
use crate::theme::Look;

/// What the parts of a log's bar mean.
pub(super) const LADDER: &str = "· purged  █ applied  ▒ committed  ░ appended";

/// Columns of that bar.
const BAR: usize = 10;

/// Columns beside the lanes, about.
const BESIDE_LANES: u16 = 50;

pub(super) fn fill(content: &mut Content, model: &Model) {
    let Some(region) = model.region() else { return };
    let (id, room) =
        (region.descriptor.id, usize::from(model.size.width.saturating_sub(BESIDE_LANES)).max(8));
    let (_, shown) = model.history().split_at(model.history().len().saturating_sub(room));
    let peers = shown
        .iter()
        .filter_map(|survey| survey.regions.get(&id))
        .flat_map(|it| &it.descriptor.peers);
    let stores: BTreeSet<u64> = peers.map(|peer| peer.store).collect();
    let rows = stores.into_iter().map(|store| {
        let replica = region.replicas.get(&store);
        Row::new(Pick::Store(store), &[&store])
            .and(lane(model, region, shown, store))
            .and(or_dash(replica.map(|it| &it.role)))
            .and(or_dash(replica.map(|it| it.term)))
            .and(
                replica.map(|it| format!("{} {}", ladder(region, it), it.last)).unwrap_or_default(),
            )
    });
    let terms = format!("{:room$.room$}", terms(shown, id));
    content.list(model, &["store", &terms, "role     ", "term", "log"], rows, |pick| {
        Some(pick) == model.store().map(Pick::Store).as_ref()
    });
    let leader = region.leader().map(|store| format!(", store {store} leads")).unwrap_or_default();
    let term = or_dash(region.replicas.values().map(|it| it.term).max());
    content.title = format!("Region {id}: term {term}{leader}");
    content.legend =
        "L leader · F follower · C candidate · l learner · S snapshot · ✗ silent".into();
    content.text(model, "events", |page| events(region, page));
    content.command(model, "vote", format!("raft state --region {id}"));
    content.command(model, "leaders", format!("raft log --kind blank --region {id}"));
    content.diffs(model);
}

fn lane(model: &Model, region: &Region, shown: &[Arc<Survey>], store: u64) -> Line<'static> {
    let role_in = |survey: &Arc<Survey>| {
        Some(role(model, survey, survey.regions.get(&region.descriptor.id)?, store))
    };
    let mut lane: Vec<Span<'_>> =
        shown.iter().map(|survey| role_in(survey).unwrap_or(" ".into())).collect();
    for (_, event) in region.timeline.events.iter().filter(|(of, _)| *of == store) {
        let letter = match event.kind() {
            EventKind::Campaigns => 'C',
            EventKind::SnapshotInstalled => 'S',
            _ => continue,
        };
        let next = shown.partition_point(|survey| survey.at_ms < event.at_us / 1000);
        if let Some(place) = lane.get_mut(next).filter(|_| next > 0) {
            *place = model.theme.span(Look::Warning, letter);
        }
    }
    lane.into()
}

/// The number of each term, above where it begins.
fn terms(shown: &[Arc<Survey>], id: u64) -> String {
    let (mut line, mut last) = (String::new(), 0);
    for (column, survey) in shown.iter().enumerate() {
        let term = survey.regions.get(&id).map_or(0, |region| region.most(|it| it.term));
        if term > last && line.len() <= column {
            (line, last) = (format!("{line:column$}t{term}"), term);
        }
    }
    line
}

/// A replica's log as a bar that ends with the longest log. What it lacks always shows.
pub(super) fn ladder(region: &Region, replica: &ReplicaStatus) -> String {
    let end = region.most(|it| it.last);
    let parts = [
        ('·', replica.purged),
        ('█', replica.applied),
        ('▒', replica.committed),
        ('░', replica.last),
    ];
    let part_at = |column| {
        parts.iter().find(|(_, index)| column < BAR - scaled(end.saturating_sub(*index), end, BAR))
    };
    (0..BAR).map(|column| part_at(column).map_or(' ', |(part, _)| *part)).collect()
}

fn events(region: &Region, page: &mut Page) {
    match region.timeline.why(u64::MAX) {
        Some(why) if region.leader().is_some() => page.heading(&format!("why: {why}")),
        Some(why) => page.heading(&format!("No leader answers. The last election: {why}")),
        None => page.text("No election is known: events are in the memory of running servers."),
    }
    page.dim(&format!("log: {LADDER}"));
    for (store, event) in region.timeline.events.iter().rev() {
        let time = Timestamp(event.at_us / 1000).of_day();
        page.verbatim(&format!(
            "{}  store {store} {}",
            page.paint().dim(&time),
            region.timeline.sentence(event)
        ));
    }
}
