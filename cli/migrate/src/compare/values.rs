//! Comparing given keys on both sides. Small values are read with DUMP, and large ones in pages.

use neokv_inspect::show;
use neokv_resp::client::Value;

use super::digest::{self, Content};
use super::json::{self, Likeness};
use super::pages::{Attempt, Pages};
use super::sides::{Difference, Request, Rules, Side, Sides, bytes, horizon_ms, unsigned};
use crate::error::MigrateError;
use crate::loader::Failure;

/// Maximum size of the values that are read at once, as MEMORY USAGE on the source estimates it.
const DUMP_BYTES: u64 = 4 << 20;

/// One database on both sides.
pub(super) struct Values<'v, S> {
    pub sides: &'v mut S,
    pub rules: &'v Rules,
    pub database: u64,
    pub has_noted_rounding: &'v mut bool,
}

type Differences<'k> = Vec<(&'k [u8], Difference)>;

impl<S: Sides> Values<'_, S> {
    /// The keys that differ, among some hundred.
    pub(super) fn compare<'k>(&mut self, keys: &[&'k [u8]]) -> Result<Differences<'k>, S::Error> {
        let usage = |&key: &&'k [u8]| Request { key, words: vec![b"MEMORY", b"USAGE", key] };
        let usages: Vec<_> = keys.iter().map(usage).collect();
        let sizes = self.sides.read(Side::Source, self.database, &usages)?;
        let (mut differences, mut small, mut bytes) = (Vec::new(), Vec::new(), 0);
        for (&key, size) in keys.iter().zip(&sizes) {
            let size = unsigned(size).unwrap_or(0);
            // A document has no pages, and its size is limited.
            if size > DUMP_BYTES && !self.is_document(Side::Source, key)? {
                differences.extend(self.compare_in_pages(key, size)?.map(|it| (key, it)));
                continue;
            }
            if size.saturating_add(bytes) > DUMP_BYTES {
                differences.extend(self.compare_whole(&std::mem::take(&mut small))?);
                bytes = 0;
            }
            small.push(key);
            bytes += size;
        }
        differences.extend(self.compare_whole(&small)?);
        Ok(differences)
    }

    fn compare_in_pages(&mut self, key: &[u8], bytes: u64) -> Result<Option<Difference>, S::Error> {
        let sides = &mut *self.sides;
        let attempt = Attempt::default();
        Pages { sides, rules: self.rules, database: self.database, key, bytes, attempt }.compare()
    }

    fn compare_whole<'k>(&mut self, keys: &[&'k [u8]]) -> Result<Differences<'k>, S::Error> {
        let reads = |&key: &&'k [u8]| ["PEXPIRETIME", "DUMP"].map(|it| Request::new(it, key, &[]));
        let reads: Vec<_> = keys.iter().flat_map(reads).collect();
        let [source, target] = self.sides.both(self.database, &reads)?;
        let (horizon_ms, mut differences) = (horizon_ms(), Vec::new());
        let deadlines = source.iter().step_by(2).map(unsigned).zip(keys);
        if let Some((_, key)) = deadlines.filter(|it| it.0.is_some_and(|ms| ms <= horizon_ms)).max()
        {
            self.expect_expiry(key, horizon_ms)?;
        }
        for (&key, (source, target)) in keys.iter().zip(source.chunks(2).zip(target.chunks(2))) {
            // MEMORY USAGE only samples, so a value may turn out to be too large for one reply.
            if source.iter().chain(target).any(Value::is_error) {
                let difference = self.compare_in_pages(key, 64 * DUMP_BYTES)?;
                differences.extend(difference.map(|it| (key, it)));
                continue;
            }
            // Short strings have the same payload on both sides, if the RDB version is the same.
            if source == target {
                continue;
            }
            // Expiry explains a missing key, but no difference in one that both sides still have.
            let is_on_both = matches!((source, target), ([_, Value::Bulk(_)], [_, Value::Bulk(_)]));
            let source = self.found((Side::Source, key), source, horizon_ms, is_on_both)?;
            let target = self.found((Side::Target, key), target, horizon_ms, is_on_both)?;
            let difference = match (source, target) {
                (None, None) => None,
                (Some(_), None) => Some(Difference::OnlyInSource),
                (None, Some(_)) => Some(Difference::OnlyInTarget),
                (Some((source, source_ms)), Some((target, target_ms))) => self
                    .difference(key, source, target)
                    .or((source_ms != target_ms).then_some(Difference::Expiry)),
            };
            differences.extend(difference.map(|it| (key, it)));
        }
        Ok(differences)
    }

    /// Checks with the source that a key is about to expire, as it is by this machine's clock. A
    /// clock that is ahead would leave live keys uncompared.
    fn expect_expiry(&mut self, key: &[u8], horizon_ms: u64) -> Result<(), S::Error> {
        const MAX_LEFT_MS: u64 = 10_000;
        // The deadline is read again, because a client may have extended it.
        let reads = ["PTTL", "PEXPIRETIME"].map(|name| Request::new(name, key, &[]));
        if let [left, deadline] = &self.sides.read(Side::Source, self.database, &reads)?[..]
            && unsigned(left).is_some_and(|ms| ms > MAX_LEFT_MS)
            && unsigned(deadline).is_some_and(|ms| ms <= horizon_ms)
        {
            let why = "this machine's clock is ahead of the source's; correct it";
            return Err(MigrateError::local("compare the keys that have deadlines", why).into());
        }
        Ok(())
    }

    fn difference(&mut self, key: &[u8], source: Content, target: Content) -> Option<Difference> {
        let is_equal = match (source, target) {
            (Content::Digest(kind, a), Content::Digest(other, b)) if kind == other => a == b,
            (Content::Hash(source), Content::Hash(target)) => source.matches(&target),
            (Content::Json(source), Content::Json(target)) => {
                let likeness = match json::compare(&source, &target) {
                    Likeness::Rounded if !self.rules.allows_rounding => Likeness::Different,
                    likeness => likeness,
                };
                if likeness == Likeness::Rounded
                    && !std::mem::replace(self.has_noted_rounding, true)
                {
                    self.sides.note(&format!(
                        "a number in the document {} differs in its last digits, as it does when \
                         RedisJSON has parsed it; all such documents count as equal",
                        show::quoted(key)
                    ));
                }
                likeness != Likeness::Different
            }
            _ => return Some(Difference::Type),
        };
        (!is_equal).then_some(Difference::Value)
    }

    /// The value and the deadline in the replies to PEXPIRETIME and DUMP.
    fn found(
        &mut self,
        (side, key): (Side, &[u8]),
        replies: &[Value],
        horizon_ms: u64,
        is_on_both: bool,
    ) -> Result<Option<(Content, Option<u64>)>, S::Error> {
        let [expiry, Value::Bulk(payload)] = replies else { return Ok(None) };
        let rules = self.rules;
        let deadline = |ms| rules.deadline(side, ms);
        let expire_ms = unsigned(expiry).map(deadline);
        if !is_on_both && expire_ms.is_some_and(|expire_ms| expire_ms <= horizon_ms) {
            return Ok(None);
        }
        let content =
            match digest::of_payload(payload, rules.max_element_size, horizon_ms, deadline) {
                Ok(Some(Content::Hash(fields))) if !is_on_both && fields.are_all_expiring() => None,
                Ok(content) => content,
                Err(neokv_rdb::Error::Unsupported(_)) if rules.skips_unsupported => None,
                // Redis 8.8 dumps a document in a binary form.
                Err(neokv_rdb::Error::Unsupported(_)) if self.is_document(side, key)? => {
                    bytes(&self.ask(side, "JSON.GET", key)?)
                        .map(|text| Content::Json(text.to_vec()))
                }
                Err(error) => {
                    let place = if side == Side::Source { "the source" } else { "the target" };
                    let at = format!("key {}", show::quoted(key));
                    return Err(Failure::Input(error).locate(place, &at).into());
                }
            };
        Ok(content.map(|content| (content, expire_ms)))
    }

    fn is_document(&mut self, side: Side, key: &[u8]) -> Result<bool, S::Error> {
        Ok(self.ask(side, "TYPE", key)?.as_text() == Some("ReJSON-RL"))
    }

    fn ask(&mut self, side: Side, name: &str, key: &[u8]) -> Result<Value, S::Error> {
        let mut replies = self.sides.read(side, self.database, &[Request::new(name, key, &[])])?;
        Ok(replies.pop().unwrap_or(Value::Nil))
    }
}
