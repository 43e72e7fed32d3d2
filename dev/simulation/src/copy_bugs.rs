//! The seeded bugs of the checks that keep old copies of a directory from voting.

use crate::bugs::Bug;

/// A copy of a directory passes for its original. This guard would hide the loss of others.
const IGNORE_COPIES: [&str; 3] = [
    "raftstore/src/health/fence/waiver.rs",
    "Waiver { is_copy, stores }",
    "Waiver { is_copy: false, stores }",
];

pub const COPY_BUGS: &[Bug] = &[
    Bug {
        name: "meta vouches for what it has not heard",
        seeds: (100, "restore the copy"),
        edits: &[
            IGNORE_COPIES,
            [
                "raftstore/src/health/fence.rs",
                "awaited.is_empty() || others.all(|store| !awaited.contains(&store))",
                "true",
            ],
        ],
    },
    Bug {
        name: "a restored directory passes for the newest",
        seeds: (100, "restore the copy"),
        edits: &[
            IGNORE_COPIES,
            [
                "encoding/src/lineage.rs",
                "later.all(|run| mark.sequence <= run.first_sequence)",
                "true",
            ],
        ],
    },
    Bug {
        name: "meta vouches for a copy",
        seeds: (400, "restore the copy"),
        edits: &[IGNORE_COPIES],
    },
];
