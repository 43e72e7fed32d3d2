//! Finding the matches of a path in one document.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::compare::{self, Value};
use super::input::MAX_DEPTH;
use super::path::{Filter, Operand, Segment, Selector};
use super::query::{Query, STEP, clamp, position};
use super::text::{Kind, Node};
use crate::error::CommandError;

type Result<T> = std::result::Result<T, CommandError>;

type Values<'a> = Rc<[Value<'a>]>;

/// Receives each match.
type Found<'f, 'd> = &'f mut dyn FnMut(Node<'d>) -> Result<()>;

impl Query<'_> {
    /// The matches of a path in a document. One value may match several times.
    pub(super) fn select<'d>(&self, text: &'d [u8], path: &[Segment]) -> Result<Vec<Node<'d>>> {
        if path.iter().all(|segment| segment.single().is_some()) {
            let found = self.locate(text, [path])?.pop().flatten();
            // An import must know why an index has no match.
            if found.is_some() || !self.is_import() {
                return Ok(Vec::from_iter(found));
            }
        }
        let root = Node::root(text);
        Search::new(self, root).follow(root, path)
    }

    /// Visits the matches of [`Query::select`] in the same order, without holding them.
    pub(super) fn each_selected<'d>(
        &self,
        text: &'d [u8],
        path: &[Segment],
        found: Found<'_, 'd>,
    ) -> Result<()> {
        if path.iter().all(|segment| segment.single().is_some()) {
            return self.select(text, path)?.into_iter().try_for_each(found);
        }
        let root = Node::root(text);
        Search::new(self, root).follow_depth_first(root, path, found)
    }
}

struct Search<'s, 'd> {
    query: &'s Query<'s>,
    root: Node<'d>,
    /// The matches in memory: of the paths that are being followed, and in `constants`.
    held: Cell<usize>,
    cached: Cell<usize>,
    /// The number of `@` operands that are being followed.
    nesting: Cell<usize>,
    /// The values of literals and `$` paths, by the address of their operand. They are the same for
    /// every element that a filter tests.
    constants: RefCell<BTreeMap<*const Operand, Values<'s>>>,
}

impl<'s, 'd: 's> Search<'s, 'd> {
    fn new(query: &'s Query<'s>, root: Node<'d>) -> Search<'s, 'd> {
        let (held, cached, nesting, constants) = Default::default();
        Search { query, root, held, cached, nesting, constants }
    }

    fn follow(&self, start: Node<'d>, path: &'s [Segment]) -> Result<Vec<Node<'d>>> {
        let held = self.held.get();
        let mut found = vec![start];
        for segment in path {
            self.query.charge(STEP)?;
            self.held.set(held + found.len());
            for node in std::mem::take(&mut found) {
                self.segment(node, segment, &mut |child| {
                    found.push(child);
                    self.held.update(|count| count + 1);
                    self.query.check_matches(self.held.get() + self.cached.get())
                })?;
            }
        }
        self.held.set(held);
        Ok(found)
    }

    /// Each segment goes at least one level down, so the document's depth bounds the recursion.
    fn follow_depth_first(
        &self,
        node: Node<'d>,
        path: &'s [Segment],
        found: Found<'_, 'd>,
    ) -> Result<()> {
        match path.split_first() {
            None => found(node),
            // Only corrupt text nests this deep.
            Some(_) if node.depth > MAX_DEPTH => Ok(()),
            Some((segment, rest)) => self
                .segment(node, segment, &mut |child| self.follow_depth_first(child, rest, found)),
        }
    }

    fn segment(&self, node: Node<'d>, segment: &'s Segment, found: Found<'_, 'd>) -> Result<()> {
        let mut select =
            |node| segment.selectors.iter().try_for_each(|it| self.selector(node, it, found));
        select(node)?;
        // Nothing is selected from a scalar, but an import must know whether a filter holds for it.
        let tests_scalars =
            self.query.is_import() && matches!(segment.selectors[..], [Selector::Filter(_)]);
        // Parents come before their children.
        let mut open = Vec::from_iter(segment.descends.then(|| self.query.children(node)));
        while let Some(children) = open.last_mut() {
            if let Some(child) = children.find(|it| it.is_container() || tests_scalars) {
                select(child)?;
                open.push(self.query.children(child));
            } else {
                open.pop();
            }
        }
        Ok(())
    }

    fn selector(&self, node: Node<'d>, which: &'s Selector, add: Found<'_, 'd>) -> Result<()> {
        let Search { query, .. } = self;
        query.charge(STEP)?;
        let mut children = query.children(node);
        let length = || query.children(node).count();
        match (which, node.kind()) {
            (Selector::Name(name), Kind::Object) => {
                children.find(|it| it.name == name).map_or(Ok(()), add)
            }
            (Selector::Index(index), Kind::Array) => {
                let at = position(*index, length);
                query.refuse_import("an index is before the start of its array", || {
                    Ok(at.is_none() && !node.inside().is_empty())
                })?;
                at.and_then(|at| children.nth(at)).map_or(Ok(()), add)
            }
            (Selector::Slice { start, end, step }, Kind::Array) => {
                let length = length();
                let slice = children.take(clamp(*end, length)).skip(clamp(*start, length));
                slice.step_by(*step).try_for_each(add)
            }
            (Selector::All, _) => children.try_for_each(add),
            (Selector::Filter(filter), Kind::Array | Kind::Object) => children.try_for_each(|it| {
                if !self.holds(filter, it)? {
                    return Ok(());
                }
                query.refuse_import("a filter selects members of an object", || {
                    Ok(!it.name.is_empty())
                })?;
                add(it)
            }),
            (Selector::Filter(filter), _) => {
                query.refuse_import("a filter is applied to a scalar", || self.holds(filter, node))
            }
            _ => Ok(()),
        }
    }

    fn holds(&self, filter: &'s Filter, node: Node<'d>) -> Result<bool> {
        self.query.charge(STEP)?;
        let has = |filters: &'s [Filter], outcome: bool| {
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
                let left = self.values(left, node)?;
                self.held.update(|count| count + left.len());
                let right = self.values(right, node)?;
                self.held.update(|count| count - left.len());
                compare::holds(self.query, &left, *operator, &right)?
            }
        })
    }

    fn values(&self, operand: &'s Operand, node: Node<'d>) -> Result<Values<'s>> {
        let address = std::ptr::from_ref(operand);
        if let Some(values) = self.constants.borrow().get(&address) {
            return Ok(Rc::clone(values));
        }
        let nodes: Vec<Node<'s>> = match operand {
            Operand::Literal(text) => vec![Node::root(text)],
            Operand::Relative(path) => {
                self.nesting.update(|count| count + 1);
                let nodes = self.follow(node, path)?;
                self.nesting.update(|count| count - 1);
                nodes
            }
            Operand::Absolute(path) => {
                // RedisJSON takes this `$` for the outer `@`.
                self.query
                    .refuse_import("a nested filter uses $", || Ok(self.nesting.get() > 0))?;
                self.follow(self.root, path)?
            }
        };
        self.query.refuse_import("an operand has several values", || Ok(nodes.len() > 1))?;
        self.query.charge(nodes.len() * STEP)?;
        let values = Values::from_iter(nodes.into_iter().map(Value::new));
        if !matches!(operand, Operand::Relative(_)) {
            self.cached.update(|count| count + values.len());
            self.constants.borrow_mut().insert(address, Rc::clone(&values));
        }
        Ok(values)
    }
}
