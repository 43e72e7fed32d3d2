//! The samples of one workload, as CSV and as an SVG plot with a line per server.

use super::run::{Run, Sample};

/// A title and the value.
type Series = (&'static str, fn(&Sample) -> Option<f64>);

const COLUMNS: [Series; 10] = [
    ("seconds", |it| Some(it.seconds)),
    ("writes_per_second", |it| Some(it.rate)),
    ("p50_ms", |it| Some(it.latency?.p50)),
    ("p99_ms", |it| Some(it.latency?.p99)),
    ("longest_ms", |it| Some(it.latency?.longest)),
    ("busy_total", |it| Some(it.busy)),
    ("written_mb_total", |it| Some(it.written_mb)),
    ("disk_mb", |it| Some(it.disk_mb)),
    ("stored_keys", |it| Some(it.keys?.0)),
    ("live_keys", |it| Some(it.keys?.1)),
];

/// The panels from top to bottom, and whether each has a logarithmic axis.
const PANELS: [(Series, bool); 4] = [
    (("writes per second", |it| Some(it.rate)), false),
    (("paced p99, ms", |it| Some(it.latency?.p99)), true),
    (("total written, MB", |it| Some(it.written_mb)), false),
    (("disk use, MB", |it| Some(it.disk_mb)), false),
];

const COLORS: [&str; 6] = ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#555555"];
/// The size of a panel, without its labels.
const WIDTH: f64 = 700.0;
const HEIGHT: f64 = 140.0;
/// Maximum intervals on a linear axis.
const MAX_TICKS: f64 = 7.0;

pub fn csv(runs: &[&Run]) -> String {
    let mut lines = vec![format!("server,{}", COLUMNS.map(|it| it.0).join(","))];
    for run in runs {
        for sample in &run.samples {
            let cell = |it: Series| it.1(sample).map(|it| format!("{it:.2}")).unwrap_or_default();
            lines.push(format!("{},{}", run.server, COLUMNS.map(cell).join(",")));
        }
    }
    lines.join("\n") + "\n"
}

pub fn svg(workload: &str, runs: &[&Run]) -> String {
    let mut parts = vec![format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 800 840' font-family='sans-serif' \
         font-size='12'>\n<title>Sustained load: {workload}</title>\n\
         <rect width='800' height='840' fill='white'/>"
    )];
    for ((run, color), x) in runs.iter().zip(COLORS).zip((70..).step_by(115)) {
        parts.push(format!("<text x='{x}' y='20' fill='{color}'>&#9632; {}</text>", run.server));
    }
    for (((title, value), is_log), y) in PANELS.into_iter().zip((60..).step_by(200)) {
        parts.push(format!("<g transform='translate(70 {y})'>"));
        parts.push(format!("<text y='-10' font-weight='bold'>{workload}: {title}</text>"));
        parts.extend(panel(runs, value, is_log));
        parts.push("</g>".into());
    }
    parts.join("\n") + "\n</svg>\n"
}

fn panel(runs: &[&Run], value: fn(&Sample) -> Option<f64>, is_log: bool) -> Vec<String> {
    let samples = || runs.iter().flat_map(|run| &run.samples);
    let time = Axis::covering(samples().map(|it| it.seconds), false);
    let axis = Axis::covering(samples().filter_map(value), is_log);
    let x = |seconds| WIDTH * time.fraction(seconds);
    let y = |value| HEIGHT * (1.0 - axis.fraction(value));
    let mut parts = Vec::new();
    for &tick in &time.ticks {
        let (x, y) = (x(tick), HEIGHT + 16.0);
        parts.push(format!("<text x='{x:.1}' y='{y}' text-anchor='middle'>{tick:.0} s</text>"));
    }
    for &tick in &axis.ticks {
        let y = y(tick);
        parts.push(format!("<path d='M0 {y:.1}h{WIDTH}' stroke='#dddddd'/>"));
        parts.push(format!("<text x='-6' y='{y:.1}' dy='4' text-anchor='end'>{tick:.0}</text>"));
    }
    for (run, color) in runs.iter().zip(COLORS) {
        let point = |it: &Sample| Some(format!("{:.1},{:.1}", x(it.seconds), y(value(it)?)));
        let points = run.samples.iter().filter_map(point).collect::<Vec<_>>().join(" ");
        parts.push(format!("<polyline fill='none' stroke='{color}' points='{points}'/>"));
    }
    parts
}

/// An axis with round ticks. It starts at 0, or at 1 if it is logarithmic.
struct Axis {
    ticks: Vec<f64>,
    is_log: bool,
}

impl Axis {
    fn covering(values: impl Iterator<Item = f64>, is_log: bool) -> Axis {
        let most = values.fold(MAX_TICKS, f64::max);
        let power = 10_f64.powf((most / MAX_TICKS).log10().floor());
        let factor = [1.0, 2.0, 5.0].into_iter().find(|it| it * power * MAX_TICKS >= most);
        let step = factor.unwrap_or(10.0) * power;
        let next =
            |&tick: &f64| (tick < most).then_some(if is_log { tick * 10.0 } else { tick + step });
        let first = if is_log { 1.0 } else { 0.0 };
        Axis { ticks: std::iter::successors(Some(first), next).collect(), is_log }
    }

    /// The position of a value, from 0 to 1.
    fn fraction(&self, value: f64) -> f64 {
        let top = self.ticks.last().copied().unwrap_or(1.0);
        if self.is_log { value.max(1.0).log(top) } else { value / top }
    }
}

#[cfg(test)]
mod tests {
    use super::Axis;

    #[test]
    fn an_axis_ends_at_the_first_round_tick_that_covers_its_values() {
        let axis = |most, is_log| Axis::covering([most].into_iter(), is_log);
        assert_eq!(axis(170.0, false).ticks, [0.0, 50.0, 100.0, 150.0, 200.0]);
        assert_eq!(axis(0.0, true).ticks, [1.0, 10.0]);
        assert!((axis(8800.0, true).fraction(100.0) - 0.5).abs() < 1e-9);
    }
}
