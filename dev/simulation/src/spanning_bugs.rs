//! The seeded bugs of reads across Regions.

use crate::bugs::Bug;

const COORDINATOR: &str = "redis/src/server/spanning/coordinator.rs";
const PARTICIPANT: &str = "redis/src/server/spanning/participant.rs";

pub const SPANNING_BUGS: &[Bug] = &[
    Bug {
        name: "spanning: a read is not validated",
        seeds: (100, "untagged"),
        edits: &[[COORDINATOR, "self.validate(&evaluated).await?", "()"]],
    },
    Bug {
        name: "spanning: a write breaks no watch",
        seeds: (100, "untagged"),
        edits: &[["engine/src/rows/mod.rs", "!watches.is_empty()", "false"]],
    },
    Bug {
        name: "spanning: only the first key is watched",
        seeds: (100, "untagged"),
        edits: &[[PARTICIPANT, "watch.keys.add(key)", "if index == 0 { watch.keys.add(key) }"]],
    },
];
