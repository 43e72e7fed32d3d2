//! Overview: graphs, a row for each store, panels about Regions and their changes, and findings.

pub(crate) mod events;
pub(crate) mod graphs;
pub(crate) mod panels;

use neoctl::output::paint::Paint;
use neoctl::survey::SourceKind;
use neokv_encoding::explain::columns::break_lines;
use neokv_inspect::online::Usage;
use ratatui::text::{Line, Span};

use super::{Content, Pick, ROLES, Row, View, columns, or_dash, rates, role, scaled};
use crate::findings::{self, INDENT};
use crate::health::{self, Level};
use crate::history::{Percentiles, Snapshot};
use crate::model::Model;
use crate::text::{count, duration, size};
use crate::theme::Look;

/// The right-aligned columns of a store: the title, its least width, and the least width of a
/// screen that shows it.
const NUMBERS: [(&str, usize, u16); 12] = [
    ("leads", 5, 0),
    ("keys", 5, 0),
    ("memory", 8, 0),
    ("disk", 8, 0),
    ("free", 8, 140),
    ("cmd/s", 5, 0),
    ("p99", 6, 100),
    ("fsync", 6, 100),
    ("hits", 4, 150),
    ("read", 6, 150),
    ("queue", 5, 150),
    ("lag", 3, 0),
];

/// Columns of the mark, the store and its state, with their gaps.
const BEFORE_NUMBERS: usize = 21;

/// The least width of a screen that shows each store's load over time.
const WITH_LOAD: u16 = 110;

pub(super) fn fill(content: &mut Content, model: &Model, snapshot: &Snapshot) {
    let width = model.size.width;
    let is_shown = |(_, _, least): &(&str, usize, u16)| width >= *least;
    let numbers = NUMBERS.into_iter().filter(is_shown);
    let used = BEFORE_NUMBERS + numbers.clone().map(|(_, wide, _)| wide + 2).sum::<usize>();
    let free = usize::from(width).saturating_sub(used + 3);
    let has_load = width >= WITH_LOAD && snapshot.kind != SourceKind::Files;
    let load = has_load.then_some(free / 2);
    // One scale for all stores, so that their loads can be compared.
    let shown = |store: &u64| commands(model, *store).take(load.unwrap_or(0)).flatten();
    let most = snapshot.stores.keys().flat_map(shown).max().unwrap_or(0);
    // Where not all Regions fit, those around the focused one are shown.
    let room = free.saturating_sub(load.map_or(0, |load| load + 2)).max(1);
    let first = snapshot.regions.range(..model.focus.region).count() / room * room;
    let rows = snapshot.stores.keys().map(|&store| {
        let mut row = Row::new(Pick::Store(store), &[&store]).and(state(model, snapshot, store));
        let cells = NUMBERS.iter().zip(numbers_of(model, snapshot, store));
        for ((_, wide, _), cell) in cells.filter(|(column, _)| is_shown(column)) {
            row = row.and(Span::styled(format!("{:>wide$}", cell.content), cell.style));
        }
        row.cells.extend(load.map(|columns| sparkline(model, store, columns, most).into()));
        let regions = model.regions().skip(first).take(room);
        row.and(regions.map(|region| role(model, snapshot, region, store)).collect::<Line<'_>>())
    });
    let mut titles = vec!["store".to_owned(), "state      ".into()];
    titles.extend(numbers.map(|(title, wide, _)| format!("{title:>wide$}")));
    content.graphs_from = Some(titles.len());
    titles.extend(load.map(|_| "load".into()));
    titles.push(match snapshot.regions.len() {
        all if all > room => format!("{}-{}/{all}", first + 1, all.min(first + room)),
        _ => "roles".into(),
    });
    let titles: Vec<_> = titles.iter().map(String::as_str).collect();
    content
        .list(model, &titles, rows, |pick| Some(pick) == model.store().map(Pick::Store).as_ref());
    (content.title, content.legend) = (snapshot.asked.clone(), ROLES.into());
    add_views(content, model);
}

fn add_views(content: &mut Content, model: &Model) {
    content.views.push(("findings".into(), View::Findings("doctor".into())));
    content.views.push(("replicas".into(), View::Command("region check".into())));
    content.command(model, "cf stats", "cf stats".into());
    if model.is_cluster() {
        let commands =
            [("stores", "store list"), ("operators", "meta operators"), ("meta", "meta members")];
        content
            .views
            .extend(commands.map(|(name, line)| (name.into(), View::Command(line.into()))));
    }
    if model.survey().is_some_and(|survey| survey.kind != SourceKind::Files) {
        for name in ["keys", "clients", "slow"] {
            let line = format!("top {name}");
            content.views.push((line.clone(), View::Command(line)));
        }
    }
}

fn state(model: &Model, snapshot: &Snapshot, store: u64) -> Span<'static> {
    let (look, state) = match snapshot.sample.states.get(&store) {
        _ if !snapshot.answering().any(|it| it == store) => (Look::Problem, "unreachable"),
        _ if snapshot.kind == SourceKind::Files => (Look::Dim, "files"),
        Some(state) => (Look::Warning, *state),
        None if model.is_stale() && model.paused.is_none() => (Look::Warning, "unknown"),
        None => (Look::Good, "up"),
    };
    model.theme.span(look, state)
}

/// The cells of [`NUMBERS`].
fn numbers_of(model: &Model, snapshot: &Snapshot, store: u64) -> [Span<'static>; 12] {
    let usage = snapshot.usage.get(&store);
    let timings = snapshot.timings.get(&store).copied().unwrap_or_default();
    let p99 = |times: Option<Percentiles>| or_dash(times.map(|it| duration(it.p99))).into();
    let reads = snapshot.sample.reads.get(&store);
    let wait = reads.map(|it| it.wait_us.saturating_mul(1000)).filter(|nanos| *nanos > 0);
    let leads = model.regions().filter(|region| region.leader() == Some(store)).count();
    let lags = model.regions().filter_map(|region| Some(region.lag(region.replicas.get(&store)?)));
    let lag = lags.max();
    // Under load, a healthy follower is a few entries behind.
    let lag_look = if lag >= Some(1000) { Look::Warning } else { Look::Plain };
    [
        leads.to_string().into(),
        or_dash(usage.and_then(|usage| usage.keys).map(count)).into(),
        or_dash(usage.and_then(|usage| usage.memory).map(size)).into(),
        or_dash(usage.map(|usage| size(disk_bytes(usage)))).into(),
        or_dash(usage.and_then(|usage| usage.disk).map(|disk| size(disk.free))).into(),
        or_dash(commands(model, store).next().flatten().map(count)).into(),
        p99(timings.latency),
        p99(timings.fsync),
        or_dash(snapshot.hit_rates.get(&store).map(|percent| format!("{percent}%"))).into(),
        or_dash(wait.map(duration)).into(),
        or_dash(reads.map(|it| count(it.queued))).into(),
        model.theme.span(lag_look, or_dash(lag.map(count))),
    ]
}

/// The SST files and the write-ahead log.
fn disk_bytes(usage: &Usage) -> u64 {
    usage.families.iter().map(|it| it.total_file_bytes).fold(usage.wal, u64::saturating_add)
}

/// A store's commands per second at each poll, the newest first.
fn commands(model: &Model, store: u64) -> impl Iterator<Item = Option<u64>> {
    rates(model, move |survey| {
        let clients = survey.stores.get(&store)?.as_ref()?;
        (survey.kind != SourceKind::Files).then_some(clients.commands)
    })
}

/// A store's load over time, where `most` is the highest bar.
fn sparkline(model: &Model, store: u64, columns: usize, most: u64) -> Span<'static> {
    let rates: Vec<_> = commands(model, store).take(columns).collect();
    // No full block, which would join the row above.
    let bar = |rate: &Option<u64>| {
        rate.and_then(|it| "▁▂▃▄▅▆▇".chars().nth(scaled(it, most, 6))).unwrap_or(' ')
    };
    let bars: String = rates.iter().rev().map(bar).collect();
    model.theme.span(Look::Field(0), format!("{bars:>columns$}"))
}

/// The page of `doctor`, after those findings of the shown poll that it lacks. Both apply the same
/// rules, but `doctor` runs less often.
pub(super) fn with_health(model: &Model, page: &str) -> String {
    let mut found = model.snapshot().map(health::findings).unwrap_or_default();
    found.retain(|finding| finding.level != Level::Offline);
    if model.is_stale() {
        found.insert(0, Level::Degraded.finding(health::STALE, ""));
    }
    let width = usize::from(columns(model)).saturating_sub(INDENT).max(20);
    let mut table = Paint::new(true).dim(findings::TITLES) + "\n";
    let listed = findings::letters(page);
    for finding in found.iter().filter(|it| !listed.contains(&findings::letters(&it.what))) {
        let mut head = if finding.is_error { "error" } else { "warning" };
        for line in break_lines(&finding.what, width) {
            table += &format!("{:>8}  {line}\n", std::mem::take(&mut head));
        }
    }
    let table = findings::coloured(&table);
    // The pane may have only three lines, so the titles are left out.
    let is_kept = |line: &&str| {
        !line.contains(findings::TITLES) && (found.is_empty() || !line.contains(findings::NONE))
    };
    table.lines().chain(page.lines()).filter(is_kept).flat_map(|line| [line, "\n"]).collect()
}
