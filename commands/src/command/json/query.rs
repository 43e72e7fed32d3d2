//! Finding the matches of a path, in bounded time and memory.
//!
//! `$..*..*..*` multiplies its matches, and a filter may search the document for each of them. So
//! a command counts its work, in bytes scanned, and fails beyond a multiple of its documents.

use std::cell::{Cell, RefCell};
use std::cmp::Ordering;

use bytes::Bytes;
use neokv_encoding::metadata::KeyType;
use regex_lite::{Regex, RegexBuilder};

use super::path::{Filter, Operand, Operator, Segment, Selector};
use super::text::{Kind, Node};
use crate::error::CommandError;
use crate::keyspace::View;

/// A command may do this much work, and more for each byte of its documents, up to the maximum.
const BASE_WORK: usize = 32 << 20;
const WORK_PER_BYTE: usize = 64;
const MAX_WORK: usize = 1 << 30;

/// More work than this leaves the thread that serves other connections.
const LONG_WORK: usize = 256 << 10;

/// The work of visiting a value, besides its bytes.
const STEP: usize = 16;

const MAX_MATCHES: usize = 1 << 20;

/// The size of a compiled regular expression, and a bound on its number of states.
const MAX_REGEX_BYTES: usize = 32 << 10;
const MAX_REGEX_STATES: usize = 1024;
const KEPT_REGEXES: usize = 32;

type Result<T> = std::result::Result<T, CommandError>;

/// The work of one command.
#[derive(Default)]
pub(super) struct Work {
    done: Cell<usize>,
    document_bytes: Cell<usize>,
    /// The matches that a search holds, with those of its filters.
    matches: Cell<usize>,
    /// Recent regular expressions, which a filter usually needs again.
    regexes: RefCell<Vec<Regex>>,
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
        if done.get() <= LONG_WORK {
            return Ok(());
        }
        self.view.expect_rows(u32::MAX.into())?;
        let allowed = document_bytes.get().saturating_mul(WORK_PER_BYTE).saturating_add(BASE_WORK);
        if done.get() > allowed.min(MAX_WORK) {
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

    /// The matches of a path in a document. One value may match several times.
    pub(super) fn select<'d>(&self, text: &'d [u8], path: &[Segment]) -> Result<Vec<Node<'d>>> {
        let root = Node::root(text);
        Search { query: self, root }.follow(root, path)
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

    fn check_matches(&self, count: usize) -> Result<()> {
        if count > MAX_MATCHES {
            let text = format!("ERR the JSON path matches more than {MAX_MATCHES} values");
            return Err(CommandError::custom(text));
        }
        self.view.check_reply(count * size_of::<Node<'_>>())
    }

    fn is_match(&self, text: Node<'_>, pattern: Node<'_>) -> Result<bool> {
        let (Some(text), Some(pattern)) = (text.string(), pattern.string()) else {
            return Ok(false);
        };
        let mut kept = self.work.regexes.borrow_mut();
        let regex = match kept.iter().position(|it| it.as_str() == pattern) {
            Some(at) => kept.swap_remove(at),
            None => {
                kept.truncate(KEPT_REGEXES);
                self.charge(MAX_REGEX_BYTES)?;
                compile(&pattern)?
            }
        };
        // Each byte may visit each state. Only a counted repetition has more states than bytes.
        let states = if pattern.contains('{') { MAX_REGEX_STATES } else { pattern.len() + STEP };
        self.charge((text.len() + 1).saturating_mul(states))?;
        let is_match = regex.is_match(&text);
        kept.push(regex);
        Ok(is_match)
    }
}

fn compile(pattern: &str) -> Result<Regex> {
    let compiled = match pattern.len() {
        ..=MAX_REGEX_STATES => {
            let built = RegexBuilder::new(pattern).size_limit(MAX_REGEX_BYTES).build();
            built.map_err(|error| error.to_string())
        }
        _ => Err(format!("it is longer than {MAX_REGEX_STATES} bytes")),
    };
    compiled.map_err(|why| CommandError::custom(format!("ERR invalid regular expression: {why}")))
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

/// A search in one document.
struct Search<'s, 'd> {
    query: &'s Query<'s>,
    root: Node<'d>,
}

impl<'d> Search<'_, 'd> {
    fn follow(&self, start: Node<'d>, path: &[Segment]) -> Result<Vec<Node<'d>>> {
        let held = self.query.work.matches.get();
        let mut found = vec![start];
        for segment in path {
            self.query.charge(STEP)?;
            self.query.work.matches.set(held + found.len());
            for node in std::mem::take(&mut found) {
                self.segment(node, segment, &mut found)?;
            }
        }
        self.query.work.matches.set(held);
        Ok(found)
    }

    fn segment(&self, node: Node<'d>, segment: &Segment, found: &mut Vec<Node<'d>>) -> Result<()> {
        let mut select =
            |node| segment.selectors.iter().try_for_each(|it| self.selector(node, it, found));
        select(node)?;
        // Parents come before their children.
        let mut open = Vec::from_iter(segment.descends.then(|| self.query.children(node)));
        while let Some(children) = open.last_mut() {
            if let Some(child) = children.find(Node::is_container) {
                select(child)?;
                open.push(self.query.children(child));
            } else {
                open.pop();
            }
        }
        Ok(())
    }

    fn selector(&self, node: Node<'d>, which: &Selector, found: &mut Vec<Node<'d>>) -> Result<()> {
        let Search { query, .. } = self;
        query.charge(STEP)?;
        let mut children = query.children(node);
        let length = || query.children(node).count();
        let mut add = |child| {
            found.push(child);
            query.work.matches.update(|count| count + 1);
            query.check_matches(query.work.matches.get())
        };
        match (which, node.kind()) {
            (Selector::Name(name), Kind::Object) => {
                children.find(|it| it.name == name).map_or(Ok(()), add)
            }
            (Selector::Index(index), Kind::Array) => {
                position(*index, length).and_then(|at| children.nth(at)).map_or(Ok(()), add)
            }
            (Selector::Slice { start, end, step }, Kind::Array) => {
                let length = length();
                let slice = children.take(clamp(*end, length)).skip(clamp(*start, length));
                slice.step_by(*step).try_for_each(add)
            }
            (Selector::All, _) => children.try_for_each(add),
            (Selector::Filter(filter), _) => {
                children.try_for_each(|it| if self.holds(filter, it)? { add(it) } else { Ok(()) })
            }
            _ => Ok(()),
        }
    }

    fn holds(&self, filter: &Filter, node: Node<'d>) -> Result<bool> {
        self.query.charge(STEP)?;
        let has = |filters: &[Filter], outcome: bool| {
            let mut outcomes = filters.iter().map(|it| self.holds(it, node));
            let decisive = outcomes.find(|it| it.as_ref().ok().is_none_or(|it| *it == outcome));
            decisive.transpose().map(|found| found.is_some())
        };
        Ok(match filter {
            Filter::Any(filters) => has(filters, true)?,
            Filter::All(filters) => !has(filters, false)?,
            Filter::Not(inner) => !self.holds(inner, node)?,
            Filter::Exists(operand) => !self.values(operand, node)?.is_empty(),
            Filter::Compare(left, operator, right) => {
                let only = |it: Vec<_>| it.first().copied().filter(|_| it.len() == 1);
                let left = only(self.values(left, node)?);
                match left.zip(only(self.values(right, node)?)) {
                    Some((left, right)) => self.compare(left, *operator, right)?,
                    None => matches!(operator, Operator::NotEqual),
                }
            }
        })
    }

    fn values<'v>(&self, operand: &'v Operand, node: Node<'d>) -> Result<Vec<Node<'v>>>
    where
        'd: 'v,
    {
        match operand {
            Operand::Literal(text) => Ok(vec![Node::root(text)]),
            Operand::Relative(path) => self.follow(node, path),
            Operand::Absolute(path) => self.follow(self.root, path),
        }
    }

    fn compare(&self, left: Node<'_>, operator: Operator, right: Node<'_>) -> Result<bool> {
        self.query.charge(left.text.len() + right.text.len())?;
        let order = if let (Some(left), Some(right)) = (left.number(), right.number()) {
            match left.as_i128().zip(right.as_i128()) {
                Some((left, right)) => Some(left.cmp(&right)),
                None => left.as_f64().partial_cmp(&right.as_f64()),
            }
        } else if let (Some(left), Some(right)) = (left.string(), right.string()) {
            Some(left.cmp(&right))
        } else {
            self.query.are_equal(left, right)?.then_some(Ordering::Equal)
        };
        Ok(match operator {
            Operator::Equal => order.is_some_and(Ordering::is_eq),
            Operator::NotEqual => order.is_none_or(Ordering::is_ne),
            Operator::Less => order.is_some_and(Ordering::is_lt),
            Operator::LessOrEqual => order.is_some_and(Ordering::is_le),
            Operator::Greater => order.is_some_and(Ordering::is_gt),
            Operator::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
            Operator::Matches => self.query.is_match(left, right)?,
        })
    }
}
