//! The seeded bugs of eviction. Their seeds are those of `--eviction`.

use crate::bugs::Bug;

const SWEEP: &str = "redis/src/state/maxmemory/sweep.rs";
const ROUND: &str = "redis/src/server/maxmemory/round.rs";
const COUNTING: &str = "redis/commands/src/keyspace/tx/counting.rs";

pub const EVICTION_BUGS: &[Bug] = &[
    Bug {
        name: "eviction: a key without a deadline is taken",
        seeds: (40, ""),
        edits: &[[SWEEP, "deadlines.expire_ms == 0", "false"]],
    },
    Bug {
        name: "eviction: a rewritten key is taken",
        seeds: (40, ""),
        edits: &[["redis/commands/src/command/evict.rs", "spelled(&record) == *expected", "true"]],
    },
    Bug {
        name: "eviction: unconfirmed bytes evict",
        seeds: (48, "headroom, volatile-"),
        edits: &[[ROUND, "limit.excess(stored)", "limit.excess(terms.stored.unwrap_or(stored))"]],
    },
    Bug {
        name: "eviction: unconfirmed bytes refuse a write",
        seeds: (48, "headroom, noeviction"),
        edits: &[["redis/src/state/maxmemory/limit.rs", "certain.await", "self.stored()"]],
    },
    Bug {
        name: "eviction: a collection's bytes are not counted",
        seeds: (24, "headroom"),
        edits: &[[COUNTING, "weigh(new_length) - weigh(old_length)", "weigh(None)"]],
    },
    // Not a bug of eviction, but this workload has the large values that stay in the log.
    Bug {
        name: "eviction: only the last deferred command is loaded",
        seeds: (12, ""),
        edits: &[[
            "raftstore/src/log/deferred.rs",
            "entries.iter().position(is_deferred)",
            "entries.iter().rposition(is_deferred)",
        ]],
    },
    Bug {
        name: "eviction: a slot keeps the bytes of a key",
        seeds: (12, ""),
        edits: &[[COUNTING, "old.unwrap_or_default()", "Usage::default()"]],
    },
];
