//! What clients ask, and how a key of Redis is asked it.
//!
//! Every key has one use: a register, a text that grows, a counter, a list, a set, a hash, a string
//! with a deadline, a pair of keys that multi-key commands treat as one register.
//! Values are unique, so that a read tells which write it has seen. About half of
//! the operations are reads, because only reads find out.

use fastrand::Rng;
use neokv_check::history::{Answer, Command};
use neokv_resp::client::Value;

/// What a key is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    /// SET, SET NX, GETSET, DEL, GET.
    Register,
    /// APPEND, GET.
    Text,
    /// INCRBY, GET.
    Counter,
    /// RPUSH, LRANGE.
    List,
    /// SADD, SMEMBERS.
    Set,
    /// HSET, HDEL, HGET, HGETALL.
    Hash,
    /// SET PXAT, PERSIST, GET.
    Deadline,
    /// MSET, MSETNX, DEL and MGET of two keys in one slot, which always hold the same.
    Pair,
}

/// All of them.
pub(super) const USES: [Use; 8] = [
    Use::Register,
    Use::Text,
    Use::Counter,
    Use::List,
    Use::Set,
    Use::Hash,
    Use::Deadline,
    Use::Pair,
];

/// Fields of a hash.
const FIELDS: u8 = 4;
/// Milliseconds until a deadline, at most.
const LONGEST: u64 = 3_000;
/// Milliseconds until a deadline that only a wrong clock reaches.
const DISTANT: u64 = 86_400_000;

impl Use {
    /// Name of its keys.
    pub(super) fn name(self) -> &'static str {
        match self {
            Use::Register => "register",
            Use::Text => "text",
            Use::Counter => "counter",
            Use::List => "list",
            Use::Set => "set",
            Use::Hash => "hash",
            Use::Deadline => "deadline",
            Use::Pair => "pair",
        }
    }

    /// The use of a key.
    pub(super) fn of(key: &str) -> Option<Use> {
        USES.into_iter().find(|of| key.starts_with(of.name()))
    }

    /// For keys that only grow: how large an answer shows the key to be. Within a pipeline that
    /// never decreases, because its commands on one key take effect in order.
    pub(super) fn size(self, answer: &Answer) -> Option<i64> {
        match (self, answer) {
            (Use::Text | Use::Counter | Use::List, Answer::Number(size)) => Some(*size),
            (Use::Text | Use::Counter, Answer::Nil) => Some(0),
            (Use::Text, Answer::Value(text)) => i64::try_from(text.len()).ok(),
            (Use::Counter, Answer::Value(number)) => number.parse().ok(),
            (Use::List, Answer::Values(list)) => i64::try_from(list.len()).ok(),
            _ => None,
        }
    }

    /// What tells everything about such a key.
    pub(super) fn look(self) -> Command {
        match self {
            Use::Register | Use::Text | Use::Counter | Use::Deadline | Use::Pair => Command::Get,
            Use::List => Command::Range,
            Use::Set => Command::Members,
            Use::Hash => Command::Fields,
        }
    }

    /// One of its operations. `value` was never written before. `now` is the recorder's time, in
    /// microseconds.
    pub(super) fn draw(self, random: &mut Rng, value: String, now: u64) -> Command {
        if random.bool() {
            return match (self, random.u8(0..3)) {
                (Use::Hash, 0) => Command::GetField(field(random)),
                _ => self.look(),
            };
        }
        match (self, random.u8(0..4)) {
            (Use::Register | Use::Pair, 0) => Command::SetIfAbsent(value),
            (Use::Register, 1) => Command::Swap(value),
            (Use::Register | Use::Pair, 2) => Command::Del,
            (Use::Register | Use::Pair, _) => Command::Set(value),
            (Use::Text, _) => Command::Append(value + ","),
            (Use::Counter, _) => Command::Incr(random.i64(1..100)),
            (Use::List, _) => Command::Push(value),
            (Use::Set, _) => Command::Add(value),
            (Use::Hash, 0) => Command::DelField(field(random)),
            (Use::Hash, _) => Command::SetField(field(random), value),
            (Use::Deadline, 0) => Command::Persist,
            // Redis counts milliseconds.
            (Use::Deadline, 1) => Command::SetUntil(value, (now / 1000 + DISTANT) * 1000),
            (Use::Deadline, _) => {
                Command::SetUntil(value, (now / 1000 + random.u64(1..=LONGEST)) * 1000)
            }
        }
    }
}

fn field(random: &mut Rng) -> String {
    random.u8(..FIELDS).to_string()
}

/// The words for Redis. `epoch_ms` is the recorder's zero in milliseconds since 1970.
pub(super) fn words(key: &str, command: &Command, epoch_ms: u64) -> Vec<String> {
    if Use::of(key) == Some(Use::Pair) {
        return pair_words(key, command);
    }
    let words = |name: &str, more: &[&str]| {
        [name, key].iter().chain(more).map(ToString::to_string).collect()
    };
    match command {
        Command::Get => words("GET", &[]),
        Command::Set(value) => words("SET", &[value]),
        Command::SetUntil(value, until) => {
            words("SET", &[value, "PXAT", &(epoch_ms + until / 1000).to_string()])
        }
        Command::SetIfAbsent(value) => words("SET", &[value, "NX"]),
        Command::Swap(value) => words("GETSET", &[value]),
        // Redis has none, and says so.
        Command::Cas(old, new) => words("CAS", &[old, new]),
        Command::Append(text) => words("APPEND", &[text]),
        Command::Del => words("DEL", &[]),
        Command::Persist => words("PERSIST", &[]),
        Command::Incr(by) => words("INCRBY", &[&by.to_string()]),
        Command::Push(value) => words("RPUSH", &[value]),
        Command::Range => words("LRANGE", &["0", "-1"]),
        Command::Add(member) => words("SADD", &[member]),
        Command::Members => words("SMEMBERS", &[]),
        Command::SetField(field, value) => words("HSET", &[field, value]),
        Command::GetField(field) => words("HGET", &[field]),
        Command::DelField(field) => words("HDEL", &[field]),
        Command::Fields => words("HGETALL", &[]),
    }
}

/// The hash tag gives both keys the slot of `key`.
fn pair_words(key: &str, command: &Command) -> Vec<String> {
    let (name, value) = match command {
        Command::Set(value) => ("MSET", Some(value)),
        Command::SetIfAbsent(value) => ("MSETNX", Some(value)),
        Command::Del => ("DEL", None),
        _ => ("MGET", None),
    };
    let half = |half| [format!("{{{key}}}{half}")].into_iter().chain(value.cloned());
    [name.to_owned()].into_iter().chain(["a", "b"].into_iter().flat_map(half)).collect()
}

/// What Redis has answered, as the checker knows it. `None` for an answer that no such key gives,
/// such as one that shows half of a write to a pair.
pub(super) fn answer(key: &str, command: &Command, reply: &Value) -> Option<Answer> {
    if Use::of(key) != Some(Use::Pair) {
        return single_answer(command, reply);
    }
    match (command, reply) {
        (Command::Get, Value::Array(both)) => match both.as_slice() {
            [one, other] if one == other => single_answer(command, one),
            _ => None,
        },
        (Command::Set(_), Value::Simple(_)) => single_answer(command, reply),
        (Command::SetIfAbsent(_), Value::Integer(0)) => Some(Answer::Nil),
        (Command::SetIfAbsent(_), Value::Integer(1)) => Some(Answer::Ok),
        (Command::Del, Value::Integer(deleted @ (0 | 2))) => Some(Answer::Number(deleted / 2)),
        _ => None,
    }
}

fn single_answer(command: &Command, reply: &Value) -> Option<Answer> {
    Some(match reply {
        Value::Simple(text) if text == "OK" => Answer::Ok,
        Value::Nil => Answer::Nil,
        Value::Integer(number) => Answer::Number(*number),
        Value::Bulk(_) => Answer::Value(reply.as_text()?.to_owned()),
        Value::Array(values) => {
            let texts = values.iter().map(|value| value.as_text().map(str::to_owned));
            Answer::Values(in_order(command, texts.collect::<Option<_>>()?))
        }
        _ => return None,
    })
}

/// Sets and hashes have no order, and the checker's is the alphabet's.
fn in_order(command: &Command, mut texts: Vec<String>) -> Vec<String> {
    match command {
        Command::Members => texts.sort(),
        Command::Fields => {
            let mut pairs: Vec<&[String]> = texts.chunks(2).collect();
            pairs.sort();
            return pairs.concat();
        }
        _ => {}
    }
    texts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redis_is_asked_in_its_words() {
        let line = |command| words("k", &command, 1_000).join(" ");
        assert_eq!(line(Command::SetUntil("a".into(), 7_000_000)), "SET k a PXAT 8000");
        assert_eq!(line(Command::SetIfAbsent("a".into())), "SET k a NX");
        assert_eq!(line(Command::Range), "LRANGE k 0 -1");
    }

    #[test]
    fn half_of_a_write_to_a_pair_is_no_answer() {
        let set = words("pair-1", &Command::Set("v".into()), 0);
        assert_eq!(set.join(" "), "MSET {pair-1}a v {pair-1}b v");
        let read = |both: [&'static str; 2]| {
            let both = both.map(|text| Value::Bulk(text.into()));
            answer("pair-1", &Command::Get, &Value::Array(both.into()))
        };
        assert_eq!(read(["v", "v"]), Some(Answer::Value("v".into())));
        assert_eq!(read(["v", "w"]), None);
        assert_eq!(answer("pair-1", &Command::Del, &Value::Integer(1)), None);
    }

    #[test]
    fn fields_are_sorted_with_their_values() {
        let reply = ["g", "a", "f", "z"].map(|text| Value::Bulk(text.into()));
        let sorted = ["f", "z", "g", "a"].map(str::to_owned);
        assert_eq!(
            answer("k", &Command::Fields, &Value::Array(reply.into())),
            Some(Answer::Values(sorted.into()))
        );
        assert_eq!(answer("k", &Command::Get, &Value::Error("ERR".into())), None);
    }
}
