//! GROUPBY and its reducers.

use std::collections::{BTreeMap, BTreeSet};

use super::expression::number;
use super::{MAX_KEY_WORDS, Row, cell_of, property};
use crate::error::{Result, invalid, unsupported};
use crate::part::Cell;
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
    ("TOLIST", |cells| Cell { list: distinct(cells).into_iter().collect(), ..Cell::default() }),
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

    /// One row for each group, in the order of their first rows. `check` sees each new cell.
    pub(super) fn apply(
        &self,
        rows: &[Row],
        check: &mut dyn FnMut(&Cell) -> Result<()>,
    ) -> Result<Vec<Row>> {
        let (mut places, mut groups) = (BTreeMap::new(), Vec::<Vec<&Row>>::new());
        for row in rows {
            // By number where there is one, so that 1 and 1.0 are one group.
            let value = |cell: &Cell| match cell.number {
                Some(number) => Ok((number + 0.0).to_bits()),
                None => Err(cell.text.clone()),
            };
            let key = self.keys.iter().map(|name| cell_of(row, name).map_or(Err(None), value));
            let place = *places.entry(Vec::from_iter(key)).or_insert(groups.len());
            match groups.get_mut(place) {
                Some(group) => group.push(row),
                None => {
                    self.keys.iter().try_for_each(|_| check(&Cell::default()))?;
                    groups.push(vec![row]);
                }
            }
        }
        groups.iter().map(|group| self.reduce(group, check)).collect()
    }

    fn reduce(&self, group: &[&Row], check: &mut dyn FnMut(&Cell) -> Result<()>) -> Result<Row> {
        let key = |name: &String| {
            let cell = group.first().and_then(|row| cell_of(row, name));
            cell.cloned().unwrap_or_default().named(name.clone())
        };
        let mut row = Vec::from_iter(self.keys.iter().map(key));
        for Reducer { input, name } in &self.reducers {
            let cell = match input {
                None => Cell::of_number(group.len() as f64),
                Some((input, reduce)) => {
                    reduce(&Vec::from_iter(group.iter().filter_map(|row| cell_of(row, input))))
                }
            };
            check(&cell)?;
            row.push(cell.named(name.clone()));
        }
        Ok(row)
    }
}

fn numbers<'a>(cells: &'a [&Cell]) -> impl Iterator<Item = f64> + 'a {
    cells.iter().filter_map(|cell| number(cell))
}

fn distinct(cells: &[&Cell]) -> BTreeSet<bytes::Bytes> {
    cells.iter().filter_map(|cell| cell.to_text()).collect()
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
