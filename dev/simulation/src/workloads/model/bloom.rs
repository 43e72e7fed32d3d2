//! The model of a Bloom filter. Its error rate is so low that it answers as a set does.

use std::collections::BTreeSet;

use fastrand::Rng;
use neokv_resp::client::Value;

use super::{Model, Step, integer, read, words, write};

/// The items that [`Model::READ`] asks for. No others are added.
const ITEMS: u8 = 30;

#[derive(Clone, Default)]
pub struct Filter(BTreeSet<u8>);

impl Filter {
    fn has(&self, item: u8) -> Value {
        integer(self.0.contains(&item))
    }
}

impl Model for Filter {
    const READ: &str = "BF.MEXISTS @ 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 \
                        23 24 25 26 27 28 29";

    fn whole(&self) -> Value {
        Value::Array((0..ITEMS).map(|item| self.has(item)).collect())
    }

    fn exists(&self) -> bool {
        !self.0.is_empty()
    }

    fn draw(&self, rng: &mut Rng) -> Step<Filter> {
        let item = rng.u8(..ITEMS);
        let new = Vec::from_iter((0..rng.u8(1..4)).map(|_| rng.u8(..ITEMS)));
        match rng.u8(..6) {
            0 => read("BF.CARD @", |it: &Filter| integer(it.0.len())),
            1 | 2 => read(format!("BF.EXISTS @ {item}"), move |it: &Filter| it.has(item)),
            // All items take four sub-filters.
            _ => {
                let command = format!("BF.INSERT @ CAPACITY 2 ERROR 1e-15 ITEMS {}", words(&new));
                write(command, move |it: &mut Filter| {
                    Value::Array(new.iter().map(|item| integer(it.0.insert(*item))).collect())
                })
            }
        }
    }
}
