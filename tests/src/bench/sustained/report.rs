//! The table of one workload: a row per measure, and a column per server and per ratio.

use super::run::{Run, float, ratio};
use crate::bench::columns::number;

/// A title, the number of decimals, and the value.
type Row = (&'static str, usize, fn(&Run) -> Option<f64>);

const ROWS: &[Row] = &[
    ("seconds", 1, |run| Some(run.seconds)),
    ("user MB", 0, |run| Some(run.user_mb())),
    ("MB/s", 1, |run| ratio(run.user_mb(), run.seconds)),
    ("writes/s", 0, |run| ratio(float(run.loaders.acknowledged), run.seconds)),
    ("paced p50, ms", 1, |run| Some(run.latency?.p50)),
    ("paced p99, ms", 1, |run| Some(run.latency?.p99)),
    ("paced longest, ms", 1, |run| Some(run.latency?.longest)),
    ("paced BUSY", 0, |run| Some(float(run.paced.busy))),
    ("loader longest, ms", 1, |run| Some(run.loaders.longest.as_secs_f64() * 1e3)),
    ("loader BUSY", 0, |run| Some(float(run.loaders.busy))),
    ("unknown outcomes", 0, |run| Some(float(run.loaders.unknown + run.paced.unknown))),
    ("other errors", 0, |run| Some(float(run.loaders.errors + run.paced.errors))),
    ("bytes written per byte", 2, |run| ratio(run.samples.last()?.written_mb, run.user_mb())),
    ("peak disk use, MB", 0, |run| run.samples.iter().map(|it| it.disk_mb).reduce(f64::max)),
    ("final disk use, MB", 0, |run| Some(run.samples.last()?.disk_mb)),
    ("peak RSS, MiB", 0, |run| Some(run.peak_mib)),
    ("keys stored per live key", 2, Run::stored_per_live),
    ("generator, % of a core", 1, |run| ratio(run.generator.as_secs_f64() * 100.0, run.seconds)),
];

/// The table and its notes. A cluster is compared only with a cluster, which has the same load.
pub fn table(runs: &[&Run]) -> String {
    let titles = std::iter::once("").chain(ROWS.iter().map(|row| row.0));
    let mut lines: Vec<String> = titles.map(|title| format!("{title:<24}")).collect();
    for run in runs {
        add_column(&mut lines, run.server, |(_, decimals, value)| number(value(run), *decimals));
    }
    for ours in runs.iter().filter(|it| it.kind.is_current()) {
        let peers = runs.iter().filter(|it| !it.kind.is_current());
        for peer in peers.filter(|it| it.kind.is_cluster() == ours.kind.is_cluster()) {
            add_column(&mut lines, &format!("{}/{}", ours.server, peer.server), |(_, _, value)| {
                number(value(ours).and_then(|it| ratio(it, value(peer)?)), 2)
            });
        }
    }
    for Run { server, loaders, paced, is_settled, .. } in runs {
        if let Some(error) = loaders.first_error.as_ref().or(paced.first_error.as_ref()) {
            lines.push(format!("{server}: first error: {error}"));
        }
        if !is_settled {
            lines.push(format!("{server}: not idle after --settle; later writes are not included"));
        }
    }
    lines.join("\n") + "\n"
}

fn add_column(lines: &mut [String], title: &str, cell: impl Fn(&Row) -> String) {
    let width = title.len().max(8);
    let cells = std::iter::once(title.to_owned()).chain(ROWS.iter().map(cell));
    for (line, cell) in lines.iter_mut().zip(cells) {
        *line = format!("{line}  {cell:>width$}");
    }
}
