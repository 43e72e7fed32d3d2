//! What only the commands of an import may do to a stream, from format level 6 on.
//!
//! Redis 8 replicates these writes as they are, and their effects depend on the groups. `neoctl`
//! sends them as forms of commands that NeoKV has. A policy is KEEPREF, DELREF or ACKED.
//!
//! | Redis 8 | inside IMPORTAPPLY |
//! | --- | --- |
//! | XADD and XTRIM with a policy | the same |
//! | XDELEX | `XDEL key policy id …` |
//! | XACKDEL | `XDEL key policy GROUP group id …` |
//! | XNACK | `XCLAIM key group "" 0 NACK SILENT\|FAIL\|count FORCE\|PENDING id …` |

use neokv_encoding::stream::{Id, Pending};
use neokv_engine::Direction;
use neokv_resp::Reply;

use super::open_group::{OpenGroup, acknowledge};
use super::open_stream::OpenStream;
use super::parse::{self, ALL};
use crate::command::args::is;
use crate::command::{Args, CommandResult};
use crate::error::CommandError;
use crate::keyspace::Tx;
use crate::number;

/// How many ids a trim reads at a time.
const PAGE: u64 = 100;

/// What the removal of an entry does about the groups that still need it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Policy {
    /// It stays pending in them.
    KeepRef,
    /// They forget it.
    DelRef,
    /// It is not removed.
    Acked,
}

impl Policy {
    pub fn parse(word: &[u8]) -> Option<Policy> {
        [("KEEPREF", Policy::KeepRef), ("DELREF", Policy::DelRef), ("ACKED", Policy::Acked)]
            .into_iter()
            .find_map(|(name, policy)| is(word, name).then_some(policy))
    }

    /// Prepares the groups for the removal of these entries. Returns those that may go.
    fn admit(
        self,
        tx: &mut Tx<'_>,
        stream: &OpenStream,
        mut ids: Vec<Id>,
    ) -> Result<Vec<Id>, CommandError> {
        if self == Policy::KeepRef {
            return Ok(ids);
        }
        for mut group in OpenGroup::all(&tx.view(), stream, &mut tx.view().reply_limit())? {
            for id in std::mem::take(&mut ids) {
                let pending = group.pending(&tx.view(), id)?;
                if self == Policy::Acked && (pending.is_some() || id > group.row.last_delivered) {
                    continue;
                }
                pending.map_or(Ok(()), |pending| group.release(tx, id, &pending))?;
                ids.push(id);
            }
            group.save(tx)?;
        }
        Ok(ids)
    }

    /// Takes `[GROUP group] id …` of an XDEL, and returns the ids to delete. With a group, only its
    /// pending entries count, and they are acknowledged first.
    pub fn deleted(
        self,
        tx: &mut Tx<'_>,
        stream: &OpenStream,
        words: &Args,
    ) -> Result<Vec<Id>, CommandError> {
        let ids = match words {
            [word, group, ids @ ..] if is(word, "GROUP") => acknowledge(tx, stream, group, ids)?,
            ids => parse::ids(ids)?,
        };
        self.admit(tx, stream, ids)
    }

    /// Removes the oldest entries that may go, while the stream is longer than `length` and they
    /// are before `end`. Returns how many.
    pub fn trim(
        self,
        tx: &mut Tx<'_>,
        stream: &mut OpenStream,
        (length, end): (u64, Option<Id>),
    ) -> Result<u64, CommandError> {
        let (mut rest, mut removed) = (ALL, 0);
        loop {
            let (count, mut ids) = (stream.length().saturating_sub(length).min(PAGE), Vec::new());
            stream.each_entry(&tx.view(), rest, (count, Direction::Forward), |id, _| {
                ids.extend(end.is_none_or(|end| id < end).then_some(id));
                Ok(())
            })?;
            let Some(last) = ids.last() else { break };
            rest = parse::after(*last);
            for id in self.admit(tx, stream, ids)? {
                stream.remove(tx, id)?;
                removed += 1;
            }
        }
        let first = stream.edge(&tx.view(), 1, Direction::Forward)?.pop();
        stream.state.first = first.unwrap_or_default();
        Ok(removed)
    }
}

/// Takes the words after NACK. As in an RDB file, a released entry goes to the consumer with an
/// empty name, and can be claimed at once.
pub(super) fn nack(
    tx: &mut Tx<'_>,
    (stream, mut group): (&OpenStream, OpenGroup<'_>),
    words: &Args,
) -> CommandResult {
    let [mode, which, ids @ ..] = words else { return Err(CommandError::Syntax) };
    for id in parse::ids(ids)? {
        let old = group.pending(&tx.view(), id)?;
        if old.is_none() && !(is(which, "FORCE") && stream.has_entry(&tx.view(), id)?) {
            continue;
        }
        let deliveries = match old.as_ref().map_or(0, |old| old.deliveries) {
            before if is(mode, "SILENT") => before.saturating_sub(1),
            before if is(mode, "FAIL") => before,
            _ => number::positive_count(mode)?,
        };
        let new = Pending { delivered_ms: 0, deliveries, consumer: Vec::new() };
        group.assign(tx, id, old.as_ref(), &new)?;
    }
    group.save(tx).map(|()| Reply::Ok)
}
