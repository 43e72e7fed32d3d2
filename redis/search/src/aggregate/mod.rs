//! The steps of FT.AGGREGATE.
//!
//! Rows pass through the steps one at a time, and only a step that needs all rows keeps anything.
//! Such a step ends a [`Stage`]. Each store runs the first stage on its own documents. The client's
//! store merges what they have kept, and runs the other stages.
//!
//! | module | what it is |
//! | --- | --- |
//! | `dates`, `functions` | what an expression can call |
//! | `expression`, `syntax` | the value and the text of an expression of APPLY or FILTER |
//! | `sum`, `reducer`, `group` | GROUPBY |
//! | `page` | SORTBY and LIMIT |
//! | `stage` | running the steps |

mod dates;
pub(crate) mod expression;
mod functions;
mod group;
mod page;
mod reducer;
mod stage;
mod sum;
mod syntax;

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use self::expression::Expression;
use self::group::Grouping;
use self::page::Paging;
use self::stage::Stage;
use crate::error::{Result, invalid, shown, unsupported};
use crate::limits::Limits;
use crate::memory::Held;
use crate::part::{Cell, Row};
use crate::words::Words;

/// The limit on the arguments of all steps together.
const MAX_STEP_BYTES: usize = 64 << 10;

/// The memory that one byte of those arguments may take when it is parsed.
const PARSED_BYTES: usize = 128;

/// The most words of the list of SORTBY or GROUPBY.
const MAX_KEY_WORDS: usize = 64;

/// The default and the maximum of MAXIDLE.
const MAX_IDLE: Duration = Duration::from_secs(300);

enum Step {
    /// With the name of its result.
    Apply(Expression, Bytes),
    Filter(Expression),
    Group(Grouping),
    Page(Paging),
}

/// A property to sort by.
struct SortKey {
    property: String,
    is_descending: bool,
}

/// The rows that a stage has made.
#[derive(Default)]
pub(crate) struct Output {
    /// The last is first, so they are taken from the end.
    pub(crate) rows: Vec<Row>,
    /// How many rows are on other pages.
    pub(crate) skipped: u64,
    pub(crate) held: Held,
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
        match keyword {
            "APPLY" => {
                let text = words.text(keyword)?;
                let name = if words.eat("AS") { words.text("AS")? } else { text };
                let expression = Expression::parse(text.as_bytes())?;
                self.steps.push(Step::Apply(expression, name.to_owned().into()));
            }
            "FILTER" => self.steps.push(Step::Filter(Expression::parse(words.word(keyword)?)?)),
            "GROUPBY" => self.steps.push(Step::Group(Grouping::parse(words)?)),
            "LIMIT" => self.edit_paging(|paging| paging.parse_limit(words))?,
            "SORTBY" => self.edit_paging(|paging| paging.parse_sort(words))?,
            "WITHCURSOR" => {
                let count: usize = if words.eat("COUNT") { words.number("COUNT")? } else { 1000 };
                let idle_ms = words.eat("MAXIDLE").then(|| words.number("MAXIDLE")).transpose()?;
                let idle = idle_ms.filter(|it| *it > 0).map_or(MAX_IDLE, Duration::from_millis);
                self.cursor = Some((count.max(1), idle.min(MAX_IDLE)));
            }
            "WITHCOUNT" | "WITHOUTCOUNT" => {}
            other => return unsupported(other),
        }
        Ok(())
    }

    /// Changes the [`Paging`] after the last GROUPBY, which is added if there is none.
    fn edit_paging(&mut self, edit: impl FnOnce(&mut Paging) -> Result<()>) -> Result<()> {
        let last = self.steps.iter_mut().rfind(|it| matches!(it, Step::Group(_) | Step::Page(_)));
        if let Some(Step::Page(paging)) = last {
            return edit(paging);
        }
        let mut paging = Paging::ALL;
        edit(&mut paging)?;
        self.steps.push(Step::Page(paging));
        Ok(())
    }

    /// The properties that its steps read from the documents. Fails if a step reads one that a
    /// GROUPBY before it has dropped.
    pub(crate) fn inputs(&self) -> Result<Vec<&str>> {
        let mut inputs = Vec::new();
        let mut defined = BTreeSet::new();
        let mut is_grouped = false;
        for step in &self.steps {
            for name in step.properties().into_iter().filter(|it| !defined.contains(it.as_bytes()))
            {
                if is_grouped {
                    return invalid(format!("Property {} is not in the groups", shown(name)));
                }
                inputs.push(name);
            }
            if let Step::Apply(_, name) = step {
                defined.insert(&name[..]);
            } else if let Step::Group(grouping) = step {
                defined = grouping.names().map(str::as_bytes).collect();
                is_grouped = true;
            }
        }
        Ok(inputs)
    }

    /// About how much memory its steps take.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes * PARSED_BYTES
    }

    /// The stage that takes the rows of the documents.
    pub(crate) fn first_stage<'a>(&'a self, limits: &'a Limits<'a>) -> Stage<'a> {
        Stage::new(&self.steps, limits)
    }
}

impl Step {
    fn properties(&self) -> Vec<&str> {
        match self {
            Step::Apply(expression, _) | Step::Filter(expression) => expression.properties(),
            Step::Group(grouping) => grouping.properties(),
            Step::Page(paging) => paging.properties(),
        }
    }
}

impl SortKey {
    fn parse(words: &mut Words<'_>, of: &str) -> Result<SortKey> {
        let property = property(words, of)?;
        Ok(SortKey { property, is_descending: !words.eat("ASC") && words.eat("DESC") })
    }
}

fn first_difference(mut orders: impl Iterator<Item = Ordering>) -> Ordering {
    orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

fn cell_of<'r>(row: &'r [Cell], name: &str) -> Option<&'r Cell> {
    row.iter().find(|cell| cell.name == name)
}

fn values_of<'r>(row: &'r [Cell], name: &str) -> &'r [Cell] {
    cell_of(row, name).map_or(&[], Cell::values)
}

/// Takes the name of a property, with or without its `@`.
fn property(words: &mut Words<'_>, of: &str) -> Result<String> {
    Ok(words.text(of)?.trim_start_matches('@').into())
}
