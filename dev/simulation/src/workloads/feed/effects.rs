//! Produces every kind of effect, and replays the feed's entries on another key.
//!
//! Each case is one transaction on a new key: writes, and then reads that show all of its state.
//! The same reads must reply the same after the replay.

use neokv_resp::client::Value;

use super::check::{Entry, History};
use crate::pace;
use crate::scenario::Scenario;
use crate::session::{Call, Request, Session};
use crate::workloads::{Checked, leaves, violation};

struct Case {
    /// `#` is the key, and `@` a deadline far ahead. No write hides the loss of another.
    writes: &'static str,
    reads: &'static str,
    /// The kinds of effect that it is there for.
    ops: &'static str,
}

const STREAM: &str = "XINFO STREAM #; XINFO GROUPS #; XRANGE # - +; XPENDING # g";

const CASES: &[Case] = &[
    Case {
        writes: "RPUSH # x; DEL #; APPEND # a; SETRANGE # 3 b; SETBIT # 50 1; \
                 BITFIELD # INCRBY u8 80 7; PEXPIREAT # @",
        reads: "GET #; PEXPIRETIME #",
        ops: "del, append, setrange, setbit, bitfield, pexpireat",
    },
    Case {
        writes: "SET # 1 PXAT @; INCR #; PERSIST #",
        reads: "GET #; PEXPIRETIME #",
        ops: "set, persist",
    },
    Case { writes: "PFADD # a b c", reads: "PFCOUNT #", ops: "pfadd" },
    Case { writes: "JSON.SET # $ [1]; JSON.ARRAPPEND # $ 2", reads: "JSON.GET #", ops: "json.set" },
    Case {
        writes: "BF.RESERVE # 0.01 2; BF.ADD # a; BF.MADD # b c; BF.INSERT # ITEMS d",
        reads: "BF.MEXISTS # a b c d e; BF.INFO #",
        ops: "bf.reserve, bf.add, bf.madd, bf.insert",
    },
    Case {
        writes: "HSET # a 1 b 2 c 3; HPEXPIREAT # @ FIELDS 2 a b; HPERSIST # FIELDS 1 b; HDEL # c; \
                 HINCRBY # a 5",
        reads: "HGETALL #; HPEXPIRETIME # FIELDS 2 a b",
        ops: "hset, hdel, hpexpireat, hpersist",
    },
    Case {
        writes: "RPUSH # d e f g h; LPUSH # c b a; LPOP #; RPOP #; LSET # 2 x; \
                 LINSERT # AFTER e y; LREM # 1 f; LTRIM # 1 -1",
        reads: "LRANGE # 0 -1",
        ops: "lpush, rpush, lpop, rpop, lset, linsert, lrem, ltrim",
    },
    Case { writes: "SADD # a b c d; SPOP #", reads: "SMEMBERS #", ops: "sadd, srem" },
    Case {
        writes: "ZADD # 1 a 2 b 3 c 4 d 5 e; ZINCRBY # 0.1 d; ZPOPMAX #; ZREMRANGEBYRANK # 0 0; \
                 ZREMRANGEBYSCORE # 3 3",
        reads: "ZRANGE # 0 -1 WITHSCORES",
        ops: "zadd, zrem, zremrangebyrank, zremrangebyscore",
    },
    Case {
        writes: "XADD # 1 f a; XADD # 2 f b; XADD # 3 f c; XADD # 4 f d; XTRIM # MAXLEN 3; \
                 XDEL # 3; XSETID # 9; XGROUP CREATE # g 0",
        reads: STREAM,
        ops: "xadd, xtrim, xdel, xsetid",
    },
    Case {
        writes: "XADD # * f a; XGROUP CREATE # h $; XGROUP DESTROY # h; XGROUP CREATE # g 0; \
                 XGROUP CREATECONSUMER # g c; XGROUP CREATECONSUMER # g d; \
                 XGROUP DELCONSUMER # g d",
        reads: STREAM,
        ops: "xgroup create, xgroup destroy, xgroup createconsumer, xgroup delconsumer",
    },
    Case {
        writes: "XADD # 1 f a; XADD # 2 f b; XGROUP CREATE # g 0; \
                 XREADGROUP GROUP g c STREAMS # >; XACK # g 1",
        reads: STREAM,
        ops: "xclaim, xack, xgroup setid",
    },
];

/// A case that was acknowledged.
pub struct Sample {
    case: &'static Case,
    key: String,
    call: Call,
}

fn commands(text: &str, key: &str) -> Vec<String> {
    text.split("; ").map(|it| it.replace('#', key).replace('@', "4000000000000")).collect()
}

/// Runs each case once while the faults last.
pub async fn write(scenario: &Scenario) -> Checked<Vec<Sample>> {
    let (mut session, mut samples) = (Session::new(scenario), Vec::new());
    let mut attempts = 0..;
    while let Some(case) = CASES.get(samples.len())
        && pace::next_turn(6000).await
    {
        let key = format!("effects{}", attempts.next().unwrap_or(0));
        let all = [commands(case.writes, &key), commands(case.reads, &key)].concat();
        let call = session.call(&key, Request::transaction(&all)).await;
        leaves(&call)?;
        samples.extend(call.is_done().then_some(Sample { case, key, call }));
    }
    Ok(samples)
}

/// Replays the samples that the consumers have read without a gap. Returns their number.
pub async fn replay(session: &mut Session, history: &History, all: &[Sample]) -> Checked<usize> {
    let mut replayed = 0;
    for Sample { case, key, call } in all {
        let Some(effects) = history.effects(key, call)? else { continue };
        // The copy is deleted again, so that the transaction can be repeated.
        let (copy, reads) = (format!("copy-of-{key}"), case.reads.split("; ").count());
        let on_copy = |it: &&Entry| Entry { key: copy.clone(), ..(*it).clone() }.command();
        let mut replay = Vec::from_iter(effects.iter().map(|it| on_copy(it).trim_end().into()));
        replay.extend(commands(&format!("{}; DEL #", case.reads), &copy));
        let copied = session.insist(&copy, Request::transaction(&replay)).await?;
        leaves(&copied)?;
        if last_replies(call, 0, reads) != last_replies(&copied, 1, reads) {
            return violation("replayed effects give another value", [call, &copied]);
        }
        if let Some(op) = case.ops.split(", ").find(|op| effects.iter().all(|it| it.op != *op)) {
            return violation(&format!("a write has no effect `{op}`"), [call, &copied]);
        }
        replayed += 1;
    }
    Ok(replayed)
}

/// So many replies of a transaction, before its last `skipped`.
fn last_replies(call: &Call, skipped: usize, count: usize) -> Vec<&Value> {
    let Some(Value::Array(replies)) = call.value() else { return Vec::new() };
    replies.iter().rev().skip(skipped).take(count).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_cases_have_every_op_of_the_manual() {
        let manual = include_str!("../../../../../docs/changes.md");
        let table = manual.split("| For | Ops |").nth(1).unwrap().split("\n\n").next().unwrap();
        let name = |op: &'static str| op.split(' ').next().unwrap();
        let documented = BTreeSet::from_iter(table.split('`').skip(1).step_by(2).map(name));
        assert_eq!(documented, CASES.iter().flat_map(|it| it.ops.split(", ")).map(name).collect());
    }
}
