//! The steps of FT.AGGREGATE. They run on the rows of all stores together.

mod expression;
mod group;

use std::collections::BTreeSet;
use std::time::Duration;

use self::expression::{Expression, is_true};
use self::group::Grouping;
use crate::error::{Error, Result, invalid, shown, unsupported};
use crate::part::Cell;
use crate::words::Words;

/// The limit on the arguments of all steps together.
const MAX_STEP_BYTES: usize = 64 << 10;

/// The most words of the list of SORTBY or GROUPBY.
const MAX_KEY_WORDS: usize = 64;

/// The default and the maximum of MAXIDLE.
const MAX_IDLE: Duration = Duration::from_secs(300);

pub(crate) type Row = Vec<Cell>;

enum Step {
    Apply(Expression, String),
    Filter(Expression),
    Group(Grouping),
    /// Properties, each with whether its order is descending.
    Sort(Vec<(String, bool)>),
    Limit {
        offset: usize,
        count: usize,
    },
}

#[derive(Default)]
pub(crate) struct Pipeline {
    steps: Vec<Step>,
    bytes: usize,
    /// With WITHCURSOR: the rows of one reply, and how long the rest is kept.
    pub(crate) cursor: Option<(usize, Duration)>,
}

impl Pipeline {
    /// Adds the step that begins with this keyword.
    pub(crate) fn add(&mut self, keyword: &str, words: &mut Words<'_>) -> Result<()> {
        // The step sees only as many words as the limit has room for.
        let (all, mut bytes) = (words.0, self.bytes);
        let fitting = all.iter().take_while(|word| {
            bytes += word.len() + 8;
            bytes <= MAX_STEP_BYTES
        });
        let fitting = all.get(..fitting.count()).unwrap_or_default();
        let own = &mut Words(fitting);
        match self.parse_step(keyword, own) {
            Err(_) if own.is_empty() && fitting.len() < all.len() => {
                return invalid(format!("the steps are longer than {MAX_STEP_BYTES} bytes"));
            }
            parsed => parsed?,
        }
        let used = words.0.split_off(..fitting.len() - own.0.len()).unwrap_or_default();
        self.bytes += used.iter().map(|word| word.len() + 8).sum::<usize>();
        Ok(())
    }

    fn parse_step(&mut self, keyword: &str, words: &mut Words<'_>) -> Result<()> {
        let step = match keyword {
            "APPLY" => {
                let text = words.text(keyword)?;
                let name = if words.eat("AS") { words.text("AS")? } else { text };
                Step::Apply(Expression::parse(text.as_bytes())?, name.into())
            }
            "FILTER" => Step::Filter(Expression::parse(words.word(keyword)?)?),
            "GROUPBY" => Step::Group(Grouping::parse(words)?),
            "LIMIT" => {
                Step::Limit { offset: words.number(keyword)?, count: words.number(keyword)? }
            }
            "SORTBY" => {
                let (mut listed, mut keys) =
                    (words.counted_up_to(keyword, MAX_KEY_WORDS)?, Vec::new());
                while !listed.is_empty() {
                    keys.push((
                        property(&mut listed, keyword)?,
                        !listed.eat("ASC") && listed.eat("DESC"),
                    ));
                }
                self.steps.push(Step::Sort(keys));
                let count = if words.eat("MAX") { words.number("MAX")? } else { 0 };
                Step::Limit { offset: 0, count: if count == 0 { usize::MAX } else { count } }
            }
            "WITHCURSOR" => {
                let count: usize = if words.eat("COUNT") { words.number("COUNT")? } else { 1000 };
                let idle_ms = words.eat("MAXIDLE").then(|| words.number("MAXIDLE")).transpose()?;
                let idle = idle_ms.filter(|it| *it > 0).map_or(MAX_IDLE, Duration::from_millis);
                self.cursor = Some((count.max(1), idle.min(MAX_IDLE)));
                return Ok(());
            }
            "WITHCOUNT" | "WITHOUTCOUNT" => return Ok(()),
            other => return unsupported(other),
        };
        self.steps.push(step);
        Ok(())
    }

    /// The properties that its steps read from the documents. Fails if a step reads one that a
    /// GROUPBY before it has dropped.
    pub(crate) fn inputs(&self) -> Result<Vec<&str>> {
        let (mut inputs, mut defined, mut is_grouped) = (Vec::new(), BTreeSet::new(), false);
        for step in &self.steps {
            for name in step.properties().into_iter().filter(|name| !defined.contains(name)) {
                if is_grouped {
                    return invalid(format!("Property {} is not in the groups", shown(name)));
                }
                inputs.push(name);
            }
            if let Step::Apply(_, name) = step {
                defined.insert(name.as_str());
            } else if let Step::Group(Grouping { keys, reducers }) = step {
                let names = keys.iter().chain(reducers.iter().map(|reducer| &reducer.name));
                (defined, is_grouped) = (names.map(String::as_str).collect(), true);
            }
        }
        Ok(inputs)
    }

    /// Runs all steps. Returns the rows, and how many there were before the limits at the end.
    pub(crate) fn run(
        &self,
        mut rows: Vec<Row>,
        (max_bytes, is_interrupted): (usize, &dyn Fn() -> bool),
    ) -> Result<(Vec<Row>, usize)> {
        let (mut total, mut bytes) =
            (rows.len(), rows.iter().flatten().map(Cell::bytes).sum::<usize>());
        let check = &mut |added: &Cell| {
            bytes = bytes.saturating_add(added.bytes());
            if is_interrupted() {
                Err(Error::Timeout)
            } else {
                crate::limits::check_bytes(bytes, max_bytes)
            }
        };
        for step in &self.steps {
            rows = step.apply(rows, check)?;
            check(&Cell::default())?;
            total = if let Step::Limit { .. } = step { total } else { rows.len() };
        }
        Ok((rows, total))
    }
}

impl Step {
    fn properties(&self) -> Vec<&str> {
        match self {
            Step::Apply(expression, _) | Step::Filter(expression) => expression.properties(),
            Step::Group(Grouping { keys, reducers }) => {
                let reduced = reducers.iter().filter_map(|it| Some(&it.input.as_ref()?.0));
                keys.iter().chain(reduced).map(String::as_str).collect()
            }
            Step::Sort(keys) => keys.iter().map(|(name, _)| name.as_str()).collect(),
            Step::Limit { .. } => Vec::new(),
        }
    }

    fn apply(
        &self,
        mut rows: Vec<Row>,
        check: &mut dyn FnMut(&Cell) -> Result<()>,
    ) -> Result<Vec<Row>> {
        match self {
            Step::Apply(expression, name) => {
                let name = bytes::Bytes::from(name.clone());
                for row in &mut rows {
                    let cell = expression.evaluate(row)?.named(name.clone());
                    check(&cell)?;
                    row.retain(|old| old.name != name);
                    row.push(cell);
                }
            }
            Step::Filter(expression) => {
                for row in std::mem::take(&mut rows) {
                    let verdict = expression.evaluate(&row)?;
                    check(&verdict)?;
                    rows.extend(is_true(&verdict).then_some(row));
                }
            }
            Step::Group(grouping) => return grouping.apply(&rows, check),
            Step::Sort(keys) => rows.sort_by(|left, right| {
                let order = |(name, descends): &(String, bool)| {
                    Cell::order(cell_of(left, name), cell_of(right, name), *descends)
                };
                keys.iter().map(order).find(|it| it.is_ne()).unwrap_or(std::cmp::Ordering::Equal)
            }),
            Step::Limit { offset, count } => {
                return Ok(rows.into_iter().skip(*offset).take(*count).collect());
            }
        }
        Ok(rows)
    }
}

fn cell_of<'r>(row: &'r [Cell], name: &str) -> Option<&'r Cell> {
    row.iter().find(|cell| cell.name == name)
}

/// Takes the name of a property, with or without its `@`.
fn property(words: &mut Words<'_>, of: &str) -> Result<String> {
    Ok(words.text(of)?.trim_start_matches('@').into())
}
