//! Seeded bugs, which show that the simulator finds what it is meant to find.
//!
//! Each replaces a guard of the product. `plant` puts all of them into a copy of the sources,
//! each behind a test of [`VARIABLE`], so that one build serves them all.

/// The environment variable that names the active bug.
pub const VARIABLE: &str = "NEOKV_SEEDED_BUG";

/// A guard that is taken out.
pub struct Bug {
    pub name: &'static str,
    /// One of so many first seeds must fail. To save time, only those are run whose scenario is
    /// described with all of the phrases.
    pub seeds: (u64, &'static str),
    /// Each is a file, an expression that occurs once in it, and what takes its place.
    pub edits: &'static [[&'static str; 3]],
}

/// The first eleven are faults that the product has had.
pub const BUGS: &[Bug] = &[
    Bug {
        name: "a move promotes before it removes",
        seeds: (100, ""),
        edits: &[["meta/src/service/mod.rs", "replaced_peer(records, region, step)", "None"]],
    },
    Bug {
        name: "an old batch of ids is used",
        seeds: (200, ""),
        edits: &[["meta/src/ids.rs", "left.end >= self.registry.unconfirmed().next_id()", "true"]],
    },
    Bug {
        name: "the balancer follows noise",
        seeds: (100, "NoisyLoad"),
        edits: &[
            ["meta/src/rules/weights.rs", "sums[1] / many >= NEGLIGIBLE[1]", "true"],
            ["meta/src/rules/weights.rs", "with_margin(*weight)", "*weight"],
        ],
    },
    Bug {
        name: "a split needs every replica",
        seeds: (100, "for good"),
        edits: &[[
            "meta/src/rules/split.rs",
            "region.voters().filter(is_healthy).count() * 2",
            "region.voters().filter(is_healthy).count() + 1",
        ]],
    },
    Bug {
        name: "a script is applied by half",
        seeds: (100, "append"),
        edits: &[[
            "redis/commands/src/error.rs",
            "self.is_fault()",
            "return matches!(self, LimitExceeded | Locked(_))",
        ]],
    },
    Bug {
        name: "a read's time is later than its confirmation",
        seeds: (100, "PausedReads"),
        edits: &[
            [
                "raftstore/src/region/reads.rs",
                "start.now_ms.max(self.clock.stamped_ms())",
                "clock_ms",
            ],
            [
                "raftstore/src/region/reads.rs",
                "if is_alone { clock_ms } else { self.clock.stamped_ms() }",
                "if self.is_serving() { clock_ms } else { self.clock.stamped_ms() }",
            ],
            ["raftstore/src/region/reads.rs", "hlc::ms(self.published.clock())", "settled_ms"],
        ],
    },
    Bug {
        name: "a watch misses an expiry during EXEC",
        seeds: (100, "leases"),
        edits: &[[
            "redis/src/evaluate/transaction.rs",
            "!self.draft.view(OPEN_NAMESPACE).is_expired(ms)",
            "ms > self.draft.now_ms()",
        ]],
    },
    Bug {
        name: "a power failure needs every witness",
        seeds: (100, "for good, power of the meta leader"),
        edits: &[["raftstore/src/health/fence.rs", "!waived.contains(store)", "true"]],
    },
    Bug {
        name: "each meta leader counts silence from zero",
        seeds: (100, "RestlessMeta"),
        edits: &[["meta/src/silence.rs", "levels::active(records) < level::STORE_RENEWAL", "true"]],
    },
    Bug {
        name: "a replaced leader keeps hibernating",
        seeds: (100, "LostQuorum"),
        edits: &[["raftstore/src/operation/hibernate.rs", "self.is_cut_off()", "false"]],
    },
    Bug {
        name: "a leader that cannot apply stays",
        seeds: (100, "HungApply"),
        edits: &[["raftstore/src/operation/check_quorum.rs", "TICK * ticks > limit", "false"]],
    },
    Bug {
        name: "a leader reads without a quorum",
        seeds: (100, ""),
        edits: &[[
            "raftstore/src/state/published.rs",
            "self.serving() && self.sole()",
            "self.serving()",
        ]],
    },
    Bug {
        name: "entries are acknowledged without a sync",
        seeds: (100, "cut the power"),
        edits: &[[
            "raftstore/src/log/writer.rs",
            "self.parts.sync == SyncMode::Always || !log.published().sole()",
            "false",
        ]],
    },
    Bug {
        name: "the log is purged before its rows are written",
        seeds: (100, ""),
        edits: &[
            ["raftstore/src/region/compact.rs", "dirty == DirtyRows::Drain", "false"],
            [
                "raftstore/src/region/compact.rs",
                "records::applied_behind(&engine, region)",
                "records::applied(&engine, region)",
            ],
        ],
    },
    Bug {
        name: "a snapshot's files are not ingested",
        seeds: (100, ""),
        edits: &[[
            "raftstore/src/snapshot/install.rs",
            "link_all(dir, &files(dir, manifest))?",
            "Vec::new()",
        ]],
    },
    Bug {
        name: "a lost replica is not replaced",
        seeds: (100, "for good"),
        edits: &[[
            "meta/src/rules/repair.rs",
            "cluster.state(peer.store, now).is_lost() || cluster.lagging.contains(&peer.id)",
            "false",
        ]],
    },
    Bug {
        name: "an interrupted merge stays frozen",
        seeds: (100, ""),
        edits: &[[
            "raftstore/src/store/janitor.rs",
            "region.is_serving() && region.is_frozen() && !region.published.is_merging()",
            "false",
        ]],
    },
    Bug {
        name: "a merge commits without confirmations",
        seeds: (100, ""),
        edits: &[[
            "raftstore/src/operation/merge/mod.rs",
            "self.ask(source, peer, request, limit).await? == expected",
            "true",
        ]],
    },
    Bug {
        name: "a proxy repeats a write that may have arrived",
        seeds: (100, "proxies"),
        edits: &[[
            "redis/src/server/remote/leader.rs",
            r#"Err(ProposeError::Unknown { why: format!("store {store} is unreachable").into() })"#,
            "Ok(None)",
        ]],
    },
    Bug {
        name: "a read takes a refusal for a confirmation",
        seeds: (100, ""),
        edits: &[[
            "raftstore/src/group/read/confirm.rs",
            "is_quorum(&|peer| self.yes.contains(peer))",
            "is_quorum(&|peer| !self.open.contains(peer))",
        ]],
    },
    Bug {
        name: "a snapshot overlaps another Region",
        seeds: (100, "SlowSnapshots"),
        edits: &[[
            "raftstore/src/snapshot/install.rs",
            "ranges::overlap(&machine.ranges(shape), &others)",
            "false",
        ]],
    },
    Bug {
        name: "an interrupted joint change stays",
        seeds: (1200, "InterruptedMove"),
        edits: &[["raftstore/src/store/janitor.rs", "region.is_half_changed()", "false"]],
    },
    Bug {
        name: "apply does not check the epoch",
        seeds: (100, "Reshaping"),
        edits: &[[
            "redis/commands/src/machine/mod.rs",
            "!self.belongs_here(cx, command, args)",
            "false",
        ]],
    },
    Bug {
        name: "a follower reads before it has applied",
        seeds: (100, ""),
        edits: &[[
            "raftstore/src/group/read.rs",
            "self.wait_applied(confirmed.index)",
            "self.wait_applied(0)",
        ]],
    },
    Bug {
        name: "a read does not notice a split",
        seeds: (100, "Reshaping"),
        edits: &[[
            "raftstore/src/region/reads.rs",
            "descriptor.epoch.version != epoch.version",
            "false",
        ]],
    },
    Bug {
        name: "a read over its budget on the pool is answered",
        seeds: (200, "model"),
        edits: &[["redis/src/server/leader/region_read.rs", "!loading.is_spent()", "true"]],
    },
    Bug {
        name: "a read over its budget is answered",
        seeds: (100, "model"),
        edits: &[["redis/src/server/leader/region_read.rs", "!read.is_spent()", "true"]],
    },
    Bug {
        name: "an evaluation is applied to another state",
        seeds: (100, "busy slot"),
        edits: &[[
            "redis/commands/src/machine/mod.rs",
            "clock == cx.clock && cx.is_as_routed()",
            "true",
        ]],
    },
    Bug {
        name: "an evaluation forgets unapplied rows",
        seeds: (100, "append"),
        edits: &[[
            "raftstore/src/group/propose/proposer/chain.rs",
            "self.applied.load(Ordering::Acquire)",
            "end.projection.rows.writes()",
        ]],
    },
    Bug {
        name: "an evaluation reads without a quorum",
        seeds: (100, "DeposedLeaders"),
        edits: &[["redis/src/evaluate/run.rs", "!commands.iter().all(is_watch)", "false"]],
    },
    Bug {
        name: "a plain write breaks no watch",
        seeds: (100, "transfers"),
        edits: &[["redis/src/evaluate/interests.rs", "self.watches.has(key, is_reached)", "false"]],
    },
    Bug {
        name: "a broken watch holds",
        seeds: (100, "transfers"),
        edits: &[[
            "redis/src/evaluate/transaction.rs",
            "interests.hold_until((self.region(), self.tenure()), watches)",
            "interests.hold_until((self.region(), self.tenure()), &[])",
        ]],
    },
    Bug {
        name: "a watch outlives its term",
        seeds: (100, "LentLeaders"),
        edits: &[
            [
                "redis/src/evaluate/interests.rs",
                "(cx.term, cx.descriptor.epoch.version)",
                "(0, cx.descriptor.epoch.version)",
            ],
            [
                "redis/src/server/blocking/park.rs",
                "region.serving_term()?",
                "region.serving_term().and(Some(0))?",
            ],
        ],
    },
    Bug {
        name: "an expiry does not wait for a renewal",
        seeds: (100, "leases"),
        edits: &[["raftstore/src/region/reads.rs", "expire_ms > point.settled_ms", "false"]],
    },
    Bug {
        name: "an overtaken evaluation is not repeated",
        seeds: (100, "leases"),
        edits: &[["raftstore/src/base/overtaking.rs", "live_until_ms <= state.passed_ms", "false"]],
    },
    Bug {
        name: "a follower's expiry is not settled",
        seeds: (100, "leases"),
        edits: &[[
            "raftstore/src/region/reads.rs",
            "self.settled_ms(self.read_ms()) >= now_ms",
            "true",
        ]],
    },
    Bug {
        name: "the cache keeps a row from before an eviction",
        seeds: (100, "ColdCache"),
        edits: &[["engine/src/rows/mod.rs", "at < shard.departed", "false"]],
    },
    Bug {
        name: "the cache drops versions that are being read",
        seeds: (100, "model"),
        edits: &[[
            "engine/src/rows/needed.rs",
            "self.open.get(first).is_some_and(|at| *at < to)",
            "false",
        ]],
    },
    Bug {
        name: "the cache outlives a range delete",
        seeds: (100, "flush"),
        edits: &[["engine/src/rows/write_through.rs", "!ranges.is_empty()", "false"]],
    },
    Bug {
        name: "a late load overwrites a newer row",
        seeds: (100, "ColdCache"),
        edits: &[[
            "engine/src/engine.rs",
            "self.0.rows.keep(family, key, found.as_deref(), at)",
            "{ crate::simulation::stall(crate::simulation::Place::Miss);
               if self.peek(family, key).is_some_and(|it| it.as_deref() != found.as_deref()) {
                   self.0.rows.forget(&[(family, KeyRange::new(key, [key, &[0]].concat()))]);
               }
               self.0.rows.keep(family, key, found.as_deref(), self.0.rows.last_published()) }",
        ]],
    },
    Bug {
        name: "a put misses its complete range",
        seeds: (100, "model"),
        edits: &[[
            "engine/src/rows/ranges/set.rs",
            "found.ok().map(|row| range.block.row(row).1) == value",
            "found.is_err()",
        ]],
    },
    Bug {
        name: "an old read uses a newer range",
        seeds: (100, "model"),
        edits: &[[
            "engine/src/rows/ranges/set.rs",
            "since <= at",
            "since != PENDING || at == PENDING",
        ]],
    },
    Bug {
        name: "a new range misses a concurrent write",
        seeds: (100, "model"),
        edits: &[["engine/src/rows/row.rs", "self.made.0 > at && !is_own", "false"]],
    },
    Bug {
        name: "an old collection counts as new",
        seeds: (400, "model"),
        edits: &[[
            "redis/commands/src/machine/mod.rs",
            "base..clock",
            "base.saturating_sub(1 << 20)..clock",
        ]],
    },
    Bug {
        name: "write-behind cleans a row that has changed",
        seeds: (100, ""),
        edits: &[["engine/src/rows/row.rs", "committed.is_some_and(|made| made.0 > cut)", "false"]],
    },
    Bug {
        name: "write-behind files lack deletes",
        seeds: (100, "model"),
        edits: &[[
            "engine/src/engine/write_behind/files.rs",
            "writer.delete(key)?",
            "writer.put(key, b\"\")?",
        ]],
    },
    Bug {
        name: "write-behind is not finished after a crash",
        seeds: (100, "between the files"),
        edits: &[[
            "engine/src/engine/open.rs",
            "files::finish(&engine)?",
            "drop(std::fs::remove_dir_all(dir.join(\"behind\")))",
        ]],
    },
    Bug {
        name: "only the first partition is ingested",
        seeds: (10, ""),
        edits: &[["engine/src/engine/write_behind/files.rs", "stem.split('-').next()?", "stem"]],
    },
    Bug {
        name: "compaction ignores open readers",
        seeds: (100, "ColdCache"),
        edits: &[[
            "engine/src/engine/orphans.rs",
            "self.control.readers.left_before(view.mark)",
            "true",
        ]],
    },
    Bug {
        name: "compaction takes a live row for an orphan",
        seeds: (100, "model"),
        edits: &[[
            "engine/src/engine/orphans.rs",
            "collection.version == version",
            "collection.version == version && collection.size < 256",
        ]],
    },
    Bug {
        name: "compaction drops every row of a collection",
        seeds: (10, ""),
        edits: &[["engine/src/engine/orphans.rs", "view.is_dead(&row).unwrap_or(false)", "true"]],
    },
    Bug {
        name: "a write that got BUSY stays in the queue",
        seeds: (100, "overloaded"),
        edits: &[[
            "raftstore/src/group/propose/proposer/admission.rs",
            "refuse::<M>(shed, &ProposeError::Busy { region, waiting })",
            "for mut it in shed { it.answer.send(Err(ProposeError::Busy { region, waiting })); \
             self.queue.lock().push(it); }",
        ]],
    },
    Bug {
        name: "a claimed waiter is cancelled",
        seeds: (100, "queues"),
        edits: &[[
            "redis/src/evaluate/waiters/mod.rs",
            "!matches!(state.phase, Phase::Claimed | Phase::Ended(_))",
            "!matches!(state.phase, Phase::Ended(_))",
        ]],
    },
    Bug {
        name: "a plain push wakes no waiter",
        seeds: (200, "queues"),
        edits: &[[
            "redis/src/evaluate/interests.rs",
            "namespaces.any(|it| is_reached(*it))",
            "false",
        ]],
    },
    Bug {
        name: "a proxy's waiter pops what it is told of",
        seeds: (100, "queues, proxies"),
        edits: &[[
            "redis/src/evaluate/waiters/serve.rs",
            "is_nothing(&reply) || !waiter.takes",
            "is_nothing(&reply)",
        ]],
    },
    Bug {
        name: "a write invalidates only its first key",
        seeds: (100, "cache"),
        edits: &[[
            "raftstore/src/machine/changes.rs",
            "observer(list)",
            "observer(&list[..list.len().min(1)])",
        ]],
    },
    Bug {
        name: "the log has another splice than the leader",
        seeds: (100, "model"),
        edits: &[[
            "redis/commands/src/command/json/splice.rs",
            "word(range.end - range.start)",
            "word(0)",
        ]],
    },
];
