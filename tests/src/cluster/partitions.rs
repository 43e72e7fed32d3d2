//! Network partitions between the members of a cluster.

use std::io;

use super::Cluster;

/// What a store that is cut off does not do.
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
    /// Cuts a store off from all other members, but not from clients. Only [`Direction::Both`] is a
    /// plain partition.
    pub fn isolate(&mut self, store: usize, direction: Direction) -> io::Result<()> {
        let alone = self.store(store)?.place.clone();
        let others = self.metas.iter().chain(&self.stores).map(|member| &member.place);
        for other in others.filter(|other| **other != alone) {
            if direction != Direction::Incoming {
                self.network.cut(&alone, other)?;
            }
            if direction != Direction::Outgoing {
                self.network.cut(other, &alone)?;
            }
        }
        Ok(())
    }

    /// Cuts two stores off from each other. Both still reach all others.
    pub fn part(&mut self, one: usize, other: usize) -> io::Result<()> {
        let (one, other) = (self.store(one)?.place.clone(), self.store(other)?.place.clone());
        self.network.cut(&one, &other)?;
        self.network.cut(&other, &one)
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
