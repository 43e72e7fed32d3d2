//! The seeded bugs of search indexes. Their seeds are those of `--search`.

use crate::bugs::Bug;

const CHANGED: &str = "redis/src/state/changed_keys/mod.rs";
const STORED_QUEUE: &str = "redis/src/state/changed_keys/stored_queue.rs";
const INDEXER: &str = "redis/src/server/search/indexer.rs";
const PART: &str = "redis/src/server/search/part.rs";
const RUN: &str = "redis/search/src/run/mod.rs";

/// A pin passes for one instant. This guard would hide the loss of another.
const NO_VALIDATION: [&str; 3] = [PART, "!state.is_valid", "false"];

pub const SEARCH_BUGS: &[Bug] = &[
    Bug {
        name: "search: a subkey queues no key",
        seeds: (20, ""),
        edits: &[[
            CHANGED,
            "matches!(family, Family::Metadata | Family::Subkey)",
            "family == Family::Metadata",
        ]],
    },
    Bug {
        name: "search: keys leave the queue first",
        seeds: (200, "StalledIndexers"),
        edits: &[[
            INDEXER,
            "context.changed_keys.changes_in(keys.snapshot())",
            "{ let changes = context.changed_keys.changes_in(keys.snapshot());
               drop(context.changed_keys.forget_changes(engine, keys.snapshot()));
               changes }",
        ]],
    },
    Bug {
        name: "search: the queue is not saved",
        seeds: (200, "StalledIndexers"),
        edits: &[[STORED_QUEUE, "queue != *saved", "false"]],
    },
    Bug {
        name: "search: the backlog is not waited for",
        seeds: (50, ""),
        edits: &[[PART, "waiting > 0", "false"]],
    },
    Bug {
        name: "search: a restart forgets the backlog",
        seeds: (200, "StalledIndexers"),
        edits: &[[STORED_QUEUE, "changed.restore_backlog(engine)?", "()"]],
    },
    Bug {
        name: "search: an install leaves no stale slots",
        seeds: (200, "SlowSnapshots"),
        edits: &[[CHANGED, "it.0 == Family::Metadata", "false"]],
    },
    Bug {
        name: "search: locks are not waited for",
        seeds: (200, "LostCoordinators"),
        edits: &[NO_VALIDATION, [PART, "waits::has_locks(context)", "false"]],
    },
    Bug { name: "search: pins are not validated", seeds: (200, ""), edits: &[NO_VALIDATION] },
    Bug {
        name: "search: slots are not filtered",
        seeds: (200, "Reshaping"),
        edits: &[[RUN, "!scope.is_whole()", "false"]],
    },
    Bug {
        name: "search: a field's deadline is ignored",
        seeds: (50, ""),
        edits: &[[
            "redis/search/src/extract.rs",
            "expire_ms != 0",
            "expire_ms != 0 && field == WHOLE_KEY",
        ]],
    },
];
