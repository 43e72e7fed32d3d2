//! The application: it writes to the source at a steady rate until that refuses a write.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use neokv_resp::client::Value;

use super::Plan;
use crate::client::Connection;

/// Holds the time of the latest batch, in milliseconds since the start of the run.
pub(super) const CLOCK: &str = "clock";

const TICK: Duration = Duration::from_millis(5);

/// Maximum writes in one pipeline, when the application has fallen behind.
const MAX_BATCH: u64 = 1000;

const SCRIPT: &str = "local n = redis.call('incr', KEYS[1]) \
    return redis.call('hset', KEYS[2], n % 8, redis.call('time')[2])";

/// Creates the keys from `ARGV[1]` to `ARGV[2]`: mostly strings, some of which expire tomorrow.
const FILL: &str = "for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do \
    local key, value, kind = 'key:' .. i, redis.sha1hex(ARGV[3] .. i), i % 20 \
    if kind == 0 then redis.call('hset', key, 'a', i, 'b', value) \
    elseif kind == 1 then redis.call('rpush', key, i, value) \
    elseif kind == 2 then redis.call('sadd', key, i, value) \
    elseif kind == 3 then redis.call('zadd', key, i, 'a', 0.5, value) \
    else redis.call('set', key, value) end \
    if i % 11 == 0 then redis.call('expire', key, 86400) end end";

/// What the application has seen.
pub(super) struct Written {
    /// Acknowledged write commands, including those in transactions and scripts.
    pub writes: u64,
    /// Acknowledged increments of the `counter:` keys.
    pub increments: i64,
    pub longest_pause: Duration,
    pub last_acknowledged: Instant,
}

/// Gives the source its first keys.
pub(super) fn fill(source: &mut Connection, plan: &Plan) -> io::Result<()> {
    for first in (0..plan.keys).step_by(10_000) {
        let last = (first + 10_000).min(plan.keys) - 1;
        let [first, last, seed] = [first, last, plan.seed].map(|number| number.to_string());
        if let Value::Error(why) = source.call(&["EVAL", FILL, "0", &first, &last, &seed])? {
            return Err(io::Error::other(why));
        }
    }
    Ok(())
}

/// Writes until the source answers NOREPLICAS, or until `stop` is set.
pub(super) fn write(
    mut source: Connection,
    plan: &Plan,
    epoch: Instant,
    stop: &AtomicBool,
) -> io::Result<Written> {
    let (mut random, start) = (fastrand::Rng::with_seed(plan.seed), Instant::now());
    let mut written = Written {
        writes: 0,
        increments: 0,
        longest_pause: Duration::ZERO,
        last_acknowledged: start,
    };
    let mut is_refused = false;
    while !is_refused && !stop.load(Ordering::Relaxed) {
        let elapsed_ms = u64::try_from(start.elapsed().as_millis()).map_err(io::Error::other)?;
        let due = (plan.rate * elapsed_ms / 1000).saturating_sub(written.writes).min(MAX_BATCH);
        source.queue(&["SET", CLOCK, &epoch.elapsed().as_millis().to_string()]);
        let (mut batch, mut queued) = (vec![Operation::OTHER], 1);
        while queued < due {
            let operation = Operation::queue(&mut source, &mut random, plan.groups());
            queued += operation.writes;
            batch.push(operation);
        }
        source.flush()?;
        for operation in batch {
            if operation.is_acknowledged(&mut source)? {
                written.note(operation);
            } else {
                is_refused = true;
            }
        }
        if due < MAX_BATCH && !is_refused {
            std::thread::sleep(TICK);
        }
    }
    Ok(written)
}

impl Written {
    fn note(&mut self, operation: Operation) {
        self.writes += operation.writes;
        self.increments += operation.increments;
        self.note_acknowledgement();
    }

    pub(super) fn note_acknowledgement(&mut self) {
        let previous = std::mem::replace(&mut self.last_acknowledged, Instant::now());
        self.longest_pause = self.longest_pause.max(self.last_acknowledged - previous);
    }
}

/// A command, a transaction or a script that has been sent.
#[derive(Clone, Copy)]
struct Operation {
    replies: usize,
    writes: u64,
    increments: i64,
}

impl Operation {
    const OTHER: Operation = Operation { replies: 1, writes: 1, increments: 0 };

    fn queue(source: &mut Connection, random: &mut fastrand::Rng, groups: u64) -> Operation {
        let group = random.u64(..groups);
        let key = |name: &str| format!("{name}:{{{group}}}");
        match random.u8(..10) {
            0..4 => {
                source.queue(&["INCR", &key("counter")]);
                Operation { increments: 1, ..Operation::OTHER }
            }
            4..8 => {
                source.queue(&["LPUSH", &key("list"), &random.u32(..).to_string()]);
                Operation::OTHER
            }
            8 => {
                let amount = random.u8(1..).to_string();
                source.queue(&["MULTI"]);
                source.queue(&["DECRBY", &key("from"), &amount]);
                source.queue(&["INCRBY", &key("to"), &amount]);
                source.queue(&["EXEC"]);
                Operation { replies: 4, writes: 2, increments: 0 }
            }
            _ => {
                source.queue(&["EVAL", SCRIPT, "2", &key("counter"), &key("hash")]);
                Operation { replies: 1, writes: 2, increments: 1 }
            }
        }
    }

    /// Reads its replies. The only error that may come is the refusal after the cut-over.
    fn is_acknowledged(self, source: &mut Connection) -> io::Result<bool> {
        let mut is_refused = false;
        for _ in 0..self.replies {
            if let Value::Error(why) = source.receive()? {
                is_refused |= why.contains("NOREPLICAS");
                if !is_refused {
                    return Err(io::Error::other(format!("the source answered {why}")));
                }
            }
        }
        Ok(!is_refused)
    }
}
