//! What a Region holds as of one entry of its log, in one number.
//!
//! ```text
//!   apply thread    the entry is applied ── the engine is frozen, nothing else waits
//!   another thread                          └─ rows in order, at a limited rate ─▶ digest
//!   the leader asks                            "not yet" … "not yet" … the digest
//! ```
//!
//! All replicas apply the same entries, so as of the same entry they hold the same: the rows of the
//! Region, without those that compactions drop, and its clock. Which entry it is, and what the
//! leader does with the answers, is told in [`crate::operation::consistency`].
//!
//! A replica remembers the newest digest only. It is lost with a restart, and a replica that was
//! brought past the entry by a snapshot never had one: whoever asks is told so.

use std::sync::Arc;

use bytes::Bytes;
use neokv_engine::transfer::Pace;
use neokv_engine::{Digest, Engine, EngineError, FrozenEngine};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::base::blocking::in_background_of;
use crate::base::error::StoreError;
use crate::base::panics;
use crate::state::ranges::FamilyRange;
use crate::state::records;
use crate::transport::TransportError;
use crate::transport::wire::{Reader, Writer};

/// Digests that a store computes at the same time. Each keeps a state of the engine open.
const AT_ONCE: usize = 4;

/// What all digests of a store share.
#[derive(Clone)]
pub(crate) struct DigestLimits {
    places: Arc<Semaphore>,
    pace: Arc<Pace>,
}

impl DigestLimits {
    /// Limits with this rate.
    pub(crate) fn new(pace: Arc<Pace>) -> DigestLimits {
        DigestLimits { places: Arc::new(Semaphore::new(AT_ONCE)), pace }
    }
}

/// What a replica says when it is asked for its digest as of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DigestAnswer {
    /// The entry is not applied yet; the last one that is.
    Behind(u64),
    /// Its rows are being read.
    Underway,
    /// The digest.
    Found(u128),
    /// There is none and will be none, for this reason.
    Missing(String),
}

/// The newest digest of one replica. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Digests(Arc<Mutex<Option<(u64, DigestAnswer)>>>);

/// What is digested: a Region as of the last entry that was applied when the engine was frozen.
pub(crate) struct State {
    region: u64,
    index: u64,
    clock: u64,
    engine: FrozenEngine,
    ranges: Vec<FamilyRange>,
}

impl State {
    /// The present state of a Region with these ranges.
    pub(crate) fn freeze(
        engine: &Engine,
        region: u64,
        ranges: Vec<FamilyRange>,
    ) -> Result<State, StoreError> {
        let engine = FrozenEngine::new(engine);
        let applied = records::applied(engine.snapshot(), region)?;
        let applied = applied.ok_or(StoreError::Missing { region, what: "applied" })?;
        let index = applied.log_id.map_or(0, |id| id.index);
        Ok(State { region, index, clock: applied.clock, engine, ranges })
    }

    /// Clock and rows; `None` if the work was given up.
    fn digest(&self, pace: &Pace, goes_on: &dyn Fn() -> bool) -> Result<Option<u128>, EngineError> {
        let mut digest = Digest::default();
        digest.number(self.clock);
        for range in &self.ranges {
            if !digest.rows(self.engine.snapshot(), range.clone(), pace, goes_on)? {
                return Ok(None);
            }
        }
        Ok(Some(digest.finish()))
    }
}

impl Digests {
    /// Computes the digest of `state` on a thread of `runtime` that may block. It ends early when
    /// another one begins, or when `is_over` says that nobody needs it.
    pub(crate) fn begin(
        &self,
        state: State,
        limits: &DigestLimits,
        runtime: &Handle,
        is_over: impl Fn() -> bool + Send + 'static,
    ) {
        let index = state.index;
        let Ok(place) = Arc::clone(&limits.places).try_acquire_owned() else {
            let why =
                format!("the store is already checking {AT_ONCE} other Regions; try again later");
            *self.0.lock() = Some((index, DigestAnswer::Missing(why)));
            return;
        };
        *self.0.lock() = Some((index, DigestAnswer::Underway));
        let (digests, pace) = (self.clone(), Arc::clone(&limits.pace));
        in_background_of(runtime, move || digests.run(&state, &pace, place, &is_over));
    }

    fn run(
        &self,
        state: &State,
        pace: &Pace,
        _place: OwnedSemaphorePermit,
        is_over: &dyn Fn() -> bool,
    ) {
        let goes_on = || self.is_newest(state.index) && !is_over();
        let answer = match panics::catch(|| state.digest(pace, &goes_on)) {
            Ok(Ok(Some(digest))) => DigestAnswer::Found(digest),
            // Who waits for it is told by what has taken its place.
            Ok(Ok(None)) => return,
            Ok(Err(error)) => DigestAnswer::Missing(error.to_string()),
            Err(panic) => DigestAnswer::Missing(format!("internal error: {panic}")),
        };
        if let DigestAnswer::Missing(why) = &answer {
            tracing::error!(
                region = state.region,
                index = state.index,
                why,
                "failed to compute the Region digest"
            );
        }
        let mut newest = self.0.lock();
        if newest.as_ref().is_some_and(|(index, _)| *index == state.index) {
            *newest = Some((state.index, answer));
        }
    }

    fn is_newest(&self, index: u64) -> bool {
        self.0.lock().as_ref().is_some_and(|(newest, _)| *newest == index)
    }

    /// The digest as of entry `index`. `applied` is the last entry that is published as applied: a
    /// digest begins before its entry is.
    pub(crate) fn answer(&self, index: u64, applied: u64) -> DigestAnswer {
        if applied < index {
            return DigestAnswer::Behind(applied);
        }
        match &*self.0.lock() {
            Some((known, answer)) if *known == index => answer.clone(),
            Some((newer, _)) if *newer > index => DigestAnswer::Missing(format!(
                "the digest was superseded by a newer consistency check at entry {newer}"
            )),
            _ => {
                let why = "no digest is available: the replica has restarted since the consistency \
                    check, or skipped its log entry by installing a snapshot";
                DigestAnswer::Missing(why.to_owned())
            }
        }
    }
}

// What is asked, and what is answered:
//
//   question   index u64
//   answer     0 · applied u64 | 1 | 2 · digest u64 u64 | 3 · bytes (why)

pub(crate) fn question_out(index: u64) -> Bytes {
    Writer::new().u64(index).finish()
}

pub(crate) fn question_in(body: Bytes) -> Result<u64, TransportError> {
    let mut from = Reader::new(body)?;
    let index = from.u64()?;
    from.finish()?;
    Ok(index)
}

pub(crate) fn answer_out(answer: &DigestAnswer) -> Bytes {
    let mut out = Writer::new();
    match answer {
        DigestAnswer::Behind(applied) => out.u8(0).u64(*applied),
        DigestAnswer::Underway => out.u8(1),
        DigestAnswer::Found(digest) => out.u8(2).bytes(&digest.to_be_bytes()),
        DigestAnswer::Missing(why) => out.u8(3).bytes(why.as_bytes()),
    };
    out.finish()
}

pub(crate) fn answer_in(body: Bytes) -> Result<DigestAnswer, TransportError> {
    let garbled = |what: &str| TransportError::Garbled(what.to_owned());
    let mut from = Reader::new(body)?;
    let answer = match from.u8()? {
        0 => DigestAnswer::Behind(from.u64()?),
        1 => DigestAnswer::Underway,
        2 => {
            let digest = <[u8; 16]>::try_from(&*from.bytes()?);
            let digest = digest.map_err(|_| garbled("a digest must be 16 bytes long"))?;
            DigestAnswer::Found(u128::from_be_bytes(digest))
        }
        3 => DigestAnswer::Missing(String::from_utf8_lossy(&from.bytes()?).into_owned()),
        other => return Err(garbled(&format!("unknown digest response type {other}"))),
    };
    from.finish()?;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_and_answers_survive() {
        assert_eq!(question_in(question_out(77)).unwrap(), 77);
        for answer in [
            DigestAnswer::Behind(5),
            DigestAnswer::Underway,
            DigestAnswer::Found(u128::MAX - 3),
            DigestAnswer::Missing("restarted".into()),
        ] {
            let body = answer_out(&answer);
            assert_eq!(answer_in(body.clone()).unwrap(), answer);
            for length in 0..body.len() {
                assert!(answer_in(body.slice(..length)).is_err(), "{length} bytes of {answer:?}");
            }
        }
        assert!(answer_in(Writer::new().u8(2).bytes(b"short").finish()).is_err());
        assert!(answer_in(Writer::new().u8(4).finish()).is_err());
    }

    #[test]
    fn a_digest_that_is_not_there_is_explained() {
        let digests = Digests::default();
        assert_eq!(digests.answer(7, 6), DigestAnswer::Behind(6));
        assert!(matches!(digests.answer(7, 7), DigestAnswer::Missing(_)), "after a restart");
        *digests.0.lock() = Some((7, DigestAnswer::Underway));
        assert_eq!(digests.answer(7, 7), DigestAnswer::Underway);
        assert!(matches!(digests.answer(6, 9), DigestAnswer::Missing(_)), "a newer one");
        assert!(matches!(digests.answer(8, 9), DigestAnswer::Missing(_)), "after a snapshot");
    }
}
