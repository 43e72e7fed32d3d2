//! The reducers of GROUPBY.
//!
//! A reducer sees each row once, and keeps what it needs in an [`Accumulator`]. Its result depends
//! neither on the order of the rows nor on how they are shared out among accumulators.

use std::cmp::Ordering;

use bytes::Bytes;

use super::{SortKey, property, sum, values_of};
use crate::error::{Result, invalid, unsupported};
use crate::memory::{Held, Measured};
use crate::part::{Accumulator, Cell, Row};
use crate::words::{Words, named, upper};

#[derive(Clone, Copy, PartialEq)]
enum Function {
    Count,
    Sum,
    Mean,
    Deviation,
    Min,
    Max,
    CountDistinct,
    List,
    First,
}

const FUNCTIONS: [(&str, Function); 9] = [
    ("COUNT", Function::Count),
    ("SUM", Function::Sum),
    ("AVG", Function::Mean),
    ("STDDEV", Function::Deviation),
    ("MIN", Function::Min),
    ("MAX", Function::Max),
    ("COUNT_DISTINCT", Function::CountDistinct),
    ("TOLIST", Function::List),
    ("FIRST_VALUE", Function::First),
];

pub(super) struct Reducer {
    function: Function,
    /// `None` for COUNT.
    input: Option<String>,
    /// The BY of FIRST_VALUE.
    order: Option<SortKey>,
    pub(super) name: String,
}

impl Reducer {
    /// Parses what follows REDUCE.
    pub(super) fn parse(words: &mut Words<'_>) -> Result<Reducer> {
        let keyword = upper(words.word("REDUCE")?);
        let mut args = words.counted(&keyword)?;
        let Some(function) = named(&FUNCTIONS, &keyword) else {
            return unsupported(&format!("REDUCE {keyword}"));
        };
        let generated = generated_name(&keyword, args.0);
        let has_input = function != Function::Count;
        let input = has_input.then(|| property(&mut args, &keyword)).transpose()?;
        let has_order = function == Function::First && args.eat("BY");
        let order = has_order.then(|| SortKey::parse(&mut args, "BY")).transpose()?;
        if !args.is_empty() {
            return invalid(format!("REDUCE {keyword} has too many arguments"));
        }
        let name = if words.eat("AS") { words.text("AS")?.into() } else { generated };
        Ok(Reducer { function, input, order, name })
    }

    /// The properties that it reads.
    pub(super) fn properties(&self) -> impl Iterator<Item = &str> {
        self.input.iter().chain(self.order.iter().map(|key| &key.property)).map(String::as_str)
    }

    /// Takes in one row. `held` counts the accumulator.
    pub(super) fn add(&self, all: &mut Accumulator, row: &Row, held: &mut Held) -> Result<()> {
        let values = self.input.as_ref().map_or(&[][..], |name| values_of(&row.cells, name));
        let numbers = values.iter().filter_map(Cell::to_number);
        match self.function {
            Function::Count => all.count = all.count.saturating_add(1),
            Function::Sum | Function::Mean | Function::Deviation => {
                let before = all.heap_bytes();
                for number in numbers {
                    all.count = all.count.saturating_add(1);
                    sum::add(&mut all.sum, number);
                    if self.function == Function::Deviation {
                        sum::add_product(&mut all.squares, number, number);
                    }
                }
                held.grow(all.heap_bytes().saturating_sub(before))?;
            }
            Function::Min | Function::Max => numbers.for_each(|it| self.keep_extreme(all, it)),
            Function::CountDistinct | Function::List => {
                for value in values {
                    keep_value(&mut all.values, value.plain(), held)?;
                }
            }
            // Without BY, a row that has no value is never the first.
            Function::First if values.is_empty() && self.order.is_none() => {}
            Function::First => {
                let by = self.order.as_ref().map(|key| values_of(&row.cells, &key.property));
                let mut cells = vec![values.first().cloned().unwrap_or_default()];
                cells.extend(by.and_then(<[Cell]>::first).cloned());
                self.keep_first(all, Row { rank: row.rank, key: row.key.clone(), cells }, held)?;
            }
        }
        Ok(())
    }

    /// Takes in what another store has accumulated.
    pub(super) fn merge(
        &self,
        all: &mut Accumulator,
        other: Accumulator,
        held: &mut Held,
    ) -> Result<()> {
        let before = all.sum.heap_bytes() + all.squares.heap_bytes();
        all.count = all.count.saturating_add(other.count);
        other.sum.iter().for_each(|term| sum::add(&mut all.sum, *term));
        other.squares.iter().for_each(|term| sum::add(&mut all.squares, *term));
        held.grow((all.sum.heap_bytes() + all.squares.heap_bytes()).saturating_sub(before))?;
        if let Some(number) = other.extreme {
            self.keep_extreme(all, number);
        }
        for value in other.values {
            keep_value(&mut all.values, value, held)?;
        }
        other.first.map_or(Ok(()), |row| self.keep_first(all, row, held))
    }

    /// The result for a group, without its name.
    pub(super) fn finish(&self, mut all: Accumulator) -> Cell {
        remove_duplicates(&mut all.values);
        match self.function {
            Function::Count => Cell::of_number(all.count as f64),
            Function::Sum => Cell::of_number(sum::total(&all.sum)),
            Function::Mean if all.count == 0 => Cell::missing(),
            Function::Mean => Cell::of_number(sum::total(&all.sum) / all.count as f64),
            Function::Deviation => Cell::of_number(deviation(&all)),
            Function::Min | Function::Max => {
                all.extreme.map_or_else(Cell::missing, Cell::of_number)
            }
            Function::CountDistinct => Cell::of_number(all.values.len() as f64),
            Function::List => Cell::of_list(all.values),
            Function::First => {
                all.first.and_then(|row| row.cells.into_iter().next()).unwrap_or_default()
            }
        }
    }

    fn keep_extreme(&self, all: &mut Accumulator, number: f64) {
        let choose = if self.function == Function::Min { f64::min } else { f64::max };
        all.extreme = Some(all.extreme.map_or(number, |old| choose(old, number)));
    }

    fn keep_first(&self, all: &mut Accumulator, row: Row, held: &mut Held) -> Result<()> {
        let is_descending = self.order.as_ref().is_some_and(|key| key.is_descending);
        let order = all.first.as_ref().map_or(Ordering::Less, |old| {
            Cell::order(row.cells.get(1), old.cells.get(1), is_descending).then(row.order(old))
        });
        if order.is_lt() {
            held.grow(row.heap_bytes())?;
            held.shrink(all.first.replace(row).heap_bytes());
        }
        Ok(())
    }
}

/// The name of a result without AS.
fn generated_name(keyword: &str, args: &[Bytes]) -> String {
    let bare = |arg: &Bytes| String::from_utf8_lossy(arg).trim_start_matches('@').to_owned();
    let args = Vec::from_iter(args.iter().map(bare)).join(",");
    format!("__generated_alias{keyword}{args}").to_lowercase()
}

/// Adds a value to a list, which grows only if most of its values are different.
fn keep_value(values: &mut Vec<Cell>, value: Cell, held: &mut Held) -> Result<()> {
    if values.len() == values.capacity() {
        let before = values.heap_bytes();
        remove_duplicates(values);
        held.shrink(before - values.heap_bytes());
        // With less room than that, it would be sorted again after a few values.
        let places = (2 * values.len()).saturating_sub(values.capacity());
        held.grow(places * size_of::<Cell>())?;
        values.reserve_exact(values.len());
    }
    held.push(values, value)
}

fn remove_duplicates(values: &mut Vec<Cell>) {
    values.sort_unstable_by(Cell::order_values);
    values.dedup_by(|next, kept| next.order_values(kept).is_eq());
}

/// The standard deviation of a sample. The sums are exact, so their difference loses no digits.
fn deviation(all: &Accumulator) -> f64 {
    if all.count < 2 {
        return 0.0;
    }
    let count = all.count as f64;
    let mut spread = Vec::new();
    for square in &all.squares {
        sum::add_product(&mut spread, count, *square);
    }
    for left in &all.sum {
        all.sum.iter().for_each(|right| sum::add_product(&mut spread, -left, *right));
    }
    // Squares that underflow may leave it just below 0.
    (sum::total(&spread).abs() / (count * (count - 1.0))).sqrt()
}
