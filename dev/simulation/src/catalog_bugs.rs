//! The seeded bugs of the catalog and its leases.

use crate::bugs::Bug;

pub const CATALOG_BUGS: &[Bug] = &[
    Bug {
        name: "a catalog change overwrites another",
        seeds: (20, ""),
        edits: &[["meta/src/decide/catalog.rs", "new.version != old.version", "false"]],
    },
    Bug {
        name: "a catalog lease is renewed without a majority",
        seeds: (200, ""),
        edits: &[[
            "redis/src/cluster/catalog.rs",
            "is_majority(&confirmed, &voters) && can_commit(&confirmed, &routes)",
            "true",
        ]],
    },
    Bug {
        name: "a catalog change does not wait for leases",
        seeds: (50, ""),
        edits: &[["meta/src/client/propagation.rs", "end <= now", "true"]],
    },
];
