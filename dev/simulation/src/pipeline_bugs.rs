//! The seeded bugs of pipelines whose commands share a commit, or go to several Regions.

use crate::bugs::Bug;

const RUN: &str = "redis/src/evaluate/run.rs";

pub const PIPELINE_BUGS: &[Bug] = &[
    Bug {
        name: "a pipeline's writes pass its deferred read",
        seeds: (40, ""),
        edits: &[[
            RUN,
            "self.defer(command, why, before)",
            "{ outcomes.push(self.defer(command, why, before)); continue }",
        ]],
    },
    Bug {
        name: "a pipeline's failed command undoes others",
        seeds: (40, ""),
        edits: &[[
            RUN,
            "self.rollback(before)",
            "self.rollback(Checkpoint { mark: start, messages: 0 })",
        ]],
    },
    Bug {
        name: "a pipeline's read counts beyond its budget",
        seeds: (40, ""),
        edits: &[["redis/commands/src/machine/draft/budgeted.rs", "read.is_spent()", "false"]],
    },
    Bug {
        name: "a pipeline's reads on the pool change places",
        seeds: (40, ""),
        edits: &[[
            "redis/src/server/leader/in_order.rs",
            "finished.lock().push(ran)",
            "finished.lock().insert(0, ran)",
        ]],
    },
    Bug {
        name: "a pipeline's read is repeated after a failover",
        seeds: (100, ""),
        edits: &[["redis/src/server/execution/writes/outcomes.rs", "index >= in_doubt", "true"]],
    },
    Bug {
        name: "a pipeline's reads count without their entry",
        seeds: (100, ""),
        edits: &[[
            "raftstore/src/group/propose/proposer/evaluate.rs",
            "self.release(entry, pending, has_effect)",
            "self.release(entry, pending, true)",
        ]],
    },
    Bug {
        name: "a pipeline without changes needs no quorum",
        seeds: (100, ""),
        edits: &[[
            "raftstore/src/group/propose/proposer/evaluate.rs",
            "!pending.shows_data",
            "true",
        ]],
    },
    Bug {
        name: "a pipeline's reads are not tracked",
        seeds: (100, "cache"),
        edits: &[[
            "redis/src/server/pipeline.rs",
            "self.exchange.session.is_tracking() && Box::pin(self.track(call)).await?",
            "self.writes.is_empty() && self.exchange.session.is_tracking() \
             && self.track(call).await?",
        ]],
    },
    Bug {
        name: "a pipeline loses what its proxy gets back",
        seeds: (100, "proxies"),
        edits: &[[
            "redis/src/server/remote/endpoint.rs",
            "with_refusals(count, checks, done)",
            "with_refusals(count, checks, done.map(|it| match it { \
             Outcome::Misrouted => Outcome::Reply(Reply::Nil), it => it }))",
        ]],
    },
    Bug {
        name: "a pipeline's Regions write at the same time",
        seeds: (40, "cluster-mode no"),
        edits: &[[
            "redis/src/server/execution/grouping.rs",
            "order::is_total(self.context)",
            "false",
        ]],
    },
    Bug {
        name: "a pipeline's Regions are read at the same time",
        seeds: (40, "cluster-mode no"),
        edits: &[
            ["redis/src/server/pipeline/waiting.rs", "order::is_total(&exchange.context)", "false"],
            ["redis/src/server/pipeline/waiting.rs", "order::is_total(&link.context)", "false"],
        ],
    },
];
