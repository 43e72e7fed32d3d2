//! The seeded bugs of the change feed. Their seeds are those of `--feed`.

use crate::bugs::Bug;

const DERIVE: &str = "redis/commands/src/keyspace/journal/derive.rs";
const HEADS: &str = "redis/commands/src/keyspace/journal/heads.rs";
const LANES: &str = "redis/commands/src/keyspace/journal/lanes.rs";
const LIST: &str = "redis/commands/src/keyspace/types/list.rs";
const MEMBERS: &str = "redis/commands/src/keyspace/types/members.rs";
const LEADER: &str = "redis/src/server/feed/leader.rs";

pub const FEED_BUGS: &[Bug] = &[
    Bug {
        name: "feed: an idle Region gives its wall clock",
        seeds: (50, "SkewedLeaders"),
        // In steps, or every long poll would return at once.
        edits: &[[
            LEADER,
            "led.head.encode()",
            "{ let wall = neokv_encoding::hlc::from_ms(led.region.now_ms() / 200 * 200);
               Head { clock: led.head.clock.max(wall), ..led.head }.encode() }",
        ]],
    },
    Bug {
        name: "feed: a tick stays in memory",
        seeds: (50, "SkewedLeaders"),
        edits: &[
            [
                LEADER,
                "propose(&region, generation, Control::Tick(request.clock)).await",
                "{ let mut ticked = context.services.feed().awaited.lock();
                   *ticked = (generation, ticked.1.max(request.clock)); }",
            ],
            [
                LEADER,
                "led.head.encode()",
                "{ let ticked = context.services.feed().awaited.lock().1;
                   Head { clock: led.head.clock.max(ticked), ..led.head }.encode() }",
            ],
        ],
    },
    Bug {
        name: "feed: a merge forgets the clock",
        seeds: (200, "UnreadMerges"),
        edits: &[[HEADS, "left.clock.max(right.clock)", "left.clock"]],
    },
    Bug {
        name: "feed: a merge forgets the horizon",
        seeds: (50, "TrimmedPages"),
        edits: &[[HEADS, "left.horizon.max(right.horizon)", "left.horizon"]],
    },
    Bug {
        name: "feed: a merge forgets a lane",
        seeds: (50, "UnreadMerges"),
        edits: &[[LANES, "*lane < lanes.end", "*lane == lanes.start"]],
    },
    // A clock from another snapshot does no harm: a page ends at a timestamp that was resolved
    // before it was requested.
    Bug {
        name: "feed: rows are newer than their horizon",
        seeds: (50, "TrimmedPages"),
        edits: &[[
            LEADER,
            "work(&snapshot, Led { region, descriptor, head, term })?",
            "{ engine.drain()?;
               work(&engine.snapshot(), Led { region, descriptor, head, term })? }",
        ]],
    },
    Bug {
        name: "feed: a cursor is not checked against the history",
        seeds: (10, ""),
        edits: &[[LEADER, "journal::has_record(read, after)?", "true"]],
    },
    Bug {
        name: "feed: a short page keeps its bound",
        seeds: (10, ""),
        edits: &[[
            LANES,
            "weight >= max_weight.max(1)",
            "if weight >= max_weight.max(1) { return Ok(Some(lane + 1)) } else { false }",
        ]],
    },
    Bug {
        name: "feed: effects lack LSET",
        seeds: (10, ""),
        edits: &[[LIST, "old.contains(it) && new.contains(it)", "false"]],
    },
    Bug {
        name: "feed: effects lack PERSIST",
        seeds: (10, ""),
        edits: &[[
            DERIVE,
            "ms == change.target_expire_ms",
            "ms == change.target_expire_ms || ms == 0",
        ]],
    },
    Bug {
        name: "feed: effects lack HPERSIST",
        seeds: (10, ""),
        edits: &[[MEMBERS, "key.old(hash.version, field).is_none()", "false"]],
    },
];
