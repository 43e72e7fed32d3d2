//! Tables of metrics, and their text in Prometheus' exposition format.
//!
//! Label values are `&'static str` or the id of a namespace. So no label can grow with Regions,
//! stores or keys, and none needs escaping.

use std::fmt::Display;

/// One metric, which is read from a `T`.
pub struct Metric<T> {
    /// Its name at the endpoint.
    pub name: &'static str,
    /// What it means.
    pub help: &'static str,
    /// Its kind and its values.
    pub read: Read<T>,
}

const NAMESPACE_LABEL: &str = "namespace";

/// One value for each value of a label.
pub type Series<V> = Vec<(&'static str, V)>;

/// The kind of a metric, and how its values are read.
pub enum Read<T> {
    /// One number that goes up and down.
    Gauge(fn(&T) -> f64),
    /// One number that only grows.
    Counter(fn(&T) -> u64),
    /// A gauge for each value of this label.
    Gauges(&'static str, fn(&T) -> Series<f64>),
    /// A gauge that is a whole number.
    WholeGauge(fn(&T) -> u64),
    /// Such a gauge for each value of this label.
    WholeGauges(&'static str, fn(&T) -> Series<u64>),
    /// Such a gauge for each namespace, by its id.
    NamespaceGauges(fn(&T) -> Vec<(u32, u64)>),
    /// A counter for each value of this label.
    Counters(&'static str, fn(&T) -> Series<u64>),
    /// The same with fractions, such as of seconds.
    FloatCounters(&'static str, fn(&T) -> Series<f64>),
    /// A histogram for each value of this label.
    Histograms(&'static str, fn(&T) -> Series<Histogram>),
    /// Recent quantiles.
    Summary(fn(&T) -> Summary),
}

/// Observations by their size.
#[derive(Clone, Debug, Default)]
pub struct Histogram {
    /// Ascending upper bounds, each with the number of observations within it.
    pub buckets: Vec<(f64, u64)>,
    /// The number of all observations.
    pub count: u64,
    /// Their sum.
    pub sum: f64,
}

/// Quantiles of recent observations, and the totals of all.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Ascending fractions, each with its value.
    pub quantiles: Vec<(f64, f64)>,
    /// The number of all observations.
    pub count: u64,
    /// Their sum.
    pub sum: f64,
}

/// A metric as the documentation lists it.
#[derive(Clone, Copy, Debug)]
pub struct Description {
    /// Its name at the endpoint.
    pub name: &'static str,
    /// Its type. Prometheus calls a `distribution` a summary.
    pub kind: &'static str,
    /// The name of its label, if it has one.
    pub label: Option<&'static str>,
    /// What it means.
    pub help: &'static str,
}

impl<T> Metric<T> {
    /// Everything but its values.
    pub fn describe(&self) -> Description {
        let (kind, label) = match self.read {
            Read::Gauge(_) | Read::WholeGauge(_) => ("gauge", None),
            Read::Counter(_) => ("counter", None),
            Read::Counters(label, _) | Read::FloatCounters(label, _) => ("counter", Some(label)),
            Read::Gauges(label, _) | Read::WholeGauges(label, _) => ("gauge", Some(label)),
            Read::NamespaceGauges(_) => ("gauge", Some(NAMESPACE_LABEL)),
            Read::Histograms(label, _) => ("histogram", Some(label)),
            Read::Summary(_) => ("distribution", None),
        };
        Description { name: self.name, kind, label, help: self.help }
    }

    fn render(&self, facts: &T) -> String {
        let Description { name, kind, help, .. } = self.describe();
        let kind = if let Read::Summary(_) = self.read { "summary" } else { kind };
        let series: String = match self.read {
            Read::Gauge(read) => format!("{name} {}\n", read(facts)),
            Read::Counter(read) | Read::WholeGauge(read) => format!("{name} {}\n", read(facts)),
            Read::Gauges(label, read) | Read::FloatCounters(label, read) => {
                lines(name, label, read(facts))
            }
            Read::WholeGauges(label, read) | Read::Counters(label, read) => {
                lines(name, label, read(facts))
            }
            Read::NamespaceGauges(read) => lines(name, NAMESPACE_LABEL, read(facts)),
            Read::Histograms(label, read) => read(facts)
                .into_iter()
                .map(|(of, histogram)| histogram.render(name, &format!("{label}=\"{of}\"")))
                .collect(),
            Read::Summary(read) => {
                let Summary { quantiles, count, sum } = read(facts);
                let quantiles = lines(name, "quantile", quantiles);
                format!("{quantiles}{name}_sum {sum}\n{name}_count {count}\n")
            }
        };
        format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{series}\n")
    }
}

fn lines(name: &str, label: &str, series: Vec<(impl Display, impl Display)>) -> String {
    series.into_iter().map(|(of, value)| format!("{name}{{{label}=\"{of}\"}} {value}\n")).collect()
}

impl Histogram {
    fn render(&self, name: &str, label: &str) -> String {
        let Histogram { buckets, count, sum } = self;
        let bucket = |(bound, count): &(f64, u64)| {
            format!("{name}_bucket{{{label},le=\"{bound}\"}} {count}\n")
        };
        let buckets: String = buckets.iter().map(bucket).collect();
        format!(
            "{buckets}{name}_bucket{{{label},le=\"+Inf\"}} {count}\n\
             {name}_sum{{{label}}} {sum}\n{name}_count{{{label}}} {count}\n"
        )
    }
}

/// The text of every metric of a table.
pub fn render<T>(table: &[Metric<T>], facts: &T) -> String {
    table.iter().map(|metric| metric.render(facts)).collect()
}
