//! Reading documents in bounded time and memory.
//!
//! `$..*..*..*` multiplies its matches, and a filter may search the document for each of them. So
//! a command counts its work, in bytes scanned, and fails beyond a multiple of its documents.
//! JSON.GET and JSON.MGET of static paths need no limit: they scan each document a few times.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use neokv_encoding::metadata::KeyType;

use super::regex::Regexes;
use super::text::{Kind, Node};
use crate::command::import::UNKNOWN_RESULT;
use crate::error::CommandError;
use crate::keyspace::{Tx, View};

/// A command may do this much work, and more for each byte of its documents, up to the maximum.
const BASE_WORK: usize = 32 << 20;
const WORK_PER_BYTE: usize = 64;
const MAX_WORK: usize = 1 << 30;

/// This much work is one step of its request's. [`MAX_WORK`] stays within the limit on those.
const WORK_PER_STEP: usize = 256;

/// More work than this leaves the thread that serves other connections.
const LONG_WORK: usize = 256 << 10;

/// The work of visiting a value, besides its bytes.
pub(super) const STEP: usize = 16;

const MAX_MATCHES: usize = 1 << 20;

type Result<T> = std::result::Result<T, CommandError>;

/// The work of one command.
#[derive(Default)]
pub(super) struct Work {
    done: Cell<usize>,
    /// How much of that the request has been charged for.
    charged_steps: Cell<usize>,
    document_bytes: Cell<usize>,
    regexes: RefCell<Regexes>,
    /// Whether the command repeats a write of another server.
    is_import: bool,
    /// Whether the sizes of the documents and of the reply bound the work already.
    pub(super) is_linear: Cell<bool>,
}

impl Work {
    pub(super) fn of_write(tx: &Tx<'_>) -> Work {
        Work { is_import: tx.takes_import_forms(), ..Work::default() }
    }
}

/// Reads documents for one command.
#[derive(Clone, Copy)]
pub(super) struct Query<'a> {
    pub(super) view: View<'a>,
    pub(super) work: &'a Work,
}

impl<'q> Query<'q> {
    /// The text and the expiry of a document.
    pub(super) fn load(&self, key: &Bytes) -> Result<Option<(Bytes, u64)>> {
        let Some((blob, expire_ms)) = self.view.find_blob(key, KeyType::Json)? else {
            return Ok(None);
        };
        let text = self.view.blob_bytes(&blob, 0..blob.length())?;
        self.allow_for(text.len())?;
        Ok(Some((text, expire_ms)))
    }

    /// Counts a document that the command reads, and allows the work that may go with it.
    pub(super) fn allow_for(&self, bytes: usize) -> Result<()> {
        self.work.document_bytes.update(|sum| sum.saturating_add(bytes));
        self.charge(bytes)
    }

    /// Counts work, and fails if there has been too much.
    pub(super) fn charge(&self, work: usize) -> Result<()> {
        let Work { done, document_bytes, .. } = self.work;
        done.update(|done| done.saturating_add(work));
        // A transaction has many commands, and so a limit of its own.
        let steps = done.get() / WORK_PER_STEP;
        self.view.charge(steps.saturating_sub(self.work.charged_steps.replace(steps)) as u64)?;
        if done.get() <= LONG_WORK {
            return Ok(());
        }
        self.view.expect_rows(u32::MAX.into())?;
        let allowed = document_bytes.get().saturating_mul(WORK_PER_BYTE).saturating_add(BASE_WORK);
        if done.get() > allowed.min(MAX_WORK) && !self.work.is_linear.get() {
            let text = "ERR the JSON path takes too much work; use fewer wildcards and filters";
            return Err(CommandError::custom(text));
        }
        Ok(())
    }

    /// The children of a value. They count as work, which the next charge checks.
    pub(super) fn children<'d>(
        &self,
        of: Node<'d>,
    ) -> impl Iterator<Item = Node<'d>> + use<'d, 'q> {
        let done = &self.work.done;
        of.children().inspect(move |it| done.update(|done| done + it.span_with_name().len() + STEP))
    }

    pub(super) fn is_import(&self) -> bool {
        self.work.is_import
    }

    /// Fails in an import if a case applies in which its source may have had another result; see
    /// [`super::imported`]. Other commands do not run the test.
    pub(super) fn refuse_import(
        &self,
        case: &str,
        applies: impl FnOnce() -> Result<bool>,
    ) -> Result<()> {
        if self.is_import() && applies()? {
            return Err(CommandError::custom(format!("{UNKNOWN_RESULT}: {case}")));
        }
        Ok(())
    }

    /// Whether two values are the same, whatever the order of members.
    pub(super) fn are_equal(&self, left: Node<'_>, right: Node<'_>) -> Result<bool> {
        if left.text.len() != right.text.len() || left.kind() != right.kind() {
            return Ok(false);
        }
        self.charge(left.text.len())?;
        if left.text == right.text || !left.is_container() {
            return Ok(left.text == right.text);
        }
        let (left, right) = (self.by_name(left)?, self.by_name(right)?);
        for (left, right) in left.iter().zip(&right) {
            if left.name != right.name || !self.are_equal(*left, *right)? {
                return Ok(false);
            }
        }
        Ok(left.len() == right.len())
    }

    /// The members of an object by their names, or the elements of an array in their order.
    pub(super) fn by_name<'d>(&self, of: Node<'d>) -> Result<Vec<Node<'d>>> {
        self.check_matches(self.children(of).count())?;
        let mut children = Vec::from_iter(self.children(of));
        children.sort_by_key(|child| child.name);
        self.charge(children.len() * STEP)?;
        Ok(children)
    }

    pub(super) fn check_matches(&self, count: usize) -> Result<()> {
        if count > MAX_MATCHES {
            let text = format!("ERR the JSON path matches more than {MAX_MATCHES} values");
            return Err(CommandError::custom(text));
        }
        self.view.check_reply(count * size_of::<Node<'_>>())
    }

    /// Whether both values are strings, and the regular expression occurs in the text.
    pub(super) fn is_match(&self, text: Node<'_>, pattern: Node<'_>) -> Result<bool> {
        if text.kind() != Kind::String || pattern.kind() != Kind::String {
            return Ok(false);
        }
        self.charge(4 * STEP + text.text.len() + pattern.text.len())?;
        let [text, pattern] = [text, pattern].map(|it| it.string().unwrap_or_default());
        self.work.regexes.borrow_mut().is_match(&pattern, &text, &|work| self.charge(work))
    }
}

/// An index that may count from the end, brought into `0..=length`.
pub(super) fn clamp(index: i64, length: usize) -> usize {
    let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
    if index < 0 { length.saturating_sub(distance) } else { distance.min(length) }
}

/// An index that may count from the end. `None` if it is before the start.
pub(super) fn position(index: i64, length: impl FnOnce() -> usize) -> Option<usize> {
    let distance = usize::try_from(index.unsigned_abs()).ok()?;
    if index < 0 { length().checked_sub(distance) } else { Some(distance) }
}
