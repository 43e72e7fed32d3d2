//! An effect: a Redis command that names one key, and depends only on that key's previous value.
//!
//! ```text
//! flags 1 · namespace 4 · length 4 · (length 4 · word) …      the words are op, key, arguments
//! ```

use bytes::Bytes;

use crate::error::DecodeError;
use crate::layout::{Field, Off, Reader, Result, Trace};
use crate::slot::SlotRange;

/// The op that deletes every key of a database in a range of slots. Its key is empty, and its
/// arguments are the first slot and the end of the range.
pub const FLUSH: &str = "flush";

const MORE: u8 = 1;
const EXPIRED: u8 = 2;

/// Bytes before the words.
const HEADER: usize = 9;

const FLAGS: &Field = &Field::new("flags", "1: its unit goes on; 2: it removes what has expired");
const NAMESPACE: &Field = &Field::new("namespace", "its top byte is the database");
const LENGTH: &Field = &Field::new("length", "number of bytes that follow");
const OP: &Field = &Field::new("op", "the command that repeats the change");
const KEY: &Field = &Field::new("key", "the only key that it changes");
const ARGUMENT: &Field = &Field::new("argument", "follows the key in the command");

/// The bytes of one effect, which have been checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effect(Bytes);

impl Effect {
    /// Takes the first effect off `bytes`.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn take(bytes: &mut Bytes) -> Result<Effect> {
        let mut reader = Reader::new(bytes, Off);
        read_effect(&mut reader)?;
        let length = bytes.len() - reader.left();
        Ok(Effect(bytes.split_to(length)))
    }

    /// Its encoding.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether the next effect belongs to the same command, transaction or script.
    pub fn has_more(&self) -> bool {
        self.0.first().is_some_and(|flags| flags & MORE != 0)
    }

    /// Whether it removes a key or fields because they have expired.
    pub fn is_expiry(&self) -> bool {
        self.0.first().is_some_and(|flags| flags & EXPIRED != 0)
    }

    /// The stored namespace, which includes the database.
    pub fn namespace(&self) -> u32 {
        number_at(&self.0, 1)
    }

    /// The name of the command, in lower case. A subcommand follows after a space.
    pub fn op(&self) -> &[u8] {
        self.words().next().unwrap_or_default()
    }

    /// The key.
    pub fn key(&self) -> &[u8] {
        self.words().nth(1).unwrap_or_default()
    }

    /// The words after the key.
    pub fn arguments(&self) -> impl Iterator<Item = &[u8]> {
        self.words().skip(2)
    }

    /// One of its words, without a copy.
    ///
    /// # Panics
    /// The bytes are not a part of this effect.
    pub fn share(&self, word: &[u8]) -> Bytes {
        self.0.slice_ref(word)
    }

    /// The command as a client sends it. A [`FLUSH`] is no command.
    pub fn command(&self) -> Vec<Bytes> {
        let words = self.op().split(|byte| *byte == b' ').chain(self.words().skip(1));
        words.map(|word| self.share(word)).collect()
    }

    /// The slots that it empties, if it is a [`FLUSH`].
    pub fn flushed(&self) -> Option<SlotRange> {
        let mut slots = self.arguments().map(|word| str::from_utf8(word).ok()?.parse().ok());
        (self.op() == FLUSH.as_bytes()).then(|| SlotRange::new(slots.next()??, slots.next()??))?
    }

    fn words(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = self.0.get(HEADER..).unwrap_or_default();
        std::iter::from_fn(move || {
            let length = number_at(rest.split_off(..4)?, 0);
            rest.split_off(..length as usize)
        })
    }
}

fn number_at(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..).and_then(<[u8]>::first_chunk).map_or(0, |it| u32::from_be_bytes(*it))
}

pub(crate) fn read_effect<T: Trace>(r: &mut Reader<'_, T>) -> Result<()> {
    const MISFIT: DecodeError =
        DecodeError::Invalid { what: "effect", why: "its length does not match its words" };
    r.tag(FLAGS, |flags| (flags <= MORE | EXPIRED).then_some(()))?;
    r.u32(NAMESPACE)?;
    let length = r.u32(LENGTH)? as usize;
    let end = r.left().checked_sub(length).ok_or(MISFIT)?;
    let mut required = [OP, KEY].into_iter();
    while let Some(field) = required.next().or((r.left() > end).then_some(ARGUMENT)) {
        let length = r.u32(LENGTH)?;
        r.bytes(field, length as usize)?;
    }
    if r.left() == end { Ok(()) } else { Err(MISFIT) }
}

/// Encodes the effects of one log entry.
#[derive(Debug, Default)]
pub struct EffectWriter {
    bytes: Vec<u8>,
    /// Where each effect starts.
    starts: Vec<usize>,
}

impl EffectWriter {
    /// Adds an effect without arguments to the current unit.
    pub fn begin(&mut self, namespace: u32, op: &str, key: &[u8]) -> &mut EffectWriter {
        self.starts.push(self.bytes.len());
        self.bytes.reserve(HEADER + 256);
        self.bytes.push(MORE);
        self.bytes.extend_from_slice(&namespace.to_be_bytes());
        self.bytes.extend_from_slice(&[0; 4]);
        self.word(op).word(key)
    }

    /// Adds an effect that was encoded elsewhere.
    pub fn push(&mut self, effect: &Effect) {
        self.starts.push(self.bytes.len());
        self.bytes.extend_from_slice(effect.bytes());
    }

    /// Adds an argument to the last effect.
    ///
    /// # Panics
    /// The effect reaches 4 GiB, which no command can write.
    pub fn word(&mut self, word: impl AsRef<[u8]>) -> &mut EffectWriter {
        let size = |bytes: usize| {
            let Ok(size) = u32::try_from(bytes) else { unreachable!("an effect of {bytes} bytes") };
            size.to_be_bytes()
        };
        self.bytes.extend_from_slice(&size(word.as_ref().len()));
        self.bytes.extend_from_slice(word.as_ref());
        if let Some(([_, _, _, _, _, length @ ..], words)) =
            self.last().split_first_chunk_mut::<HEADER>()
        {
            *length = size(words.len());
        }
        self
    }

    /// Adds a number or an ID as an argument.
    pub fn text(&mut self, value: impl ToString) -> &mut EffectWriter {
        self.word(value.to_string())
    }

    /// Says whether the last effect removes what has expired.
    pub fn set_expiry(&mut self, is_expiry: bool) {
        if let Some(flags) = self.last().first_mut().filter(|_| is_expiry) {
            *flags |= EXPIRED;
        }
    }

    /// Makes the last effect the end of its unit.
    pub fn end_unit(&mut self) {
        if let Some(flags) = self.last().first_mut() {
            *flags &= !MORE;
        }
    }

    /// Makes one unit of all effects after the first `count`.
    pub fn join_after(&mut self, count: usize) {
        for start in self.starts.iter().skip(count) {
            if let Some(flags) = self.bytes.get_mut(*start) {
                *flags |= MORE;
            }
        }
        self.end_unit();
    }

    /// The number of effects.
    pub fn count(&self) -> usize {
        self.starts.len()
    }

    /// All effects.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Keeps only the first `count` effects.
    pub fn truncate(&mut self, count: usize) {
        self.bytes.truncate(self.starts.get(count).copied().unwrap_or(usize::MAX));
        self.starts.truncate(count);
    }

    /// Divides the effects into runs of at most `max_bytes`, each with its number of effects. A
    /// longer effect is a run by itself.
    pub(super) fn runs(&self, max_bytes: usize) -> impl Iterator<Item = (u32, &[u8])> {
        let ends = self.starts.iter().copied().chain([self.bytes.len()]).skip(1);
        let mut ends = ends.peekable();
        let mut start = 0;
        std::iter::from_fn(move || {
            let mut end = ends.next()?;
            let mut count = 1;
            while let Some(next) = ends.next_if(|next| next - start <= max_bytes) {
                end = next;
                count += 1;
            }
            Some((count, self.bytes.get(std::mem::replace(&mut start, end)..end)?))
        })
    }

    fn last(&mut self) -> &mut [u8] {
        self.starts.last().and_then(|start| self.bytes.get_mut(*start..)).unwrap_or_default()
    }
}
