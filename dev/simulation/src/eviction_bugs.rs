//! The seeded bugs of eviction. Their seeds are those of `--eviction`.

use crate::bugs::Bug;

const SWEEP: &str = "redis/src/node/cleaner/sweep.rs";

pub const EVICTION_BUGS: &[Bug] = &[
    Bug {
        name: "eviction: a key without a deadline is taken",
        seeds: (20, ""),
        edits: &[[SWEEP, "deadlines.expire_ms == 0", "false"]],
    },
    Bug {
        name: "eviction: a rewritten key is taken",
        seeds: (20, ""),
        edits: &[["redis/commands/src/command/evict.rs", "spelled(&record) == *expected", "true"]],
    },
];
