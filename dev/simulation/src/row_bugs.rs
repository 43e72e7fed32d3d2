//! The seeded bugs of packed collections, of rank indexes, and
//! of the row cache's filters of absent keys.

use crate::bugs::Bug;

const PACKING: &str = "redis/commands/src/keyspace/tx/packing.rs";

pub const ROW_BUGS: &[Bug] = &[
    Bug {
        name: "rows: the move to rows loses an element",
        seeds: (100, "model"),
        edits: &[[
            PACKING,
            "self.source.batch.put_moved(Family::Subkey, &self.scratch, value.to_vec())",
            "if elements.elements().next().is_some_and(|it| it.subkey() != subkey) {
                 self.source.batch.put_moved(Family::Subkey, &self.scratch, value.to_vec());
             }",
        ]],
    },
    Bug {
        name: "rows: the move to rows loses the scores",
        seeds: (200, "model"),
        edits: &[[
            PACKING,
            "self.source.batch.put_moved(Family::ZsetScore, &self.scratch, Vec::new())",
            "()",
        ]],
    },
    Bug {
        name: "rows: the rank index of a set or hash still counts a removed member",
        seeds: (400, "model"),
        edits: &[[
            "redis/commands/src/keyspace/tx/indexes.rs",
            "self.count_row(c, Edit::Removed(subkey))?",
            "()",
        ]],
    },
    Bug {
        name: "rows: an item of a Bloom filter overwrites the others in its block",
        seeds: (200, "model"),
        edits: &[[
            "redis/commands/src/command/bloom/open_filter.rs",
            "stored.unwrap_or(Block::EMPTY)",
            "Block::EMPTY",
        ]],
    },
    Bug {
        name: "rows: a filter lacks an evicted key",
        seeds: (100, "ColdCache"),
        edits: &[["engine/src/rows/shard.rs", "filters.add(row.key(), row.hash)", "()"]],
    },
    Bug {
        name: "rows: a filter outlives an ingest",
        seeds: (100, ""),
        edits: &[["engine/src/rows/write_through.rs", "self.forget_filters()", "()"]],
    },
];
