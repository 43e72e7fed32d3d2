//! `keys count`, `keys sizes` and `keys big`: three tables from the same walk over all keys.

use neokv_inspect::key_sizes::{SizeReport, TypeTotals};
use serde::Serialize;

use super::cursor;
use crate::output::Answer;
use crate::output::amount::Size;
use crate::output::columns::columns;
use crate::output::json::{Number, UserBytes};
use crate::output::table::{Overflow, Page, Row, Table};

/// Columns of the bar that stands for all keys of a type.
const BAR: u64 = 30;

/// Counts the keys of each type.
pub(crate) fn by_type(measured: SizeReport) -> impl Answer {
    Measured::new(measured, |sizes| {
        let [keys, expiring, expired, size] =
            [sizes.keys, sizes.expiring, sizes.expired, sizes.total].map(Number);
        vec![Count { keys, expiring, expired, size, unit: sizes.kind.unit() }]
    })
}

/// Counts the keys of each type by their sizes.
pub(crate) fn by_size(measured: SizeReport) -> impl Answer {
    Measured::new(measured, |sizes| {
        let bucket = |(&up_to, &keys)| Bucket {
            up_to: Number(up_to),
            unit: sizes.kind.unit(),
            keys: Number(keys),
            bar: (0..keys.saturating_mul(BAR).div_ceil(sizes.keys)).map(|_| '█').collect(),
        };
        sizes.by_size.iter().map(bucket).collect()
    })
}

/// Finds the largest keys of each type.
pub(crate) fn largest(measured: SizeReport) -> impl Answer {
    Measured::new(measured, |sizes| {
        let keys = sizes.largest.iter().map(|large| BigKey {
            bytes: Number(large.bytes),
            size: Number(large.size),
            unit: sizes.kind.unit(),
            slot: large.user.slot,
            namespace: large.user.namespace,
            key: UserBytes(large.user.key.clone()),
        });
        keys.collect()
    })
}

/// The columns of one of the tables, behind the type.
trait Columns: Serialize {
    const SCHEMA: &'static str;
    const TITLES: &'static [&'static str];
    fn cells(&self) -> Vec<String>;
}

#[derive(Serialize)]
struct Count {
    keys: Number,
    expiring: Number,
    expired: Number,
    size: Number,
    unit: &'static str,
}

impl Columns for Count {
    const SCHEMA: &'static str = "keys-count";

    columns! { it:
        ">keys" => it.keys,
        ">expiring" => it.expiring,
        ">expired" => it.expired,
        ">size" => it.size,
        "unit" => it.unit,
    }
}

/// The keys with a size up to a power of two, and above half of it.
#[derive(Serialize)]
struct Bucket {
    up_to: Number,
    unit: &'static str,
    keys: Number,
    #[serde(skip)]
    bar: String,
}

impl Columns for Bucket {
    const SCHEMA: &'static str = "keys-sizes";

    columns! { it:
        ">up to" => it.up_to,
        "unit" => it.unit,
        ">keys" => it.keys,
        "share of type" => it.bar,
    }
}

#[derive(Serialize)]
struct BigKey {
    bytes: Number,
    size: Number,
    unit: &'static str,
    slot: u16,
    namespace: u32,
    key: UserBytes,
}

impl Columns for BigKey {
    const SCHEMA: &'static str = "keys-big";

    columns! { it:
        ">stored" => Size(it.bytes.0),
        ">size" => it.size,
        "unit" => it.unit,
        ">slot" => it.slot,
        ">namespace" => it.namespace,
        "key" => it.key,
    }
}

#[derive(Serialize)]
struct Measured<C> {
    /// Keys of all types.
    keys: Number,
    rows: Vec<TypeRow<C>>,
    /// Where the walk goes on, if it was interrupted.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    #[serde(skip)]
    problems: Vec<String>,
}

#[derive(Serialize)]
struct TypeRow<C> {
    #[serde(rename = "type")]
    kind: &'static str,
    #[serde(flatten)]
    columns: C,
}

impl<C> Measured<C> {
    fn new(
        SizeReport { types, next, problems, .. }: SizeReport,
        rows: fn(&TypeTotals) -> Vec<C>,
    ) -> Measured<C> {
        let rows = types.iter().flat_map(|sizes| {
            rows(sizes).into_iter().map(|columns| TypeRow { kind: sizes.kind.name(), columns })
        });
        Measured {
            keys: Number(types.iter().map(|sizes| sizes.keys).sum()),
            rows: rows.collect(),
            cursor: next.as_ref().map(cursor),
            problems,
        }
    }
}

impl<C: Columns> Answer for Measured<C> {
    const SCHEMA: &'static str = C::SCHEMA;
    const ROWS: Option<&'static str> = Some("rows");

    fn page(&self, page: &mut Page) {
        if self.rows.is_empty() {
            page.text(if self.cursor.is_some() {
                "no matching keys so far"
            } else {
                "no matching keys"
            });
        } else {
            let row =
                |row: &TypeRow<C>| Row::new([vec![row.kind.into()], row.columns.cells()].concat());
            let (titles, rows) =
                ([&["type"], C::TITLES].concat(), self.rows.iter().map(row).collect());
            page.table(&Table { titles, rows, overflow: Overflow::Cut });
            page.blank();
            page.dim(&format!(
                "total keys: {} (including expired keys that are not yet removed)",
                self.keys
            ));
        }
        if let Some(cursor) = &self.cursor {
            page.heading("The scan was interrupted, so the results are incomplete. To resume, use");
            page.verbatim(&format!("--from {cursor}"));
        }
        self.problems.iter().for_each(|problem| page.problem(problem));
    }

    fn cursor(&self) -> Option<String> {
        self.cursor.clone()
    }

    fn is_negative(&self) -> bool {
        self.rows.is_empty()
    }

    fn problems(&self) -> Vec<String> {
        self.problems.clone()
    }
}
