//! The seeded bugs of requests across Regions. They are looked for with `--spanning`.

use crate::bugs::Bug;

const TRANSACTION: &str = "redis/src/server/spanning/transaction.rs";
const LOCKS: &str = "redis/src/server/spanning/transaction/locks.rs";
const SHARING: &str = "redis/src/server/spanning/sharing.rs";
const SETTLE: &str = "redis/src/server/spanning/settle.rs";
const PARTICIPANT: &str = "redis/src/server/spanning/participant.rs";
const STORED: &str = "redis/src/server/spanning/stored.rs";
const STEPS: &str = "redis/commands/src/command/spanning.rs";
const RUN: &str = "redis/src/evaluate/run.rs";

/// A participant returns rows whoever has locked them.
const ANY_HOLDER: [&str; 3] = [STORED, "lock.as_deref() == holder", "true"];

const LISTS: (u64, &str) = (200, "untagged");
const TRANSFERS: (u64, &str) = (200, "transfers");
const LEASES: (u64, &str) = (400, "leases");
const FEED: (u64, &str) = (1000, "SkewedFeed");

pub const SPANNING_BUGS: &[Bug] = &[
    Bug {
        name: "spanning: a read is not validated",
        seeds: LISTS,
        edits: &[["redis/src/server/spanning/read.rs", "self.validate(&evaluated).await?", "()"]],
    },
    Bug {
        name: "spanning: a write breaks no watch",
        seeds: LISTS,
        edits: &[["redis/src/state/key_watches.rs", "!watches.by_key.is_empty()", "false"]],
    },
    Bug {
        name: "spanning: only the first key is watched",
        seeds: TRANSFERS,
        edits: &[[PARTICIPANT, "watch.keys.add(key)", "if index == 0 { watch.keys.add(key) }"]],
    },
    Bug {
        name: "spanning: a read across Regions ignores locks",
        seeds: TRANSFERS,
        edits: &[
            [
                PARTICIPANT,
                "waits::claim(context, &keys, deadline)",
                "waits::claim(context, &[], deadline)",
            ],
            ANY_HOLDER,
        ],
    },
    Bug {
        name: "spanning: a deposed leader validates",
        seeds: (400, "untagged, DeposedLeaders"),
        edits: &[[
            PARTICIPANT,
            "self.region.read_index(self.head.epoch).await",
            "{ let epoch = self.head.epoch; self.region.read_applied(epoch) }",
        ]],
    },
    Bug {
        name: "spanning: a lock expires",
        seeds: LISTS,
        edits: &[[
            SETTLE,
            "abort(all, id).await?",
            "release(all, id, keys.clone()).await?; abort(all, id).await?",
        ]],
    },
    Bug {
        name: "spanning: keys that are read are not locked",
        seeds: LISTS,
        edits: &[
            [
                LOCKS,
                "taken.result.clock.is_some()",
                "let is_written = |key: &Bytes| self.group.requests.commands.iter().any(|it| \
                     crate::evaluate::has_script(it) \
                     || it.calls().any(|(it, args)| it.is_write() && key.ends_with(&args[1]))); \
                 let read = keys.iter().filter(|key| !is_written(key)).cloned().collect(); \
                 super::release(&self.participants, self.id, read).await?; \
                 !taken.result.clock.is_none()",
            ],
            ANY_HOLDER,
        ],
    },
    Bug {
        name: "spanning: apply ignores locks",
        seeds: LISTS,
        edits: &[[
            "redis/commands/src/keyspace/view.rs",
            "self.source.read.may_be_locked(user.slot)",
            "false",
        ]],
    },
    Bug {
        name: "spanning: a read in one Region ignores locks",
        seeds: LEASES,
        edits: &[
            ["redis/commands/src/keyspace/latest.rs", "self.read.may_be_locked(slot)", "false"],
            ["redis/src/server/leader/region_read.rs", "!waits::has_locks(context)", "true"],
        ],
    },
    Bug {
        name: "spanning: Lock ignores watches",
        seeds: TRANSFERS,
        edits: &[[LOCKS, "result.watched_until_ms?", "u64::MAX"]],
    },
    Bug {
        name: "spanning: EXEC ignores locks of watched keys",
        seeds: TRANSFERS,
        edits: &[["redis/src/evaluate/transaction.rs", "self.check_watched_locks(watches)?", "()"]],
    },
    Bug {
        name: "spanning: Lock overtakes Begin",
        seeds: LISTS,
        edits: &[[
            TRANSACTION,
            "self.begin(&mut keys).await?",
            "let others = keys.split_off(keys.len().min(1)); \
             self.state = State::Pending; \
             let mut records = self.lock(others).await?; \
             self.state = State::New; \
             records.extend(Self::begin(self, &mut keys).await?); \
             records",
        ]],
    },
    Bug {
        name: "spanning: a lost Lock is sent again",
        seeds: (1000, "LateSteps"),
        edits: &[[
            LOCKS,
            "to.take(call, bytes).await",
            "match to.take(call.clone(), bytes).await { \
                 Err(Failure::Unknown) => return Ok(None), \
                 outcome => outcome, \
             }",
        ]],
    },
    Bug {
        name: "spanning: rows come from any replica",
        seeds: LISTS,
        edits: &[[
            "redis/src/server/spanning/transaction/rows.rs",
            "leader.page(ReadRange { holder, ..call }).await",
            "use neokv_engine::{Direction, KeyRange, Read}; \
             let range = KeyRange::new(&*call.start, &*call.end); \
             let mut page = RowPage::default(); \
             let way = if call.is_reverse { Direction::Reverse } else { Direction::Forward }; \
             let family = neokv_encoding::family::Family::Subkey; \
             let mut rows = self.group.context.engine.cursor(family, range, way).unwrap(); \
             while let Some((key, value)) = rows.next().unwrap() { \
                 page.keys.push(key.to_vec().into()); \
                 page.values.push(value.to_vec().into()); \
             } \
             Ok(RowPage { is_last: true, ..page })",
        ]],
    },
    Bug {
        name: "spanning: a stale replica answers Abort",
        seeds: LISTS,
        edits: &[[
            SETTLE,
            "attempts.await",
            "let row = id.record_key(); \
             let listed = crate::keyspace::lock_index::read_listed(&all.context.engine, &row); \
             let stored = listed.unwrap().is_some(); \
             if !stored { return Ok(Decision::NoRecord); } \
             attempts.await",
        ]],
    },
    Bug {
        name: "spanning: a stale replica answers Resolve",
        seeds: LISTS,
        edits: &[[
            SETTLE,
            "Step::Resolve(Writes { clock, changes }, journal_clock)",
            "let mut changes: Vec<neokv_encoding::spanning::Change> = changes; \
             changes.retain(|it| super::waits::holder(&all.context, &it.key).is_some()); \
             Step::Resolve(Writes { changes, clock }, journal_clock)",
        ]],
    },
    Bug {
        name: "spanning: an aborted transaction commits",
        seeds: LISTS,
        edits: &[[STEPS, "!is_pending", "false"]],
    },
    Bug {
        name: "spanning: a committed transaction is aborted",
        seeds: LISTS,
        edits: &[[STEPS, "is_committed(&found)", "false"]],
    },
    Bug {
        name: "spanning: a locking read does not commit",
        seeds: TRANSFERS,
        edits: &[[
            TRANSACTION,
            "self.commit(commit, messages).await?",
            "if commit.writes().unwrap().changes.iter().any(|it| !it.rows.is_empty()) { \
                 Self::commit(self, commit, messages).await? \
             } else { false }",
        ]],
    },
    Bug {
        name: "spanning: a forgotten commit runs again",
        seeds: (1000, "LostAnswers"),
        edits: &[[
            TRANSACTION,
            "abort(&self.participants, self.id).await",
            "abort(&self.participants, self.id).await \
                 .map(|it| if let Decision::NoRecord = it { Decision::Aborted } else { it })",
        ]],
    },
    Bug {
        name: "spanning: Resolve takes any lock",
        seeds: LISTS,
        edits: &[[
            STEPS,
            "tx.view().holder(&key)? == Some(id)",
            "tx.view().holder(&key)?.is_some()",
        ]],
    },
    Bug {
        name: "spanning: Release takes any lock",
        seeds: LISTS,
        edits: &[[STEPS, "holder == id", "true"]],
    },
    Bug {
        name: "spanning: Forget does not wait for moved keys",
        seeds: (400, "untagged, Reshaping"),
        edits: &[[
            "redis/src/server/spanning/calls.rs",
            "it.is_err()",
            "matches!(it, Err(Failure::Unknown))",
        ]],
    },
    Bug {
        name: "spanning: holders are not wounded or swept",
        seeds: (200, "LostCoordinators"),
        edits: &[
            ["redis/src/server/spanning/sweeper.rs", "is_running(&context, id).await", "true"],
            [LOCKS, "self.id.wounds(*holder)", "false"],
        ],
    },
    Bug {
        name: "spanning: Commit has no journal clock",
        seeds: FEED,
        edits: &[[STEPS, "journaled.clock", "0"]],
    },
    Bug {
        name: "spanning: Resolve has no journal clock",
        seeds: FEED,
        edits: &[[
            STEPS,
            "tx.journal().0.record_spanning(journal_clock, &[])",
            "tx.journal().0.record_spanning(0, &[])",
        ]],
    },
    Bug {
        name: "spanning: a cut has a committed record",
        seeds: TRANSFERS,
        edits: &[[
            "raftstore/src/operation/cut.rs",
            "self.machine.is_settled(state, it.slots)",
            "true",
        ]],
    },
    Bug {
        name: "spanning: a purge ignores locks",
        seeds: LEASES,
        edits: &[[
            "redis/commands/src/keyspace/tx/purge.rs",
            "self.view().holder(&user)?.is_some()",
            "if let Some(id) = self.view().holder(&user)? { \
                 self.unlock(&user); \
                 let removed = self.purge_within(key, expire_ms, budget); \
                 self.lock(&user, id); \
                 return removed; \
             } \
             false",
        ]],
    },
    Bug {
        name: "spanning: Resolve obeys expiry",
        seeds: LEASES,
        edits: &[[
            STEPS,
            "tx.write_change(&key, change)?",
            "let row = tx.view().read().get(Family::Metadata, &change.key)?.map(|it| it.to_vec()); \
             let record = row.as_deref().map(neokv_encoding::metadata::KeyRecord::decode); \
             let gone_ms = record.transpose()?.map_or(0, |it| it.deadlines().gone_ms()); \
             if !(1..=tx.now_ms()).contains(&gone_ms) { Tx::write_change(tx, &key, change)? }",
        ]],
    },
    Bug {
        name: "spanning: a script keeps the time from before its locks",
        seeds: LEASES,
        edits: &[["redis/src/server/spanning/evaluation.rs", "evaluated.has_read_time", "false"]],
    },
    Bug {
        name: "spanning: a dry run's replies count",
        seeds: LISTS,
        edits: &[[
            "redis/src/server/spanning/evaluation.rs",
            "drop(evaluated)",
            "source.lock_all(guessed).await?; return Ok(evaluated)",
        ]],
    },
    Bug {
        name: "spanning: a group with an unknown outcome is dissolved",
        seeds: (1000, "LostAnswers"),
        edits: &[[SHARING, "matches!(failure, Failure::Unknown)", "false"]],
    },
    Bug {
        name: "spanning: a request runs in a group and alone",
        seeds: (1000, "untagged, overloaded"),
        edits: &[[SHARING, "ticket.withdraw()", "true"]],
    },
    Bug {
        name: "spanning: a watch joins a group that writes its key",
        seeds: TRANSFERS,
        edits: &[["redis/src/evaluate/groups.rs", "are_keys_known && !keys.contains(key)", "true"]],
    },
    Bug {
        name: "spanning: a snapshot's locks are not listed",
        seeds: (400, "purge above 100 entries"),
        edits: &[["engine/src/transfer/ingest.rs", "self.list_tracked()?", "()"]],
    },
    Bug {
        name: "spanning: a flush ignores locks",
        seeds: (200, "flush"),
        edits: &[
            [
                "redis/commands/src/keyspace/tx/clear.rs",
                "self.view().check_all_locks(namespaces)?",
                "()",
            ],
            ["redis/src/server/spanning/waits.rs", "databases.owner(it) == owner", "false"],
            // Region locks would hide both. Database 1 goes without, as below level 8.
            [
                "redis/src/server/execution/flush.rs",
                "context.services.may_span()",
                "writer.origin().namespace >> 24 != 1",
            ],
        ],
    },
    Bug {
        name: "spanning: a flush takes no Region locks",
        seeds: (200, "flush"),
        edits: &[["redis/src/server/execution/flush.rs", "locks.is_none()", "false"]],
    },
    Bug {
        name: "spanning: a Region lock does not wait for locked keys",
        seeds: (200, "flush"),
        edits: &[
            [PARTICIPANT, "self.drain(id, until).await", "Ok(None)"],
            [STORED, "other_lock(read, place, id)?.is_some()", "false"],
        ],
    },
    Bug {
        name: "spanning: KEYS ignores a broken watch",
        seeds: (200, "flush"),
        edits: &[[
            "redis/src/server/spanning/participant/pins.rs",
            "keys.add_namespace(head.namespace)",
            "()",
        ]],
    },
    Bug {
        name: "spanning: Lock ignores Region locks",
        seeds: (200, "flush"),
        edits: &[
            [STEPS, "*it != own_lock", "false"],
            [
                "redis/src/server/spanning/waits.rs",
                "region_locks(context, slots.start, namespace)",
                "Vec::new()",
            ],
        ],
    },
    Bug {
        name: "spanning: a pipeline passes its parked command",
        seeds: LISTS,
        edits: &[[RUN, "index < deferred_until", "false"]],
    },
];
