//! Comparing a large value in pages, so that neither side has to serialise all of it at once.

use neokv_encoding::metadata::KeyType;
use neokv_encoding::opaque::Opaque;
use neokv_inspect::show;
use neokv_resp::client::Value;

use super::sides::{Difference, Request, Rules, Side, Sides, bytes, horizon_ms, unsigned};
use crate::error::MigrateError;
use crate::live::scan_page;
use crate::redis::{is_too_large, items};

const PAGE_BYTES: u64 = 1 << 20;
const MAX_PAGE_ELEMENTS: u64 = 2048;
/// By how much pages shrink after one has not fitted into a reply.
const SHRINK_FACTOR: u64 = 16;

/// What HPEXPIRETIME says of a field that does not expire.
const NO_EXPIRY: i64 = -1;
/// What PEXPIRETIME says of a missing key.
const MISSING: i64 = -2;

/// One key on both sides.
pub(super) struct Pages<'p, S> {
    pub sides: &'p mut S,
    pub rules: &'p Rules,
    pub database: u64,
    pub key: &'p [u8],
    /// The estimate of MEMORY USAGE.
    pub bytes: u64,
    pub attempt: Attempt,
}

/// What one pass over the pages has met.
#[derive(Default)]
pub(super) struct Attempt {
    /// The elements per page.
    step: u64,
    /// A read was refused for its size, so the result of the pass means nothing.
    has_overflowed: bool,
}

impl<S: Sides> Pages<'_, S> {
    /// How the key differs, if it does.
    pub(super) fn compare(&mut self) -> Result<Option<Difference>, S::Error> {
        loop {
            let difference = self.compare_once()?;
            let attempt = std::mem::take(&mut self.attempt);
            if !attempt.has_overflowed {
                return Ok(difference);
            }
            if attempt.step <= 1 {
                let what = format!("compare the key {}", show::quoted(self.key));
                let why = "it is larger than a reply; raise --client-output-buffer-limit";
                return Err(MigrateError::local(what, why).into());
            }
            // The estimate only samples, and the elements of one page may be far above the mean.
            self.bytes = self.bytes.max(PAGE_BYTES).saturating_mul(SHRINK_FACTOR);
        }
    }

    fn compare_once(&mut self) -> Result<Option<Difference>, S::Error> {
        let kinds = self.both("TYPE", &[])?;
        let expiries = self.both("PEXPIRETIME", &[])?;
        let [their_expiry, our_expiry] = expiries.each_ref().map(unsigned);
        let our_expiry = our_expiry.map(self.rules.target_deadline);
        // The key may have expired between the two reads.
        let kind_of = |kind: &Value, expiry: &Value| match expiry {
            Value::Integer(MISSING) => "none".to_owned(),
            _ => kind.as_text().unwrap_or_default().to_owned(),
        };
        let (theirs, ours) = (kind_of(&kinds[0], &expiries[0]), kind_of(&kinds[1], &expiries[1]));
        let is_supported = ["string", "list", "hash", "set", "zset", "stream"].contains(&&*theirs);
        let opaque = KeyType::from_name(theirs.as_bytes()).and_then(Opaque::of);
        let is_equal = match (theirs.as_str(), ours.as_str()) {
            ("none", "none") => return Ok(None),
            (_, "none") if is_expiring(their_expiry) => return Ok(None),
            ("none", _) if is_expiring(our_expiry) => return Ok(None),
            // A hash ends with its last field, which may have expired on one side only.
            ("hash", "none") | ("none", "hash") if self.hash()? => return Ok(None),
            (_, "none") if self.rules.skips_unsupported && !is_supported => return Ok(None),
            (_, "none") => return Ok(Some(Difference::OnlyInSource)),
            ("none", _) => return Ok(Some(Difference::OnlyInTarget)),
            ("string", "string") => self.ranges("STRLEN", "GETRANGE", PAGE_BYTES),
            ("list", "list") => self.ranges("LLEN", "LRANGE", MAX_PAGE_ELEMENTS),
            ("hash", "hash") => self.hash(),
            ("set", "set") => self.set(),
            ("zset", "zset") => self.sorted_set(),
            ("stream", "stream") => self.stream(),
            _ if let Some(opaque) = opaque.filter(|_| theirs == ours) => self.opaque(opaque),
            // A document has no pages.
            _ if theirs == ours => {
                self.attempt.has_overflowed = true;
                Ok(false)
            }
            _ => return Ok(Some(Difference::Type)),
        };
        // A key that expires meanwhile has empty pages, and makes XINFO and XPENDING fail.
        let may_be_gone = is_expiring(their_expiry) && is_expiring(our_expiry);
        if !matches!(is_equal, Ok(true)) && may_be_gone && self.is_gone(&theirs)? {
            return Ok(None);
        } else if !is_equal? {
            return Ok(Some(Difference::Value));
        }
        Ok((their_expiry != our_expiry).then_some(Difference::Expiry))
    }

    /// Whether a key that had the type `kind` on both sides is now missing on at least one.
    fn is_gone(&mut self, kind: &str) -> Result<bool, S::Error> {
        let replies = self.both("TYPE", &[])?;
        let kinds = replies.each_ref().map(|reply| reply.as_text().unwrap_or_default());
        // Anything else may be the late reply to a read that has failed.
        Ok([["none", "none"], ["none", kind], [kind, "none"]].contains(&kinds))
    }

    fn both(&mut self, name: &str, rest: &[&[u8]]) -> Result<[Value; 2], S::Error> {
        let replies = self.sides.both(self.database, &[Request::new(name, self.key, rest)])?;
        Ok(replies.map(|replies| self.only(replies)))
    }

    /// The reply to a single read.
    fn only(&mut self, replies: Vec<Value>) -> Value {
        let reply = replies.into_iter().next().unwrap_or(Value::Nil);
        self.attempt.has_overflowed |= matches!(&reply, Value::Error(why) if is_too_large(why));
        reply
    }

    fn target(&mut self, name: &str, rest: &[&[u8]]) -> Result<Value, S::Error> {
        let request = [Request::new(name, self.key, rest)];
        let replies = self.sides.read(Side::Target, self.database, &request)?;
        Ok(self.only(replies))
    }

    /// The length and the elements per page, if both sides have the same length.
    fn length(&mut self, name: &str, most: u64) -> Result<Option<(u64, u64)>, S::Error> {
        let [theirs, ours] = self.both(name, &[])?;
        let length = unsigned(&theirs).filter(|_| theirs == ours);
        Ok(length.map(|length| (length, self.step(length, most))))
    }

    fn step(&mut self, length: u64, most: u64) -> u64 {
        self.attempt.step = (length / (self.bytes / PAGE_BYTES).max(1)).clamp(1, most);
        self.attempt.step
    }

    /// An opaque value has no pages. Of one that is too large for a reply, the counts are compared.
    fn opaque(&mut self, opaque: &Opaque) -> Result<bool, S::Error> {
        let mut replies = self.both("DUMP", &[])?;
        if replies.iter().any(Value::is_error) {
            self.attempt.has_overflowed = false;
            replies = self.both(opaque.info_command, &[])?;
        }
        let [theirs, ours] = replies;
        Ok(!theirs.is_error() && theirs == ours)
    }

    /// A string or a list, by ranges of indexes.
    fn ranges(&mut self, length: &str, range: &str, most: u64) -> Result<bool, S::Error> {
        let Some((length, step)) = self.length(length, most)? else { return Ok(false) };
        for page in 0..length.div_ceil(step) {
            let [first, last] = [page * step, page * step + step - 1].map(|it| it.to_string());
            let [theirs, ours] = self.both(range, &[first.as_bytes(), last.as_bytes()])?;
            if theirs != ours {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the lengths are equal, and `is_in_target` holds for each page of the source.
    fn scan(
        &mut self,
        [length, scan]: [&str; 2],
        is_in_target: impl FnMut(&mut Self, &[&[u8]]) -> Result<bool, S::Error>,
    ) -> Result<bool, S::Error> {
        let Some((_, step)) = self.length(length, MAX_PAGE_ELEMENTS)? else { return Ok(false) };
        self.each_page((Side::Source, scan, step), is_in_target)
    }

    /// Whether `is_equal` holds for each page of a scan of one side.
    fn each_page(
        &mut self,
        (side, scan, step): (Side, &str, u64),
        mut is_equal: impl FnMut(&mut Self, &[&[u8]]) -> Result<bool, S::Error>,
    ) -> Result<bool, S::Error> {
        let (mut cursor, count) = ("0".to_owned(), step.to_string());
        loop {
            let rest = [cursor.as_bytes(), b"COUNT", count.as_bytes()];
            let request = [Request::new(scan, self.key, &rest)];
            let page = self.sides.read(side, self.database, &request);
            let Some((next, words)) = scan_page(&self.only(page?)) else { return Ok(false) };
            let words: Vec<&[u8]> = words.iter().map(AsRef::as_ref).collect();
            if !words.is_empty() && !is_equal(self, &words)? {
                return Ok(false);
            }
            if next == "0" {
                return Ok(true);
            }
            cursor = next;
        }
    }

    fn hash(&mut self) -> Result<bool, S::Error> {
        let has_field_expiry = self.sides.has_field_expiry()?;
        let lengths = self.both("HLEN", &[])?.map(|length| unsigned(&length).unwrap_or(0));
        let step = self.step(lengths[0].max(lengths[1]), MAX_PAGE_ELEMENTS);
        let mut persistent = 0;
        let is_in_target = self.each_page((Side::Source, "HSCAN", step), |pages, pairs| {
            let fields: Vec<&[u8]> = pairs.iter().copied().step_by(2).collect();
            let (ours, theirs) = (pages.target("HMGET", &fields)?, pairs.iter().skip(1).step_by(2));
            let Some(times) = pages.field_times(&fields, has_field_expiry)? else {
                return Ok(false);
            };
            persistent += times.iter().filter(|time| **time == Some(NO_EXPIRY)).count() as u64;
            let values = items(&ours).iter().map(bytes).zip(theirs).zip(times);
            let equal = values.filter(|((ours, theirs), time)| match time {
                None => true,
                Some(ms) if ours.is_none() => is_expiring(u64::try_from(*ms).ok()),
                Some(_) => *ours == Some(theirs),
            });
            Ok(equal.count() == fields.len())
        })?;
        if !is_in_target || !has_field_expiry || lengths == [persistent; 2] {
            return Ok(is_in_target && lengths[0] == lengths[1]);
        }
        // Lengths prove nothing here: Redis counts expired fields until it has removed them.
        self.each_page((Side::Target, "HSCAN", step), |pages, pairs| {
            let fields: Vec<&[u8]> = pairs.iter().copied().step_by(2).collect();
            Ok(pages.field_times(&fields, true)?.is_some())
        })
    }

    /// When each field expires, if both sides agree. One that has expired on a side is `None`.
    fn field_times(
        &mut self,
        fields: &[&[u8]],
        has_field_expiry: bool,
    ) -> Result<Option<Vec<Option<i64>>>, S::Error> {
        if !has_field_expiry {
            return Ok(Some(vec![Some(NO_EXPIRY); fields.len()]));
        }
        let count = fields.len().to_string();
        let replies =
            self.both("HPEXPIRETIME", &[&[b"FIELDS", count.as_bytes()], fields].concat())?;
        let times = |side: Side, reply: &Value| {
            let time = |reply: &Value| match unsigned(reply).map(|ms| self.rules.deadline(side, ms))
            {
                Some(ms) => Some(ms.cast_signed()),
                None => (*reply == Value::Integer(NO_EXPIRY)).then_some(NO_EXPIRY),
            };
            items(reply).iter().map(time).collect::<Vec<_>>()
        };
        let (theirs, ours) = (times(Side::Source, &replies[0]), times(Side::Target, &replies[1]));
        if theirs.len() != ours.len() {
            return Ok(None);
        }
        let agreed = theirs.into_iter().zip(ours).map(|times| match times {
            (Some(ms), None) | (None, Some(ms)) => {
                is_expiring(u64::try_from(ms).ok()).then_some(None)
            }
            (theirs, ours) => (theirs == ours).then_some(theirs),
        });
        Ok(agreed.collect())
    }

    fn set(&mut self) -> Result<bool, S::Error> {
        self.scan(["SCARD", "SSCAN"], |pages, members| {
            let found = pages.target("SMISMEMBER", members)?;
            Ok(items(&found).iter().map(unsigned).eq(members.iter().map(|_| Some(1))))
        })
    }

    fn sorted_set(&mut self) -> Result<bool, S::Error> {
        // Releases print scores with different numbers of digits.
        let score = |text: Option<&[u8]>| str::from_utf8(text?).ok()?.parse::<f64>().ok();
        self.scan(["ZCARD", "ZSCAN"], |pages, pairs| {
            let members: Vec<&[u8]> = pairs.iter().copied().step_by(2).collect();
            let theirs = pairs.iter().skip(1).step_by(2).map(|text| score(Some(text)));
            Ok(items(&pages.target("ZMSCORE", &members)?).iter().map(bytes).map(score).eq(theirs))
        })
    }

    fn stream(&mut self) -> Result<bool, S::Error> {
        let Some((_, step)) = self.length("XLEN", MAX_PAGE_ELEMENTS)? else { return Ok(false) };
        let (mut start, count) = (b"-".to_vec(), step.to_string());
        loop {
            let [theirs, ours] =
                self.both("XRANGE", &[&start, b"+", b"COUNT", count.as_bytes()])?;
            if theirs != ours {
                return Ok(false);
            }
            let last = items(&theirs).last().and_then(|entry| bytes(items(entry).first()?));
            let Some(last) = last else { break };
            start = [b"(", last].concat();
        }
        let counters = self
            .info("STREAM")?
            .map(|it| ["last-generated-id", "entries-added"].map(|name| field(&it, name).cloned()));
        let [theirs, ours] = self.info("GROUPS")?.map(|groups| {
            let group = |it| ["name", "last-delivered-id"].map(|name| field(it, name).cloned());
            items(&groups).iter().map(group).collect::<Vec<_>>()
        });
        if counters[0] != counters[1] || theirs != ours {
            return Ok(false);
        }
        for name in theirs.iter().filter_map(|[name, _]| bytes(name.as_ref()?)) {
            if !self.pending(name)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn info(&mut self, subject: &str) -> Result<[Value; 2], S::Error> {
        let words = vec![b"XINFO", subject.as_bytes(), self.key];
        let replies = self.sides.both(self.database, &[Request { key: self.key, words }])?;
        Ok(replies.map(|replies| self.only(replies)))
    }

    /// Whether a group has the same pending entries, with the same consumers.
    fn pending(&mut self, group: &[u8]) -> Result<bool, S::Error> {
        let (mut start, count) = (b"-".to_vec(), MAX_PAGE_ELEMENTS.to_string());
        loop {
            let pages = self.both("XPENDING", &[group, &start, b"+", count.as_bytes()])?;
            // The idle time and the number of deliveries follow the ID and the consumer.
            let [theirs, ours] = pages.each_ref().map(|page| {
                items(page).iter().filter_map(|it| items(it).first_chunk::<2>()).collect::<Vec<_>>()
            });
            match theirs.last().and_then(|[id, _]| bytes(id)) {
                Some(last) if theirs == ours => start = [b"(", last].concat(),
                _ => return Ok(theirs == ours),
            }
        }
    }
}

/// Whether a key or a field with this deadline may be missing on one side.
fn is_expiring(expire_ms: Option<u64>) -> bool {
    expire_ms.is_some_and(|ms| ms <= horizon_ms())
}

/// The value after a name in a reply of XINFO.
fn field<'r>(reply: &'r Value, name: &str) -> Option<&'r Value> {
    let mut pairs = items(reply).as_chunks::<2>().0.iter();
    pairs.find(|[it, _]| it.as_text() == Some(name)).map(|[_, value]| value)
}
