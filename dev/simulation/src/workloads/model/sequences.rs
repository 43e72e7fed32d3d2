//! The models of strings, lists and streams.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};

use fastrand::Rng;
use neokv_resp::client::Value;

use super::{Model, Step, array, bulk, draw_count, integer, read, words, write};
use crate::scenario::pick;

/// A string. No command makes an empty one.
pub type Text = Vec<u8>;
pub type List = VecDeque<u32>;

/// The IDs of the entries, if the stream exists.
pub type Stream = Option<BTreeSet<usize>>;

/// The last ID that was drawn for a stream's entry.
static LAST_ID: AtomicUsize = AtomicUsize::new(0);

fn ok() -> Value {
    Value::Simple("OK".into())
}

fn set_range(text: &mut Text, at: usize, part: &[u8]) -> Value {
    text.resize(text.len().max(at + part.len()), 0);
    text.splice(at..at + part.len(), part.iter().copied());
    integer(text.len())
}

impl Model for Text {
    const READ: &str = "GET @";

    fn whole(&self) -> Value {
        if self.exists() { Value::Bulk(self.clone().into()) } else { Value::Nil }
    }

    fn exists(&self) -> bool {
        !self.is_empty()
    }

    fn draw(&self, rng: &mut Rng) -> Step<Text> {
        let part = rng.u32(..).to_string().repeat(draw_count(rng));
        // Also across the end of a chunk, and beyond a hole.
        let places = [rng.usize(..=self.len()), 8190, rng.usize(..40_000)];
        let (at, length) = (pick(rng, places), part.len());
        match rng.u8(..12) {
            0 => write(format!("SET @ {part}"), move |text: &mut Text| {
                *text = part.clone().into();
                ok()
            }),
            1 | 2 => write(format!("APPEND @ {part}"), move |text: &mut Text| {
                set_range(text, text.len(), part.as_bytes())
            }),
            3..=5 => write(format!("SETRANGE @ {at} {part}"), move |text: &mut Text| {
                set_range(text, at, part.as_bytes())
            }),
            6 => write(format!("SETBIT @ {} 1", at * 8 + 7), move |text: &mut Text| {
                let byte = text.get(at).copied().unwrap_or(0);
                set_range(text, at, &[byte | 1]);
                integer(byte & 1)
            }),
            7..=9 => read(format!("GETRANGE @ {at} {}", at + length - 1), move |text: &Text| {
                Value::Bulk(text.iter().skip(at).take(length).copied().collect())
            }),
            10 => read("BITCOUNT @", |text: &Text| {
                integer(text.iter().map(|byte| byte.count_ones()).sum::<u32>())
            }),
            _ => read("STRLEN @", |text: &Text| integer(text.len())),
        }
    }
}

impl Model for List {
    const READ: &str = "LRANGE @ 0 -1";

    fn whole(&self) -> Value {
        array(self)
    }

    fn exists(&self) -> bool {
        !self.is_empty()
    }

    fn draw(&self, rng: &mut Rng) -> Step<List> {
        let (many, at, new) = (draw_count(rng), rng.usize(..=self.len()), rng.u32(..10_000));
        let (elements, old) = (move || (new..).take(many), self.get(at).copied().unwrap_or(0));
        match rng.u8(..14) {
            0 | 1 => write(format!("RPUSH @ {}", words(elements())), move |list: &mut List| {
                list.extend(elements());
                integer(list.len())
            }),
            2 | 3 => write(format!("LPUSH @ {}", words(elements())), move |list: &mut List| {
                elements().for_each(|element| list.push_front(element));
                integer(list.len())
            }),
            4 => write(format!("LPOP @ {many}"), move |list: &mut List| {
                if list.exists() {
                    array(list.drain(..many.min(list.len())))
                } else {
                    Value::NilArray
                }
            }),
            5 => write("LMOVE @ @ RIGHT LEFT", |list: &mut List| {
                list.pop_back().inspect(|it| list.push_front(*it)).map_or(Value::Nil, bulk)
            }),
            6 => write(format!("LTRIM @ 1 -{}", many + 1), move |list: &mut List| {
                list.truncate(list.len().saturating_sub(many));
                list.pop_front();
                ok()
            }),
            7 => write(format!("LREM @ 1 {old}"), move |list: &mut List| {
                let found = list.iter().position(|it| *it == old);
                integer(found.and_then(|at| list.remove(at)).is_some())
            }),
            8 => write(format!("LINSERT @ BEFORE {old} {new}"), move |list: &mut List| {
                let Some(at) = list.iter().position(|it| *it == old) else {
                    return integer(-i64::from(list.exists()));
                };
                list.insert(at, new);
                integer(list.len())
            }),
            9 | 10 => read(format!("LRANGE @ {at} {}", at + many - 1), move |list: &List| {
                array(list.iter().skip(at).take(many))
            }),
            11 => read(format!("LINDEX @ {at}"), move |list: &List| {
                list.get(at).map_or(Value::Nil, bulk)
            }),
            12 => read(format!("LPOS @ {old}"), move |list: &List| {
                list.iter().position(|it| *it == old).map_or(Value::Nil, integer)
            }),
            _ => read("LLEN @", |list: &List| integer(list.len())),
        }
    }
}

fn entries<'a>(ids: impl Iterator<Item = &'a usize>) -> Value {
    Value::Array(
        ids.map(|id| Value::Array(vec![bulk(format!("{id}-0")), array([id, id])])).collect(),
    )
}

/// Removes the entries with these IDs, and replies how many there were.
fn remove(stream: &mut Stream, ids: std::ops::Range<usize>) -> Value {
    integer(stream.as_mut().map_or(0, |all| all.extract_if(ids, |_| true).count()))
}

impl Model for Stream {
    const READ: &str = "XRANGE @ - +";

    fn whole(&self) -> Value {
        entries(self.iter().flatten())
    }

    fn exists(&self) -> bool {
        self.is_some()
    }

    fn draw(&self, rng: &mut Rng) -> Step<Stream> {
        let (new, many) = (LAST_ID.fetch_add(1, Ordering::Relaxed) + 1, draw_count(rng).min(100));
        let old = self.as_ref().and_then(|ids| rng.choice(ids)).copied().unwrap_or(1);
        match rng.u8(..20) {
            0..=12 => write(format!("XADD @ {new}-0 {new} {new}"), move |stream: &mut Stream| {
                stream.get_or_insert_default().insert(new);
                bulk(format!("{new}-0"))
            }),
            13 => {
                write(format!("XDEL @ {}", words(old..old + many)), move |stream: &mut Stream| {
                    remove(stream, old..old + many)
                })
            }
            14 => write(format!("XTRIM @ MINID {old}"), move |stream: &mut Stream| {
                remove(stream, 0..old)
            }),
            15 | 16 => read(format!("XRANGE @ {old} + COUNT {many}"), move |stream: &Stream| {
                entries(stream.iter().flat_map(|ids| ids.range(old..)).take(many))
            }),
            17 | 18 => read(format!("XREVRANGE @ + - COUNT {many}"), move |stream: &Stream| {
                entries(stream.iter().flatten().rev().take(many))
            }),
            _ => read("XLEN @", |stream: &Stream| integer(stream.iter().flatten().count())),
        }
    }
}
