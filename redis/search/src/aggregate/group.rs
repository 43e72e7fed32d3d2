//! GROUPBY and its reducers.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::expression::number;
use super::{MAX_KEY_WORDS, Row, cell_of, property};
use crate::error::{Result, invalid, unsupported};
use crate::part::{Cell, List};
use crate::words::{Words, upper};

/// Reduces the values that a property has in the rows of a group.
type Function = fn(&[&Cell]) -> Cell;

const REDUCERS: [(&str, Function); 8] = [
    ("SUM", |cells| Cell::of_number(numbers(cells).sum::<f64>() + 0.0)),
    ("MIN", |cells| numbers(cells).reduce(f64::min).map(Cell::of_number).unwrap_or_default()),
    ("MAX", |cells| numbers(cells).reduce(f64::max).map(Cell::of_number).unwrap_or_default()),
    ("AVG", |cells| mean(cells).map(Cell::of_number).unwrap_or_default()),
    ("STDDEV", deviation),
    ("COUNT_DISTINCT", |cells| Cell::of_number(distinct(cells).len() as f64)),
    ("TOLIST", |cells| Cell { list: Some(List { items: distinct(cells) }), ..Cell::default() }),
    ("FIRST_VALUE", |cells| cells.first().map(|first| (*first).clone()).unwrap_or_default()),
];

/// A GROUPBY step.
pub(crate) struct Grouping {
    pub(super) keys: Vec<String>,
    pub(super) reducers: Vec<Reducer>,
}

pub(super) struct Reducer {
    /// `None` for COUNT.
    pub(super) input: Option<(String, Function)>,
    pub(super) name: String,
}

struct Group<'a> {
    /// `None` where its rows have no value.
    key: Vec<Option<&'a Cell>>,
    rows: Vec<&'a Row>,
}

impl Grouping {
    pub(super) fn parse(words: &mut Words<'_>) -> Result<Grouping> {
        let (mut listed, mut keys, mut reducers) =
            (words.counted_up_to("GROUPBY", MAX_KEY_WORDS)?, Vec::new(), Vec::new());
        while !listed.is_empty() {
            keys.push(property(&mut listed, "GROUPBY")?);
        }
        while words.eat("REDUCE") {
            let function = upper(words.word("REDUCE")?);
            let mut args = words.counted(&function)?;
            let input = match REDUCERS.iter().find(|it| it.0 == function) {
                Some((_, reduce)) => Some((property(&mut args, &function)?, *reduce)),
                None if function == "COUNT" => None,
                None => return unsupported(&format!("REDUCE {function}")),
            };
            if !args.is_empty() {
                return invalid(format!("REDUCE {function} has too many arguments"));
            }
            let argument = input.as_ref().map_or("", |it| &it.0);
            let generated = format!("__generated_alias{function}{argument}").to_lowercase();
            let name = if words.eat("AS") { words.text("AS")?.into() } else { generated };
            reducers.push(Reducer { input, name });
        }
        Ok(Grouping { keys, reducers })
    }

    /// One row for each group, in the order of their first rows. A row with several values is in
    /// the group of each. `check` sees each new cell.
    pub(super) fn apply(
        &self,
        rows: &[Row],
        check: &mut dyn FnMut(&Cell) -> Result<()>,
    ) -> Result<Vec<Row>> {
        let (mut places, mut groups) = (BTreeMap::new(), Vec::<Group<'_>>::new());
        for row in rows {
            let lists = Vec::from_iter(self.keys.iter().map(|name| values_of(row, name)));
            let mut choice = vec![0; lists.len()];
            loop {
                let key = Vec::from_iter(lists.iter().zip(&choice).map(|(list, at)| list.get(*at)));
                let identities = Vec::from_iter(key.iter().map(|cell| cell.map(identity)));
                let place = *places.entry(identities).or_insert(groups.len());
                match groups.get_mut(place) {
                    // The row has a value twice.
                    Some(group) if group.rows.last().is_some_and(|it| std::ptr::eq(*it, row)) => {}
                    Some(group) => group.rows.push(row),
                    None => {
                        self.keys.iter().try_for_each(|_| check(&Cell::default()))?;
                        groups.push(Group { key, rows: vec![row] });
                    }
                }
                if !advance(&mut choice, &lists) {
                    break;
                }
                // Long lists have very many combinations.
                check(&Cell::default())?;
            }
        }
        groups.iter().map(|group| self.reduce(group, check)).collect()
    }

    fn reduce(&self, group: &Group<'_>, check: &mut dyn FnMut(&Cell) -> Result<()>) -> Result<Row> {
        let named = |(name, cell): (&String, &Option<&Cell>)| {
            cell.cloned().unwrap_or_default().named(name.clone())
        };
        let mut row = Vec::from_iter(self.keys.iter().zip(&group.key).map(named));
        for Reducer { input, name } in &self.reducers {
            let cell = match input {
                None => Cell::of_number(group.rows.len() as f64),
                Some((input, reduce)) => {
                    reduce(&Vec::from_iter(group.rows.iter().flat_map(|row| values_of(row, input))))
                }
            };
            check(&cell)?;
            row.push(cell.named(name.clone()));
        }
        Ok(row)
    }
}

fn values_of<'r>(row: &'r Row, name: &str) -> &'r [Cell] {
    cell_of(row, name).map_or(&[], Cell::values)
}

/// Moves to the next choice of one value from each list. Returns `false` after the last.
fn advance(choice: &mut [usize], lists: &[&[Cell]]) -> bool {
    choice.iter_mut().zip(lists).rev().any(|(at, list)| {
        *at = if *at + 1 < list.len() { *at + 1 } else { 0 };
        *at > 0
    })
}

/// Its number where it has one, so that 1 and 1.0 are equal, or else its text.
fn identity(cell: &Cell) -> (Option<u64>, Option<&Bytes>) {
    let number = cell.number.map(|number| (number + 0.0).to_bits());
    (number, cell.text.as_ref().filter(|_| number.is_none()))
}

fn numbers<'a>(cells: &'a [&Cell]) -> impl Iterator<Item = f64> + 'a {
    cells.iter().filter_map(|cell| number(cell))
}

/// The first of all equal values, in the order of their texts.
fn distinct(cells: &[&Cell]) -> Vec<Cell> {
    let firsts = BTreeMap::from_iter(cells.iter().rev().map(|cell| (identity(cell), *cell)));
    let mut values = Vec::from_iter(firsts.into_values().cloned());
    values.sort_by_cached_key(Cell::to_text);
    values
}

fn mean(cells: &[&Cell]) -> Option<f64> {
    let count = numbers(cells).count();
    (count > 0).then(|| numbers(cells).sum::<f64>() / count as f64)
}

/// The standard deviation of a sample.
fn deviation(cells: &[&Cell]) -> Cell {
    let (mean, count) = (mean(cells).unwrap_or(0.0), numbers(cells).count());
    let squares = numbers(cells).fold(0.0, |sum, it| sum + (it - mean).powi(2));
    Cell::of_number((squares / (count.max(2) - 1) as f64).sqrt())
}
