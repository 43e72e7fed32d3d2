//! The keys that a call names.
//!
//! A [`KeySpec`] has no room for a function, so an `unknown` one finds its row's `find_keys` in
//! the table. That is why this code is not in `declare`, on which the table depends.

use bytes::Bytes;

use super::declare::keys::{FindKeys, KeySpec};
use super::{Args, table};

impl KeySpec {
    /// The indexes of the keys among `args`. Malformed key counts yield no keys: the handler then
    /// refuses the command.
    pub fn indexes(self, args: &Args) -> impl Iterator<Item = usize> + use<> {
        let (start, end, step) = bounds(self, args).unwrap_or((0, 0, 1));
        (start..end).step_by(step)
    }
}

/// Start, end (exclusive) and step of the key indexes.
#[inline]
fn bounds(spec: KeySpec, args: &Args) -> Option<(usize, usize, usize)> {
    if !matches!(spec.find, FindKeys::Unknown) {
        return spec.bounds(args);
    }
    let (keys, step) = table::find(args).ok()?.1.find_keys?(args)?;
    (keys.end <= args.len()).then_some((keys.start, keys.end, step.max(1)))
}

/// The keys among `args`, by all specifications of a command.
pub fn keys<'a>(specs: &'static [KeySpec], args: &'a Args) -> impl Iterator<Item = &'a Bytes> {
    specs.iter().flat_map(|spec| spec.indexes(args)).filter_map(|at| args.get(at))
}

/// The arguments of a blocking command, with only those of the keys that it waits for that `keep`
/// accepts. `None` if it accepts none. Malformed arguments stay as they are, for the handler.
pub fn retain_awaited(
    specs: &[KeySpec],
    args: &Args,
    keep: impl Fn(&Bytes) -> bool,
) -> Option<Vec<Bytes>> {
    let spec = specs.first()?;
    let Some((start, end, _)) = bounds(*spec, args).filter(|(start, end, _)| start < end) else {
        return Some(args.to_vec());
    };
    let kept: Vec<bool> = args.get(start..end)?.iter().map(keep).collect();
    let count = kept.iter().filter(|is_kept| **is_kept).count();
    // The ids of streams follow their keys, in the same order.
    let lists = if spec.find == FindKeys::Streams { 2 } else { 1 };
    let mut marks = kept.iter().cycle().take(lists * kept.len());
    let mut words = args.get(..start)?.to_vec();
    if spec.find == FindKeys::Counted {
        *words.last_mut()? = count.to_string().into();
    }
    words.extend(args.get(start..)?.iter().filter(|_| marks.next() != Some(&false)).cloned());
    (count > 0).then_some(words)
}
