//! Slots: all 16384 as a map, from the left to the right and from the top down.

use neokv_encoding::slot::{SLOTS, hash_tag};

use super::{Content, View, entries_per_second, or_dash, scaled};
use crate::keymap::{Action, Prompt};
use crate::layout::Map;
use crate::model::Model;
use crate::query::{Answer, Query};

/// What the colours tell.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Measure {
    #[default]
    Owner,
    Keys,
    Writes,
}

/// One point of the map.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Point {
    /// From 0 for nothing to 4 for the most.
    Heat(usize),
    /// The place of its owner among the stores of a cluster, or among the Regions of one store.
    Owner(usize),
}

fn measure(model: &Model) -> Measure {
    model.order([Measure::Owner, Measure::Keys, Measure::Writes]).unwrap_or_default()
}

pub(super) fn fill(content: &mut Content, model: &Model) {
    let by = match measure(model) {
        Measure::Owner if model.is_cluster() => "the store that leads",
        Measure::Owner => "Region",
        Measure::Keys => "keys",
        Measure::Writes => "entries per second of their Region",
    };
    content.title =
        format!("Slots by {by}, {} in a point", Map::new(content.areas(model).list).point);
    content.query = (measure(model) == Measure::Keys).then_some(Query::Slots);
    let slot = model.focus.slot;
    content.text(model, "slot", |page| {
        let region = model
            .region()
            .map(|it| format!("Region {} ({})", it.descriptor.id, it.descriptor.slots));
        let leader = or_dash(model.region().and_then(|region| region.leader()));
        page.heading(&format!(
            "slot {slot} · {} · leader: {leader}",
            region.unwrap_or("no Region here".into())
        ));
        page.text(&match &model.focus.key {
            Some(user) => format!(
                "CRC-16(\"{}\") modulo 16384 is {slot}.",
                hash_tag(&user.key).escape_ascii()
            ),
            None => format!(
                "{} goes to a slot by its number, or hashes a key.",
                model.keymap.key(Action::Ask(Prompt::GoTo))
            ),
        });
        page.dim("Of a key with {braces} only the part in the first ones is hashed.");
    });
    content.views.push(("keys".into(), View::Command(format!("keys list --slot {slot}"))));
}

/// All points, each of so many slots, and what their looks mean.
pub(crate) fn points(model: &Model, slots: u16) -> (Vec<Point>, Vec<(Point, String)>) {
    let Some(survey) = model.survey() else { return Default::default() };
    let mut regions = vec![None; usize::from(SLOTS / slots)];
    for region in model.regions() {
        let [start, end] = [region.descriptor.slots.start, region.descriptor.slots.end]
            .map(|it| usize::from(it.div_ceil(slots)));
        regions.get_mut(start..end).unwrap_or_default().fill(Some(region));
    }
    let numbers: Vec<u64> = match (measure(model), model.answer(&Query::Slots)) {
        (Measure::Owner, _) => {
            let (name, owners): (_, Vec<u64>) = match model.is_cluster() {
                true => ("store", survey.stores.keys().copied().collect()),
                false => ("Region", survey.regions.keys().copied().collect()),
            };
            let point = |owner: Option<u64>| {
                owner
                    .and_then(|it| owners.binary_search(&it).ok())
                    .map_or(Point::Heat(0), Point::Owner)
            };
            let of_points = regions
                .into_iter()
                .map(|it| if model.is_cluster() { it?.leader() } else { Some(it?.descriptor.id) });
            let legend = owners.iter().take(6).map(|id| (point(Some(*id)), format!("{name} {id}")));
            return (
                of_points.map(point).collect(),
                legend.chain([(Point::Heat(0), "none".into())]).collect(),
            );
        }
        (Measure::Keys, Some(Answer::Slots(keys))) => keys
            .chunks(slots.into())
            .map(|it| it.iter().copied().fold(0, u64::saturating_add))
            .collect(),
        (Measure::Keys, _) => Vec::new(),
        (Measure::Writes, _) => regions
            .iter()
            .map(|it| it.map_or(0, |it| entries_per_second(model, it.descriptor.id)))
            .collect(),
    };
    let most = numbers.iter().copied().max().unwrap_or(0).max(4);
    let legend = (0..=4)
        .map(|step| (Point::Heat(step), format!("up to {}", u128::from(most) * step as u128 / 4)));
    (
        numbers.into_iter().map(|number| Point::Heat(scaled(number, most, 4))).collect(),
        legend.collect(),
    )
}
