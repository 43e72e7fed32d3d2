//! The two answers of `changes`, which share a schema.

use std::cell::RefCell;
use std::iter::from_fn;

use serde::Serialize;
use serde::ser::{SerializeStruct as _, Serializer};

use super::scan::{Row, Scan};
use crate::command::get::Budget;
use crate::error::CliError;
use crate::output::command_line::typed;
use crate::output::table::Page;
use crate::output::{Answer, escape};

/// Bytes of a change that a table shows without `--full`.
const MAX_LISTED: usize = 256;

/// The changes of one page of the feed.
#[derive(Serialize)]
pub(super) struct Batch {
    pub(super) changes: Vec<Row>,
    /// What `--after` takes to go on.
    pub(super) cursor: String,
    #[serde(skip)]
    pub(super) is_first: bool,
    #[serde(skip)]
    pub(super) full: bool,
}

impl Answer for Batch {
    const SCHEMA: &'static str = "changes";
    const ROWS: Option<&'static str> = Some("changes");

    /// Columns have fixed widths, because later batches are not known yet.
    fn page(&self, page: &mut Page) {
        if self.is_first {
            page.verbatim(&page.paint().dim(&format!("{:24}  namespace  db  change", "time")));
        }
        self.changes.iter().for_each(|row| line(row, self.full, page));
    }
}

fn line(row: &Row, full: bool, page: &mut Page) {
    let head = format!("{}  {:>9}  {:>2}  ", row.time, row.namespace, row.db);
    if let Some(slots) = row.flushed {
        return page.hanging(&head, &format!("{} of slots {slots}", row.op));
    }
    let most = if full { usize::MAX } else { MAX_LISTED };
    let (mut budget, mut shown, mut length) = (Budget::new(most), Vec::new(), 0_usize);
    for mut word in row.key.iter().chain(&row.arguments).map(|word| word.0.clone()) {
        if length < most {
            budget.truncate(&mut word);
            length += word.len() + 1;
            shown.push(word);
        } else {
            budget.truncated += word.len().max(1);
        }
    }
    let cause = if row.expired { "(expired) " } else { "" };
    let text = format!("{cause}{} {}", row.op, typed(&shown));
    match budget.truncated {
        0 if full => page.verbatim(&format!("{head}{}", escape::table_cell(&text))),
        0 => page.hanging(&head, &text),
        bytes => page.hanging(&head, &format!("{text} … ({bytes} bytes not shown)")),
    }
}

/// All changes of a scan. They can be printed once.
pub(super) struct Document<'s, 'a> {
    pub(super) scan: RefCell<&'s mut Scan<'a>>,
    /// What has ended the scan early. The document is completed all the same.
    pub(super) failure: RefCell<Option<CliError>>,
}

impl Document<'_, '_> {
    fn next_batch(&self) -> Option<Vec<Row>> {
        self.scan
            .borrow_mut()
            .next_batch()
            .map_err(|error| self.failure.replace(Some(error)))
            .ok()?
    }
}

/// `{changes: […], more, cursor}`.
impl Serialize for Document<'_, '_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        struct Each<'d, 's, 'a>(&'d Document<'s, 'a>);
        impl Serialize for Each<'_, '_, '_> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_seq(from_fn(|| self.0.next_batch()).flatten())
            }
        }
        let mut fields = serializer.serialize_struct("Changes", 3)?;
        fields.serialize_field("changes", &Each(self))?;
        let scan = self.scan.borrow();
        fields.serialize_field("more", &scan.has_more())?;
        fields.serialize_field("cursor", &scan.next_id().to_string())?;
        fields.end()
    }
}

impl Answer for Document<'_, '_> {
    const SCHEMA: &'static str = Batch::SCHEMA;
    const ROWS: Option<&'static str> = Batch::ROWS;

    fn page(&self, page: &mut Page) {
        from_fn(|| self.next_batch()).flatten().for_each(|row| line(&row, false, page));
    }

    fn problems(&self) -> Vec<String> {
        self.failure.borrow().iter().map(CliError::in_one_line).collect()
    }
}
