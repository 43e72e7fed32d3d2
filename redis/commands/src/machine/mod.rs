//! What a log entry does: the state machine that Raft drives.
//!
//! ```text
//! leader    LogCommand, … ──encode(stamp)──► RedisWriteRequest { hlc, seed, commands, bounds }
//!                                             one log entry
//! replicas  RedisWriteRequest ──apply──► rows in the batch, an Outcome for each command
//!                                         that was not left out
//! ```
//!
//! [`RedisMachine::apply`] is a pure function of the stored state and the entry, so that every
//! replica, whenever it applies the entry, writes the same bytes:
//!
//! * **Time** is `base = max(entry.hlc, Region clock)`. A key has expired if its expiry is at or
//!   before the milliseconds of `base`, for all commands of the entry alike.
//! * **Versions** of new collections are `base + position of the command`. Afterwards the Region's
//!   clock is `base + number of commands`, so no version is used twice, also not after a change of
//!   leader.
//! * **Randomness** starts from the entry's seed and the position of the command.
//! * **Bounds**: one command may write [`Bounds::command_bytes`], and gather half as many for its
//!   answer; what would be more fails and is undone. Once the commands of an entry have written and
//!   answered [`Bounds::entry_bytes`], or one has failed that way, those behind are left out of it:
//!   they have no effect and no reply, and the leader proposes them again. So an entry takes
//!   bounded memory to apply, whatever its commands ask for (`SUNIONSTORE` writes a whole set,
//!   `GETEX` returns a whole string). The leader writes both bounds into the entry, and what is
//!   counted follows from state and entry alone ([`Batch::metered`],
//!   [`reply_bytes`]), so all replicas stop at the same command. That makes the count a part of
//!   what an entry means: if a new release of a handler counted differently, replicas of the two
//!   releases would diverge.
//! * **Work** that writes nothing is bounded in the same two ways from level 10 on. It is counted
//!   in the rows that a command reads (`keyspace/work.rs`).
//! * **The format level** is the entry's, never this release's ([`neokv_encoding::level`]). A
//!   handler that gains an option, or changes what it writes, asks [`Tx::level`]. An entry of a
//!   level that this release does not know stops the Region: it would be applied differently
//!   elsewhere.
//! * **An evaluated entry** holds the writes that the leader found by running scripts, watched
//!   transactions and blocking commands ([`Draft`]). It takes effect as a whole if the Region's
//!   clock is the one that the leader started from, and otherwise not at all.
//! * **Misrouted commands** have no effect: those with a key whose slot the Region does not own as
//!   of this entry, and those for the whole Region if its range has changed since they were
//!   proposed. From level 9 on that holds for all commands of such an entry, so that none
//!   overtakes an earlier one of its client. The server routes them again.
//! * **A command that meets a lock** counts as misrouted, and ends the entry, so that the next
//!   commands of its client do not overtake it.
//! * **A failing command** leaves nothing behind: its writes are undone, and the error is its
//!   reply. An entry that cannot be understood, or a store that cannot be read, stops the Region
//!   instead: if each replica guessed, they would diverge.

mod bounds;
mod call;
mod decoded;
mod draft;
mod evaluated;
mod fetch;
mod flush;
pub mod loads;
mod purge;
mod ranges;
mod region_locks;
mod request;
mod restore;
mod scratch;
mod transaction;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::metadata::PackLimit;
use neokv_encoding::proto::WriteCommand;
use neokv_encoding::proto::write_command::Kind;
use neokv_encoding::region::Descriptor;
use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_encoding::{hlc, level};
use neokv_engine::{Batch, Engine, EngineError, KeyRange, Read, RowKeys};
use neokv_raftstore::{
    ApplyContext, ApplyError, Outcome, RegionEvent, SplitMix64, Stamp, StateMachine,
};
use neokv_resp::Reply;

pub use self::bounds::Bounds;
use self::bounds::ENTRY_STEPS;
use self::call::{Call, check_write, client_of, command_of, write_command};
use self::decoded::{Decoded, Item, positions};
pub use self::draft::{Draft, Mark};
pub use self::purge::{PurgeCounts, Purged};
pub use self::ranges::{has_committed_record, key_ranges};
use self::request::Head;
pub use self::request::{ExpiredKey, LogCommand};
pub use self::transaction::{Statement, TOO_LARGE, TOO_MUCH_WORK, Transaction};
use crate::command::Command;
use crate::command::declare::Scope;
use crate::command::declare::keys::keys;
use crate::error::CommandError;
use crate::keyspace::journal::{self, Recorder, recorded};
use crate::keyspace::reply_limit::reply_bytes;
use crate::keyspace::{Tx, TxSource, Work, WriteBatch};

/// The state machine of Regions that hold Redis keys. It has no memory of its own: all of its state
/// is in the engine.
#[derive(Clone, Copy, Debug)]
pub struct RedisMachine {
    /// What this store, where it leads, writes into its entries.
    bounds: Bounds,
    pack_limit: PackLimit,
}

impl Default for RedisMachine {
    fn default() -> RedisMachine {
        RedisMachine::new(Bounds::default())
    }
}

impl RedisMachine {
    /// A machine whose entries have these bounds.
    #[must_use]
    pub fn new(bounds: Bounds) -> RedisMachine {
        RedisMachine { bounds, pack_limit: PackLimit::DEFAULT }
    }

    /// The same machine, whose entries keep collections packed up to this limit. Apply takes the
    /// limit from the entry, so the replicas of a Region need not have the same.
    #[must_use]
    pub fn packing(self, pack_limit: PackLimit) -> RedisMachine {
        RedisMachine { pack_limit, ..self }
    }

    /// The bounds of its entries.
    #[must_use]
    pub fn bounds(&self) -> Bounds {
        self.bounds
    }
}

impl StateMachine for RedisMachine {
    type Command = LogCommand;
    type Reply = Reply;
    type Pending = ();

    /// A delete leaves the rows of a collection to the engine.
    fn loaded(&self, engine: &Engine, _: &Descriptor) -> Result<(), EngineError> {
        engine.collect_orphans();
        Ok(())
    }

    fn weight(&self, command: &LogCommand) -> usize {
        command.weight()
    }

    fn alone(&self, command: &LogCommand) -> bool {
        match command {
            LogCommand::Client { command, .. } => command.is_alone(),
            other => matches!(other, LogCommand::Restore(_)),
        }
    }

    fn encode(&self, stamp: Stamp, commands: &[LogCommand]) -> Bytes {
        self.encode_at(level::MAX, stamp, commands)
    }

    fn encode_at(&self, level: u32, stamp: Stamp, commands: &[LogCommand]) -> Bytes {
        let (bounds, pack_limit) = (self.bounds.for_next_entry(), self.pack_limit);
        request::encode(&Head { stamp, bounds, level, evaluated_at: None, pack_limit }, commands)
    }

    fn decode(&self, payload: &Bytes) -> Result<Vec<LogCommand>, ApplyError> {
        let entry = Decoded::new(payload)?;
        let commands = entry.commands.iter().map(|item| match item {
            Item::Client { namespace, words, .. } => {
                client_of(*namespace, entry.args(words).into())
            }
            Item::Other(command) => command_of((**command).clone()),
        });
        commands.collect()
    }

    fn prefetch(&self, command: &LogCommand, rows: &mut RowKeys) {
        match command {
            LogCommand::Client { namespace, command, args } => {
                command.records(*namespace, args, rows);
            }
            LogCommand::Transaction(transaction) => {
                for it in &transaction.statements {
                    it.command.records(it.namespace, &it.args, rows);
                }
            }
            LogCommand::Blocking { .. } | LogCommand::Purge { .. } | LogCommand::Restore(_) => {}
        }
    }

    fn add_loads(&self, command: &LogCommand, plan: &mut neokv_raftstore::loader::Plan<'_>) {
        loads::add_request(plan, command);
    }

    fn apply(
        &self,
        cx: &mut ApplyContext<'_>,
        payload: &Bytes,
    ) -> Result<Vec<Outcome<Reply>>, ApplyError> {
        // The entry's time: never before that of the entry before it.
        let decoded = Decoded::new(payload)?;
        let request = &decoded.head;
        let base = request.hlc.max(cx.clock);
        // The clock after the entry. Every version that the entry uses is below it, so all of them
        // fit if it does.
        let clock = base.checked_add(decoded.commands.iter().map(positions).sum());
        let clock = clock.ok_or_else(|| {
            ApplyError::Undecodable(format!("the Region's logical clock at {base} would overflow"))
        })?;
        let bounds = match request.evaluated_at {
            // The bounds are those of the leader, whatever memory this replica has.
            None => Bounds::of_entry(request.enough_bytes, request.command_bytes),
            // The evaluation already enforced them, and every command must be applied.
            Some(clock) if clock == cx.clock && cx.is_as_routed() => Bounds::of_entry(0, 0),
            // Something came between the evaluation and this entry.
            Some(_) => return Ok(vec![Outcome::Misrouted]),
        };
        let (seed, level) = (request.seed, level::of_field(request.level));
        let (command_bytes, pack_limit) = (bounds.command_bytes, decoded.pack_limit());
        let limits_work = level >= level::WORK_LIMIT && request.evaluated_at.is_none();
        let entry = EntryContext { base, seed, level, command_bytes, limits_work, pack_limit };
        // Before the commands, because restored rows move it further.
        if !decoded.keeps_clock() {
            cx.clock = clock;
        }
        cx.batch.set_new_versions(base..clock);
        // By the head alone: a new leader may not have heard of the level or the setting yet.
        let mut recorder = Recorder::open(&cx.batch, cx.descriptor.slots).map_err(fault)?;
        let outcomes = match request.evaluated_at {
            None => entry.apply((cx, &mut recorder), &decoded, bounds.entry_bytes, true)?,
            Some(_) => {
                entry.apply_evaluated((cx, &mut recorder), &decoded)?;
                vec![Outcome::Reply(Reply::Ok)]
            }
        };
        if let Some(recorder) = &mut recorder {
            let seed = (level >= level::JOURNAL_HISTORY).then_some(seed);
            recorder.finish(&mut cx.batch, hlc::ms(base), seed);
        }
        Ok(outcomes)
    }

    fn adapt(&self, batch: &mut Batch<'_>, to: RegionEvent) -> Result<(), ApplyError> {
        region_locks::adapt(batch, to).map_err(fault)?;
        journal::adapt(batch, to).map_err(fault)
    }

    fn ranges(&self, descriptor: &Descriptor) -> Vec<(Family, KeyRange)> {
        ranges::all(descriptor.slots)
    }

    fn reply_weight(&self, reply: &Reply) -> usize {
        usize::try_from(reply_bytes(reply)).unwrap_or(usize::MAX / 2)
    }

    fn is_urgent(&self, request: &LogCommand) -> bool {
        request.calls().any(|(_, words)| crate::command::spanning::frees_locks(words))
    }

    fn is_settled(&self, state: &dyn Read, slots: SlotRange) -> bool {
        has_committed_record(state, slots).is_ok_and(|has_record| !has_record)
    }
}

/// Where an entry is applied, and its recorder while the journal is on.
type Target<'a, 'e> = (&'a mut ApplyContext<'e>, &'a mut Option<Box<Recorder>>);

/// What a command has done.
#[derive(PartialEq)]
struct CommandEffect {
    outcome: Outcome<Reply>,
    /// Bytes of work that were undone, because they became too many.
    undone_bytes: u64,
}

impl CommandEffect {
    /// Of a command that has met a lock. It counts as so much work that its entry ends.
    const LOCKED: CommandEffect =
        CommandEffect { outcome: Outcome::Misrouted, undone_bytes: u64::MAX };

    fn reply(reply: Reply) -> CommandEffect {
        CommandEffect { outcome: Outcome::Reply(reply), undone_bytes: 0 }
    }
}

/// What all commands of one entry share.
#[derive(Clone, Copy)]
struct EntryContext {
    /// The hybrid logical clock at which the entry is applied.
    base: u64,
    seed: u64,
    level: u32,
    /// Bytes that one command may write.
    command_bytes: u64,
    /// Whether the work of each command, and of all together, is limited.
    limits_work: bool,
    pack_limit: PackLimit,
}

impl EntryContext {
    /// Runs commands until they have written and answered `entry_bytes`.
    ///
    /// An evaluated entry must not keep its replies. A script drops each before its next call, so
    /// no bound has limited their sum.
    fn apply(
        &self,
        (cx, recorder): Target<'_, '_>,
        entry: &Decoded,
        entry_bytes: u64,
        keeps_replies: bool,
    ) -> Result<Vec<Outcome<Reply>>, ApplyError> {
        let commands = &entry.commands;
        let mut outcomes = Vec::with_capacity(commands.len());
        let (mut position, mut spent) = (0u64, 0u64);
        let mut limit = entry_bytes;
        cx.batch.start_meter();
        let mut fetched = 0;
        let mut steps = 0u64;
        for (index, command) in commands.iter().enumerate() {
            // The first command is always carried out, so that every entry makes progress.
            let written = u64::try_from(cx.batch.metered()).unwrap_or(u64::MAX);
            if position > 0 && (written.saturating_add(spent) >= limit || steps >= ENTRY_STEPS) {
                break;
            }
            if index == fetched {
                fetched = fetch::fetch_records(cx, entry, index);
            }
            let work = self.limits_work.then(Work::default);
            let work = work.as_ref();
            let effect = match command {
                Item::Client { namespace, found, words } => {
                    let call = (*found, entry.args(words));
                    self.client(
                        (cx, recorder),
                        (position, *namespace),
                        call,
                        commands.len() == 1,
                        work,
                    )?
                }
                Item::Other(command) => self.other((cx, recorder), position, command, work)?,
            };
            steps = steps.saturating_add(work.map_or(0, Work::steps));
            position += positions(command);
            if let Some(recorder) = recorder {
                recorder.end_command();
                limit = entry_bytes.saturating_sub(recorder.metered());
            }
            if !keeps_replies {
                assert!(effect != CommandEffect::LOCKED, "an evaluation missed a lock");
                continue;
            }
            // Replies count like writes, and so does work that was undone.
            if let Outcome::Reply(reply) = &effect.outcome {
                let answered = reply_bytes(reply);
                cx.answered += answered;
                spent = spent.saturating_add(answered);
            }
            spent = spent.saturating_add(effect.undone_bytes);
            outcomes.push(effect.outcome);
        }
        Ok(outcomes)
    }

    /// Whether the Region may carry out a command.
    fn belongs_here(&self, cx: &ApplyContext<'_>, command: &Command, args: &[Bytes]) -> bool {
        match command.scope() {
            // After a split, the keys that stayed would be written before those that left.
            _ if self.level >= level::WHOLE_EPOCHS && !cx.is_as_routed() => false,
            Scope::Keys if cx.descriptor.slots == SlotRange::ALL => cx.owns(0),
            Scope::Keys => keys(command.keys, args).all(|key| cx.owns(slot_of(key))),
            // It is about the whole Region, whose range must be the one that the server saw.
            _ => cx.is_as_routed(),
        }
    }

    /// Runs a command that is not a client's.
    fn other(
        &self,
        (cx, recorder): Target<'_, '_>,
        position: u64,
        command: &WriteCommand,
        work: Option<&Work>,
    ) -> Result<CommandEffect, ApplyError> {
        match &command.kind {
            Some(Kind::Purge(purge)) => {
                let owned = purge.keys.iter().filter(|it| cx.owns(slot_of(&it.key)));
                let keys: Vec<ExpiredKey> = owned.cloned().map(ExpiredKey::from).collect();
                let (slots, namespace) = (cx.descriptor.slots, command.namespace);
                let removed = recorded(recorder, &mut cx.batch, |batch| {
                    self.purge(batch, slots, (position, namespace), &keys)
                });
                let removed = removed.map_err(fault)?;
                if let Some(changes) = &mut cx.changes {
                    changes.extend(removed.changes(self.base + position));
                }
                Ok(CommandEffect::reply(removed.reply()))
            }
            Some(Kind::Transaction(transaction)) => {
                self.transaction((cx, recorder), position, transaction, work)
            }
            Some(Kind::Restore(rows)) => {
                // Rows have no effects, so no reader can follow a restore.
                if cx.owns(cx.descriptor.slots.start) && recorder.take().is_some() {
                    journal::adapt(&mut cx.batch, RegionEvent::Reset(cx.descriptor.slots))
                        .map_err(fault)?;
                }
                Ok(CommandEffect { outcome: restore::apply(cx, rows), undone_bytes: 0 })
            }
            Some(Kind::Client(_)) | None => {
                Err(ApplyError::Undecodable("unknown command type".to_owned()))
            }
        }
    }

    /// What the command at `position` writes through.
    fn tx<'a>(
        &self,
        batch: &'a mut dyn WriteBatch,
        slots: SlotRange,
        position: u64,
        namespace: u32,
    ) -> Tx<'a> {
        Tx::new(TxSource {
            batch,
            now_ms: hlc::ms(self.base),
            version: self.base + position,
            // Drawn rather than added: streams of a SplitMix64 whose seeds are a step apart are one
            // stream.
            seed: SplitMix64::new(self.seed ^ position).next_u64(),
            namespace,
            slots,
            max_bytes: self.command_bytes,
        })
        .at_level(self.level)
        .packing(self.pack_limit)
    }

    /// Checks that a command may stand in this entry. `alone`: it is the only one there.
    fn check(&self, command: &Command, alone: bool) -> Result<(), ApplyError> {
        command.check_level(self.level).map_err(|why| ApplyError::Undecodable(why.to_string()))?;
        if command.is_alone() && !alone {
            return Err(ApplyError::Undecodable(format!(
                "{} must be the only command in its log entry",
                command.name
            )));
        }
        Ok(())
    }

    /// Runs a client's command. `alone`: it is the only one of its entry.
    fn client(
        &self,
        (cx, recorder): Target<'_, '_>,
        (position, namespace): (u64, u32),
        (found, args): (Option<&'static Command>, &[Bytes]),
        alone: bool,
        work: Option<&Work>,
    ) -> Result<CommandEffect, ApplyError> {
        let (command, handler) = check_write(found, args)?;
        self.check(command, alone)?;
        // Compared with the descriptor as of this entry, before any effect: the Region may have
        // been split since the entry was proposed.
        if !self.belongs_here(cx, command, args) {
            return Ok(CommandEffect { outcome: Outcome::Misrouted, undone_bytes: 0 });
        }
        if command.is_alone() {
            // It deletes ranges, which later reads of the batch would not notice.
            cx.seal();
        }
        let call = Call { command, handler, args, position, namespace, work };
        match self.run_write(&mut cx.batch, cx.descriptor.slots, (&mut cx.changes, recorder), &call)
        {
            Ok(reply) => Ok(CommandEffect::reply(reply)),
            // The store cannot be read or written: the Region stops.
            Err(error) if error.is_fault() => Err(fault(error)),
            Err(CommandError::Locked(_)) => Ok(CommandEffect::LOCKED),
            // The command fails: its writes are undone, and the error is its reply.
            Err(error) => {
                let exceeded = matches!(error, CommandError::LimitExceeded);
                Ok(CommandEffect {
                    outcome: Outcome::Reply(error.reply()),
                    undone_bytes: if exceeded { self.command_bytes } else { 0 },
                })
            }
        }
    }
}

/// A fault of the store, found while applying.
fn fault(error: CommandError) -> ApplyError {
    match error {
        CommandError::Engine(error) => ApplyError::Engine(error),
        other => {
            ApplyError::Engine(EngineError::Corruption { file: None, detail: other.to_string() })
        }
    }
}

#[cfg(test)]
mod tests;
