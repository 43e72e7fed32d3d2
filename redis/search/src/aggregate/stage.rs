//! Running the steps on one row at a time.

use super::expression::is_true;
use super::group::Groups;
use super::page::{Page, Paging};
use super::{Output, Step};
use crate::error::Result;
use crate::limits::Limits;
use crate::memory::Held;
use crate::part::{Partial, Row};

/// Some APPLYs and FILTERs, and the step after them that needs all rows.
pub(crate) struct Stage<'a> {
    /// The APPLYs and FILTERs.
    steps: &'a [Step],
    sink: Sink<'a>,
    /// The steps of the stages after it.
    later: &'a [Step],
    limits: &'a Limits<'a>,
}

/// Where the rows of a stage end up.
enum Sink<'a> {
    Groups(Groups<'a>),
    Page(Page<'a>),
}

impl<'a> Stage<'a> {
    /// The first stage of these steps.
    pub(super) fn new(steps: &'a [Step], limits: &'a Limits<'a>) -> Stage<'a> {
        static ALL: Paging = Paging::ALL;
        let by_row = steps.iter().take_while(|it| matches!(it, Step::Apply(..) | Step::Filter(_)));
        let (steps, rest) = steps.split_at(by_row.count());
        let sink = match rest.first() {
            Some(Step::Group(grouping)) => Sink::Groups(Groups::new(grouping, limits)),
            Some(Step::Page(paging)) => Sink::Page(Page::new(paging, limits)),
            _ => Sink::Page(Page::new(&ALL, limits)),
        };
        Stage { steps, sink, later: rest.get(1..).unwrap_or_default(), limits }
    }

    /// Takes a row through its steps.
    pub(crate) fn add(&mut self, mut row: Row) -> Result<()> {
        let mut computed = None;
        for step in self.steps {
            if let Step::Apply(expression, name) = step {
                let cell = expression.evaluate_within(&row.cells, self.limits)?;
                computed.get_or_insert_with(|| self.limits.memory.empty()).grow(cell.bytes())?;
                row.cells.retain(|old| old.name != name);
                row.cells.push(cell.named(name.clone()));
            } else if let Step::Filter(expression) = step
                && !is_true(&expression.evaluate_within(&row.cells, self.limits)?)
            {
                return Ok(());
            }
        }
        // The sink counts what it keeps.
        drop(computed);
        match &mut self.sink {
            Sink::Groups(groups) => groups.add(&row),
            Sink::Page(page) => page.add(row),
        }
    }

    /// What it has made of one store's rows, and the memory of that.
    pub(crate) fn into_partial(self) -> (Partial, Held) {
        match self.sink {
            Sink::Groups(groups) => groups.into_partial(),
            Sink::Page(page) => page.into_partial(),
        }
    }

    /// Takes in what the same stage has made on a store. `held` counts that.
    pub(crate) fn merge(&mut self, partial: Partial, held: &mut Held) -> Result<()> {
        match &mut self.sink {
            Sink::Groups(groups) => groups.merge(partial, held),
            Sink::Page(page) => page.merge(partial, held),
        }
    }

    /// Ends it after the last row, and runs all later stages.
    pub(crate) fn finish(mut self) -> Result<Output> {
        loop {
            let mut output = match self.sink {
                Sink::Groups(groups) => groups.finish()?,
                Sink::Page(page) => page.finish()?,
            };
            if self.later.is_empty() {
                return Ok(output);
            }
            self = Stage::new(self.later, self.limits);
            if let Sink::Page(page) = &mut self.sink {
                page.count_skipped(output.skipped);
            }
            for rank in 0.. {
                let Some(row) = output.held.pop(&mut output.rows) else { break };
                self.add(Row { rank, cells: row.cells, ..Row::default() })?;
            }
        }
    }
}
