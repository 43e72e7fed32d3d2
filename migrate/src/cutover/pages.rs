//! Comparing a large value in pages, so that neither side has to serialise all of it at once.

use neokv_resp::client::Value;

use super::compare::{Difference, Sides, bytes, horizon_ms, items, unsigned};
use super::source::Request;
use crate::error::MigrateError;
use crate::live::scan_page;

const PAGE_BYTES: u64 = 1 << 20;
const MAX_PAGE_ELEMENTS: u64 = 2048;

/// What HPEXPIRETIME says of a field that does not expire.
const NO_EXPIRY: i64 = -1;

/// One key on both sides.
struct Pages<'p, 'a> {
    sides: &'p mut Sides<'a>,
    database: u64,
    key: &'p [u8],
    /// The estimate of MEMORY USAGE.
    bytes: u64,
}

#[derive(Clone, Copy)]
enum Side {
    Source,
    Target,
}

impl Sides<'_> {
    pub(super) fn compare_large(
        &mut self,
        database: u64,
        key: &[u8],
        bytes: u64,
    ) -> Result<Option<Difference>, MigrateError> {
        let skips_unsupported = self.options.skip_unsupported;
        let mut pages = Pages { sides: self, database, key, bytes };
        let (kinds, expiries) = (pages.both("TYPE", &[])?, pages.both("PEXPIRETIME", &[])?);
        let horizon = horizon_ms();
        let kind_of = |kind: &'_ Value, expiry: &Value| match unsigned(expiry) {
            Some(expire_ms) if expire_ms <= horizon => "none".to_owned(),
            _ => kind.as_text().unwrap_or_default().to_owned(),
        };
        let ([theirs, ours], [their_expiry, our_expiry]) = (&kinds, &expiries);
        let (theirs, ours) = (kind_of(theirs, their_expiry), kind_of(ours, our_expiry));
        let is_supported = ["string", "list", "hash", "set", "zset", "stream"].contains(&&*theirs);
        let is_equal = match (theirs.as_str(), ours.as_str()) {
            ("none", "none") => return Ok(None),
            // A hash ends with its last field, which may have expired on one side only.
            ("hash", "none") | ("none", "hash") if kinds[0] != kinds[1] && pages.hash()? => {
                return Ok(None);
            }
            // A document has no pages, and its size is limited.
            ("ReJSON-RL", _) => {
                return Ok(pages.sides.compare_small(database, &[key])?.pop().map(|(_, it)| it));
            }
            (_, "none") if skips_unsupported && !is_supported => return Ok(None),
            (_, "none") => return Ok(Some(Difference::OnlyInSource)),
            ("none", _) => return Ok(Some(Difference::OnlyInTarget)),
            ("string", "string") => pages.ranges("STRLEN", "GETRANGE", PAGE_BYTES)?,
            ("list", "list") => pages.ranges("LLEN", "LRANGE", MAX_PAGE_ELEMENTS)?,
            ("hash", "hash") => pages.hash()?,
            ("set", "set") => pages.set()?,
            ("zset", "zset") => pages.sorted_set()?,
            ("stream", "stream") => pages.stream()?,
            _ => return Ok(Some(Difference::Type)),
        };
        let has_expired = |expiry| unsigned(expiry).is_some_and(|ms| ms <= horizon_ms());
        if expiries.iter().all(has_expired) {
            return Ok(None);
        } else if !is_equal {
            return Ok(Some(Difference::Value));
        }
        Ok((their_expiry != our_expiry).then_some(Difference::Expiry))
    }
}

impl Pages<'_, '_> {
    fn both(&mut self, name: &str, rest: &[&[u8]]) -> Result<[Value; 2], MigrateError> {
        let replies = self.sides.both(self.database, &[Request::new(name, self.key, rest)])?;
        Ok(replies.map(only))
    }

    fn target(&mut self, name: &str, rest: &[&[u8]]) -> Result<Value, MigrateError> {
        self.sides.read_target(self.database, &[Request::new(name, self.key, rest)]).map(only)
    }

    /// The length and the elements per page, if both sides have the same length.
    fn length(&mut self, name: &str, most: u64) -> Result<Option<(u64, u64)>, MigrateError> {
        let [theirs, ours] = self.both(name, &[])?;
        let length = unsigned(&theirs).filter(|_| theirs == ours);
        Ok(length.map(|length| (length, self.step(length, most))))
    }

    fn step(&self, length: u64, most: u64) -> u64 {
        (length / (self.bytes / PAGE_BYTES).max(1)).clamp(1, most)
    }

    /// A string or a list, by ranges of indexes.
    fn ranges(&mut self, length: &str, range: &str, most: u64) -> Result<bool, MigrateError> {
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
        is_in_target: impl FnMut(&mut Self, &[&[u8]]) -> Result<bool, MigrateError>,
    ) -> Result<bool, MigrateError> {
        let Some((_, step)) = self.length(length, MAX_PAGE_ELEMENTS)? else { return Ok(false) };
        self.each_page((Side::Source, scan, step), is_in_target)
    }

    /// Whether `is_equal` holds for each page of a scan of one side.
    fn each_page(
        &mut self,
        (side, scan, step): (Side, &str, u64),
        mut is_equal: impl FnMut(&mut Self, &[&[u8]]) -> Result<bool, MigrateError>,
    ) -> Result<bool, MigrateError> {
        let (mut cursor, count) = ("0".to_owned(), step.to_string());
        loop {
            let rest = [cursor.as_bytes(), b"COUNT", count.as_bytes()];
            let request = [Request::new(scan, self.key, &rest)];
            let page = match side {
                Side::Source => self.sides.source.read(self.database, &request),
                Side::Target => self.sides.read_target(self.database, &request),
            };
            let Some((next, words)) = scan_page(&only(page?)) else { return Ok(false) };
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

    fn hash(&mut self) -> Result<bool, MigrateError> {
        let probe = ["COMMAND", "INFO", "HPEXPIRETIME"];
        let known = self.sides.source.masters.first_mut().map(|master| master.call(&probe));
        let has_field_expiry = known.transpose()?.as_ref().is_some_and(|reply| {
            items(reply).first().is_some_and(|command| !items(command).is_empty())
        });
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
            let equal =
                values.filter(|((ours, theirs), time)| time.is_none() || *ours == Some(theirs));
            Ok(equal.count() == fields.len())
        })?;
        if !is_in_target || !has_field_expiry || lengths == [persistent; 2] {
            return Ok(is_in_target && lengths[0] == lengths[1]);
        }
        // Lengths prove nothing here: a source counts expired fields until it has removed them.
        self.each_page((Side::Target, "HSCAN", step), |pages, pairs| {
            let fields: Vec<&[u8]> = pairs.iter().copied().step_by(2).collect();
            Ok(pages.field_times(&fields, true)?.is_some())
        })
    }

    /// When each field expires, if both sides agree. One that is gone, or nearly so, is `None`.
    fn field_times(
        &mut self,
        fields: &[&[u8]],
        has_field_expiry: bool,
    ) -> Result<Option<Vec<Option<i64>>>, MigrateError> {
        if !has_field_expiry {
            return Ok(Some(vec![Some(NO_EXPIRY); fields.len()]));
        }
        let count = fields.len().to_string();
        let replies =
            self.both("HPEXPIRETIME", &[&[b"FIELDS", count.as_bytes()], fields].concat())?;
        let horizon = horizon_ms().cast_signed();
        let time = |reply: &Value| match *reply {
            Value::Integer(time) if time == NO_EXPIRY || time > horizon => Some(time),
            _ => None,
        };
        let [theirs, ours] = replies.map(|it| items(&it).iter().map(time).collect::<Vec<_>>());
        Ok((theirs == ours).then_some(theirs))
    }

    fn set(&mut self) -> Result<bool, MigrateError> {
        self.scan(["SCARD", "SSCAN"], |pages, members| {
            let found = pages.target("SMISMEMBER", members)?;
            Ok(items(&found).iter().map(unsigned).eq(members.iter().map(|_| Some(1))))
        })
    }

    fn sorted_set(&mut self) -> Result<bool, MigrateError> {
        // Releases print scores with different numbers of digits.
        let score = |text: Option<&[u8]>| str::from_utf8(text?).ok()?.parse::<f64>().ok();
        self.scan(["ZCARD", "ZSCAN"], |pages, pairs| {
            let members: Vec<&[u8]> = pairs.iter().copied().step_by(2).collect();
            let theirs = pairs.iter().skip(1).step_by(2).map(|text| score(Some(text)));
            Ok(items(&pages.target("ZMSCORE", &members)?).iter().map(bytes).map(score).eq(theirs))
        })
    }

    fn stream(&mut self) -> Result<bool, MigrateError> {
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
        let request = Request { key: self.key, words: vec![b"XINFO", b"GROUPS", self.key] };
        let groups = self.sides.both(self.database, &[request])?.map(|reply| {
            let is_replicated = |pair: &&[Value]| {
                let name = pair.first().and_then(Value::as_text);
                matches!(name, Some("name" | "pending" | "last-delivered-id"))
            };
            let reply = only(reply);
            let pairs = items(&reply).iter().flat_map(|group| items(group).chunks(2));
            pairs.filter(is_replicated).flatten().cloned().collect::<Vec<Value>>()
        });
        let [theirs, ours] = groups;
        Ok(theirs == ours)
    }
}

fn only(replies: Vec<Value>) -> Value {
    replies.into_iter().next().unwrap_or(Value::Nil)
}
