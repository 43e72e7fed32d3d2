//! The models of hashes, sets and sorted sets. Members are numbers of four digits, so their order
//! is that of their bytes, in which NeoKV lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use fastrand::Rng;
use neokv_resp::client::Value;

use super::{Model, Step, array, bulk, draw_count, integer, read, words, write};

pub type Hash = BTreeMap<usize, u32>;
pub type Set = BTreeSet<usize>;

/// The score of each member.
#[derive(Clone, Default)]
pub struct SortedSet(BTreeMap<usize, usize>);

/// Neighbours, so that their removal leaves a run of tombstones.
fn draw_members(rng: &mut Rng) -> Range<usize> {
    let first = rng.usize(1000..1500);
    first..first + draw_count(rng)
}

/// How many of the members a change has affected.
fn count(members: &Range<usize>, change: impl FnMut(&usize) -> bool) -> Value {
    integer(members.clone().filter(change).count())
}

impl Model for Hash {
    const READ: &str = "HGETALL @";
    const RANDOM_DRAW: Option<&str> = Some(
        "return(function(f)return(f)and(redis.call('HEXISTS','@',f)~=1)end)\
         (redis.call('HRANDFIELD','@'))",
    );

    fn whole(&self) -> Value {
        Value::Array(self.iter().flat_map(|(field, value)| [bulk(field), bulk(value)]).collect())
    }

    fn exists(&self) -> bool {
        !self.is_empty()
    }

    fn draw(&self, rng: &mut Rng) -> Step<Hash> {
        let (fields, value) = (draw_members(rng), rng.u32(..1000));
        let (field, list) = (fields.start, words(fields.clone()));
        match rng.u8(..12) {
            0..=2 => {
                let pairs = words(fields.clone().map(|field| format!("{field} {value}")));
                write(format!("HSET @ {pairs}"), move |hash: &mut Hash| {
                    count(&fields, |field| hash.insert(*field, value).is_none())
                })
            }
            3 | 4 => write(format!("HDEL @ {list}"), move |hash: &mut Hash| {
                count(&fields, |field| hash.remove(field).is_some())
            }),
            5 => write(format!("HINCRBY @ {field} {value}"), move |hash: &mut Hash| {
                integer(*hash.entry(field).and_modify(|it| *it += value).or_insert(value))
            }),
            6 => write(format!("HEXPIRE @ 100000 FIELDS 1 {field}"), move |hash: &mut Hash| {
                Value::Array(vec![integer(if hash.contains_key(&field) { 1 } else { -2 })])
            }),
            7 | 8 => read(format!("HMGET @ {list}"), move |hash: &Hash| {
                Value::Array(
                    fields.clone().map(|it| hash.get(&it).map_or(Value::Nil, bulk)).collect(),
                )
            }),
            9 => read(format!("HEXISTS @ {field}"), move |hash: &Hash| {
                integer(hash.contains_key(&field))
            }),
            10 => read("HKEYS @", |hash: &Hash| array(hash.keys())),
            _ => read("HLEN @", |hash: &Hash| integer(hash.len())),
        }
    }
}

impl Model for Set {
    const READ: &str = "SMEMBERS @";
    const RANDOM_DRAW: Option<&str> = Some(
        "return(function(m)return(m)and(redis.call('SADD','@',m)~=1)end)(redis.call('SPOP','@'))",
    );

    fn whole(&self) -> Value {
        array(self)
    }

    fn exists(&self) -> bool {
        !self.is_empty()
    }

    fn draw(&self, rng: &mut Rng) -> Step<Set> {
        let members = draw_members(rng);
        let list = words(members.clone());
        match rng.u8(..20) {
            0..=5 => write(format!("SADD @ {list}"), move |set: &mut Set| {
                count(&members, |it| set.insert(*it))
            }),
            6..=10 => write(format!("SREM @ {list}"), move |set: &mut Set| {
                count(&members, |it| set.remove(it))
            }),
            // The same members, under a new version.
            11 => write("SUNIONSTORE @ @ @:none", |set: &mut Set| integer(set.len())),
            12..=15 => read(format!("SMISMEMBER @ {list}"), move |set: &Set| {
                Value::Array(members.clone().map(|it| integer(set.contains(&it))).collect())
            }),
            16 => read("SINTERCARD 2 @ @", |set: &Set| integer(set.len())),
            17 => read("SDIFF @ @:none", Set::whole),
            _ => read("SCARD @", |set: &Set| integer(set.len())),
        }
    }
}

impl SortedSet {
    /// Scores and members, by rank.
    fn ranked(&self) -> impl DoubleEndedIterator<Item = (usize, usize)> + use<> {
        BTreeSet::from_iter(self.0.iter().map(|(member, score)| (*score, *member))).into_iter()
    }

    fn remove(&mut self, pairs: impl Iterator<Item = (usize, usize)>) -> Vec<(usize, usize)> {
        pairs.filter(|(_, member)| self.0.remove(member).is_some()).collect()
    }
}

fn with_scores(pairs: impl IntoIterator<Item = (usize, usize)>) -> Value {
    array(pairs.into_iter().flat_map(|(score, member)| [member, score]))
}

impl Model for SortedSet {
    const READ: &str = "ZRANGE @ 0 -1 WITHSCORES";

    fn whole(&self) -> Value {
        with_scores(self.ranked())
    }

    fn exists(&self) -> bool {
        !self.0.is_empty()
    }

    fn draw(&self, rng: &mut Rng) -> Step<Self> {
        let (members, score, rank) =
            (draw_members(rng), rng.usize(..100), rng.usize(..=self.0.len()));
        let (member, many, last) = (members.start, members.len(), rank + members.len() - 1);
        match rng.u8(..18) {
            0..=6 => {
                let score_of = move |member: usize| score + member % 7;
                let pairs = words(members.clone().flat_map(|it| [score_of(it), it]));
                write(format!("ZADD @ {pairs}"), move |set: &mut Self| {
                    count(&members, |it| set.0.insert(*it, score_of(*it)).is_none())
                })
            }
            7 => write(format!("ZREM @ {}", words(members.clone())), move |set: &mut Self| {
                count(&members, |it| set.0.remove(it).is_some())
            }),
            8 => write(format!("ZINCRBY @ {score} {member}"), move |set: &mut Self| {
                bulk(set.0.entry(member).and_modify(|it| *it += score).or_insert(score))
            }),
            9 => write(format!("ZPOPMIN @ {many}"), move |set: &mut Self| {
                with_scores(set.remove(set.ranked().take(many)))
            }),
            10 => write(format!("ZREMRANGEBYRANK @ {rank} {last}"), move |set: &mut Self| {
                integer(set.remove(set.ranked().skip(rank).take(many)).len())
            }),
            11 | 12 => read(format!("ZRANK @ {member}"), move |set: &Self| {
                set.ranked().position(|it| it.1 == member).map_or(Value::Nil, integer)
            }),
            13 => read(format!("ZREVRANGE @ {rank} {last} WITHSCORES"), move |set: &Self| {
                with_scores(set.ranked().rev().skip(rank).take(many))
            }),
            14 => read(format!("ZCOUNT @ {score} +inf"), move |set: &Self| {
                integer(set.0.values().filter(|it| **it >= score).count())
            }),
            15 => read(
                format!("ZRANGEBYSCORE @ ({score} +inf WITHSCORES LIMIT 0 {many}"),
                move |set: &Self| with_scores(set.ranked().filter(|it| it.0 > score).take(many)),
            ),
            16 => read(format!("ZSCORE @ {member}"), move |set: &Self| {
                set.0.get(&member).map_or(Value::Nil, bulk)
            }),
            _ => read("ZCARD @", |set: &Self| integer(set.0.len())),
        }
    }
}
