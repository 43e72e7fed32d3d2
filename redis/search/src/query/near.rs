//! Applies SLOP and INORDER, or their attributes, to the tree of a query.

use super::{Near, Node, Word};
use crate::error::{Result, invalid};

const NO_POSITION: &str = "SLOP and INORDER need words or unions of words; a phrase or a group \
    with its own distance is not supported beside other words";

impl Node {
    /// Requires the words of every intersection to be near each other.
    pub(super) fn require_near(&mut self, slop: usize, in_order: bool) -> Result<()> {
        match self {
            // A phrase, or an attribute further inside, has decided already.
            Node::And(children) if has_distance(children) => Ok(()),
            Node::And(children) if children.iter().filter(|it| it.has_words()).count() > 1 => {
                let mut words = Vec::new();
                for child in children.iter_mut() {
                    child.add_words(&mut words, (slop, in_order))?;
                }
                children.push(Node::Near(Near { words, slop, in_order }));
                Ok(())
            }
            Node::And(children) | Node::Or(children) => {
                children.iter_mut().try_for_each(|child| child.require_near(slop, in_order))
            }
            Node::Not(child) | Node::Optional(child) | Node::Weighted(_, child) => {
                child.require_near(slop, in_order)
            }
            _ => Ok(()),
        }
    }

    /// Whether a match may depend on where its words are.
    fn has_words(&self) -> bool {
        match self {
            Node::Word(_) => true,
            Node::Not(_) | Node::Optional(_) => false,
            other => other.children().iter().any(Node::has_words),
        }
    }

    /// Lists the words of an operand of an intersection, in their order.
    fn add_words(&mut self, words: &mut Vec<Vec<Word>>, near: (usize, bool)) -> Result<()> {
        if !self.has_words() {
            return self.require_near(near.0, near.1);
        }
        match self {
            Node::Weighted(_, child) => child.add_words(words, near),
            Node::And(children) if !has_distance(children) => {
                children.iter_mut().try_for_each(|child| child.add_words(words, near))
            }
            other => other.alternatives().map(|choices| words.push(choices)),
        }
    }

    fn alternatives(&self) -> Result<Vec<Word>> {
        match self {
            Node::Word(word) => Ok(vec![word.clone()]),
            Node::Or(_) | Node::Weighted(..) => {
                let lists = self.children().iter().map(Node::alternatives);
                Ok(lists.collect::<Result<Vec<_>>>()?.concat())
            }
            _ => invalid(NO_POSITION),
        }
    }
}

fn has_distance(children: &[Node]) -> bool {
    children.iter().any(|child| matches!(child, Node::Near(_)))
}
