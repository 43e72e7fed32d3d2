//! Network partitions between the members of a cluster.

use std::io;

use super::{Cluster, Node};

/// What a member that is cut off does not do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Neither reaches others nor is reached.
    Both,
    /// It hears the others, but what it sends is lost.
    Outgoing,
    /// It sends, but hears nothing.
    Incoming,
}

impl Cluster {
    /// Cuts members off from others, but not from clients or each other. A member that is in both
    /// lists counts among the first. Only [`Direction::Both`] is a plain partition.
    pub fn cut_off(&mut self, nodes: &[Node], from: &[Node], way: Direction) -> io::Result<()> {
        for other in from.iter().filter(|other| !nodes.contains(other)) {
            let other = self.member(*other)?.place.clone();
            for node in nodes {
                let own = self.member(*node)?.place.clone();
                if way != Direction::Incoming {
                    self.network.cut(&own, &other)?;
                }
                if way != Direction::Outgoing {
                    self.network.cut(&other, &own)?;
                }
            }
        }
        Ok(())
    }

    /// Cuts members off from all others that run.
    pub fn isolate(&mut self, nodes: &[Node], direction: Direction) -> io::Result<()> {
        self.cut_off(nodes, &self.nodes(), direction)
    }

    /// Cuts two stores off from each other. Both still reach all others.
    pub fn part(&mut self, one: usize, other: usize) -> io::Result<()> {
        self.cut_off(&[Node::Store(one)], &[Node::Store(other)], Direction::Both)
    }

    /// Undoes one [`part`](Self::part).
    pub fn reconnect(&mut self, one: usize, other: usize) -> io::Result<()> {
        let (one, other) = (self.store(one)?.place.clone(), self.store(other)?.place.clone());
        self.network.mend(&one, &other)?;
        self.network.mend(&other, &one)
    }

    /// Everybody reaches everybody again.
    pub fn heal(&mut self) -> io::Result<()> {
        self.network.heal()
    }
}
