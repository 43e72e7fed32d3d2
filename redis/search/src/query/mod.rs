//! The query language: its tree, and the [`parser`] that builds it.
//!
//! | module | what it is |
//! | --- | --- |
//! | `scanner` | a position in a text, also of an expression |
//! | `token` | what comes next, and what only separates words |
//! | `precedence` | how far the operand of an operator reaches |
//! | `parser` | operators, attributes, parameters and KNN |
//! | `atoms` | words, tags, ranges, circles and vectors |
//! | `near` | SLOP and INORDER |
//! | `options` | the arguments that decide what a query means, or that narrow it |

mod atoms;
mod near;
mod options;
mod parser;
mod precedence;
mod scanner;
mod token;

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

pub(crate) use self::options::Restrictions;
pub(crate) use self::parser::{Options, parse};
pub(crate) use self::scanner::{Scanner, unescape};
use crate::geo::{Place, UNITS};
use crate::text::Pattern;
use crate::words::{named, upper};

/// A parsed query.
#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) filter: Node,
    /// Keeps only the nearest of the documents that the filter matches.
    pub(crate) nearest: Option<Nearest>,
}

/// A set of documents. Fields are named by their numbers.
#[derive(Debug, PartialEq)]
pub(crate) enum Node {
    All,
    /// A stop word. It narrows no intersection, and matches nothing by itself.
    Ignored,
    Word(Word),
    /// The documents in one of whose fields these words are near each other.
    Near(Near),
    Tags {
        field: u16,
        patterns: Vec<Pattern>,
    },
    Range {
        field: u16,
        low: Bound<f64>,
        high: Bound<f64>,
    },
    Circle {
        field: u16,
        centre: Place,
        metres: f64,
    },
    Missing {
        field: u16,
    },
    /// The documents whose vector is within a radius.
    Ball {
        target: Target,
        radius: f64,
    },
    /// The documents with these keys.
    Keys(Vec<Bytes>),
    And(Vec<Node>),
    Or(Vec<Node>),
    Not(Box<Node>),
    /// Matches everything, and adds to the scores of those that its node matches.
    Optional(Box<Node>),
    Weighted(f64, Box<Node>),
}

/// Terms of text fields. They count as one word in a score.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Word {
    /// Shared, because thousands of words may each be searched in a thousand fields.
    pub(crate) fields: Arc<[u16]>,
    pub(crate) pattern: Pattern,
    /// In fields that are stemmed, the words with this stem match too.
    pub(crate) stem: Option<Vec<u8>>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Near {
    /// Each with its alternatives.
    pub(crate) words: Vec<Vec<Word>>,
    /// How many other words may be in between.
    pub(crate) slop: usize,
    pub(crate) in_order: bool,
}

/// The vector of a query.
#[derive(Debug, PartialEq)]
pub(crate) struct Target {
    pub(crate) field: u16,
    pub(crate) vector: Vec<f64>,
    /// The name under which results have their distance.
    pub(crate) alias: Option<String>,
}

/// A KNN clause.
#[derive(Debug)]
pub(crate) struct Nearest {
    pub(crate) target: Target,
    pub(crate) count: usize,
    /// `EF_RUNTIME`.
    pub(crate) width: Option<usize>,
    /// `HYBRID_POLICY ADHOC_BF`: it must not use the graph.
    pub(crate) is_exact: bool,
}

/// What a circle is made of, for errors.
const CIRCLE: &str = "a longitude, a latitude, a radius and m, km, mi or ft";

impl Node {
    /// `None` if the radius is negative or the unit is unknown.
    fn circle(field: u16, centre: Place, radius: f64, unit: &[u8]) -> Option<Node> {
        let metres = radius * named(&UNITS, &upper(unit))?;
        (metres >= 0.0).then_some(Node::Circle { field, centre, metres })
    }

    pub(crate) fn children(&self) -> &[Node] {
        match self {
            Node::And(children) | Node::Or(children) => children,
            Node::Not(child) | Node::Optional(child) | Node::Weighted(_, child) => {
                std::slice::from_ref(child)
            }
            _ => &[],
        }
    }

    /// How many levels it has, itself included.
    pub(crate) fn depth(&self) -> usize {
        1 + self.children().iter().map(Node::depth).max().unwrap_or(0)
    }

    /// About how much memory it and all below it take.
    fn bytes(&self) -> usize {
        let owned = match self {
            Node::Word(word) => word.bytes(),
            Node::Near(near) => {
                let words = near.words.iter().flatten();
                let copies: usize = words.map(|word| size_of::<Word>() + word.bytes()).sum();
                size_of_val(near.words.as_slice()) + copies
            }
            Node::Tags { patterns, .. } => {
                patterns.iter().map(|it| size_of::<Pattern>() + it.bytes()).sum()
            }
            Node::Ball { target, .. } => target.bytes(),
            Node::Keys(keys) => size_of_val(keys.as_slice()),
            other => other.children().iter().map(Node::bytes).sum(),
        };
        size_of::<Node>() + owned
    }

    /// It and all below it, except what is negated.
    pub(crate) fn positive_nodes(&self) -> Vec<&Node> {
        let children = if matches!(self, Node::Not(_)) { &[] } else { self.children() };
        std::iter::once(self).chain(children.iter().flat_map(Node::positive_nodes)).collect()
    }
}

impl Word {
    /// The memory of its terms.
    fn bytes(&self) -> usize {
        self.pattern.bytes() + self.stem.as_ref().map_or(0, Vec::len)
    }
}

impl Target {
    /// The memory of its vector and its name.
    fn bytes(&self) -> usize {
        size_of_val(self.vector.as_slice()) + self.alias.as_ref().map_or(0, String::len)
    }
}

impl Query {
    /// About how much memory it takes, besides the arguments that it was parsed from. With its
    /// parameters put in, that can be a thousand times their size.
    pub(crate) fn bytes(&self) -> usize {
        self.filter.bytes() + self.nearest.as_ref().map_or(0, |it| it.target.bytes())
    }

    /// The words that count in a score.
    pub(crate) fn scored_words(&self) -> Vec<&Word> {
        let nodes = self.filter.positive_nodes().into_iter();
        nodes
            .filter_map(|node| if let Node::Word(word) = node { Some(word) } else { None })
            .collect()
    }

    /// The vectors whose distances are returned, with their names.
    pub(crate) fn distances(&self) -> Vec<(&str, &Target)> {
        let balls = self.filter.positive_nodes().into_iter().filter_map(|node| match node {
            Node::Ball { target, .. } => Some(target),
            _ => None,
        });
        let targets = self.nearest.iter().map(|it| &it.target).chain(balls);
        targets.filter_map(|target| Some((target.alias.as_deref()?, target))).collect()
    }
}
