//! Evaluated entries that are in flight together, each built on those before it.
//!
//! ```text
//!   applied        in flight                        being evaluated
//!   clock 40  ◀──  40 → 43  ◀──  (a read)  ◀──  43 → 44  ◀──  44 → ?
//! ```
//!
//! Apply protects the links that write, by the clock. A link that only reads has no entry, so it
//! counts only if every link before it has taken effect. Nothing is added to a chain after a
//! failure; the next evaluation waits for the log to be applied, and begins a new one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::machine::evaluator::Projection;

/// The term, the version of the epoch and the era of the clock. A chain ends with each of them.
pub(super) type Tenure = (u64, u64, u64);

/// See the module. Its links own it, so its rows are freed with the last one.
#[derive(Default)]
pub(super) struct Chain {
    tenure: Tenure,
    /// `None` during an evaluation, and when no link can be added.
    end: Mutex<Option<End>>,
    /// How many writes of the projection are applied.
    applied: AtomicUsize,
    is_broken: AtomicBool,
}

/// What the next link is built on.
pub(super) struct End {
    pub(super) projection: Projection,
    pub(super) last: Predecessor,
}

/// Tells whether all earlier links have taken effect, once their replies are released.
pub(super) struct Predecessor(oneshot::Receiver<bool>);

/// One evaluation in a chain. Dropping it without [`Link::release`] breaks the chain.
pub(super) struct Link {
    chain: Arc<Chain>,
    before: Option<Predecessor>,
    /// `None` once released.
    next: Option<oneshot::Sender<bool>>,
    /// The writes of the projection, up to and including its own.
    writes: usize,
}

impl Chain {
    /// A chain without links.
    pub(super) fn new(tenure: Tenure) -> Arc<Chain> {
        Arc::new(Chain { tenure, ..Chain::default() })
    }

    /// Takes the end out, if a link of this tenure may follow. The caller must take its snapshot
    /// afterwards, so that it has the rows that are dropped here.
    pub(super) fn take_end(&self, tenure: Tenure) -> Option<End> {
        let is_usable = self.tenure == tenure && !self.is_broken.load(Ordering::Acquire);
        let mut end = self.end.lock().take().filter(|_| is_usable)?;
        end.projection.rows.forget(self.applied.load(Ordering::Acquire));
        Some(end)
    }

    /// Adds a link. Without a projection it is the last.
    pub(super) fn add(
        self: Arc<Self>,
        before: Option<Predecessor>,
        projection: Option<Projection>,
    ) -> Link {
        let (next, released) = oneshot::channel();
        let writes = projection.as_ref().map_or(0, |projection| projection.rows.writes());
        *self.end.lock() =
            projection.map(|projection| End { projection, last: Predecessor(released) });
        Link { chain: self, before, next: Some(next), writes }
    }
}

impl Link {
    /// Waits until the earlier links are released. True if all of them have taken effect.
    pub(super) async fn turn(&mut self) -> bool {
        match self.before.take() {
            Some(Predecessor(released)) => released.await.unwrap_or(false),
            None => true,
        }
    }

    /// Lets the next link release its replies.
    pub(super) fn release(mut self, all_took_effect: bool) {
        if let Some(next) = self.next.take_if(|_| all_took_effect) {
            self.chain.applied.fetch_max(self.writes, Ordering::AcqRel);
            // There may be no next link.
            let _ = next.send(true);
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        if self.next.is_some() {
            self.chain.is_broken.store(true, Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use neokv_engine::Unapplied;

    use super::*;

    const TENURE: Tenure = (3, 7, 0);

    fn links<const N: usize>(chain: &Arc<Chain>) -> [Link; N] {
        std::array::from_fn(|_| {
            let before = chain.take_end(TENURE).map(|end| end.last);
            let rows = Unapplied::default();
            let projection = Projection { clock: 0, rows, writes: None, held: 0, shows_data: true };
            Arc::clone(chain).add(before, Some(projection))
        })
    }

    #[test]
    fn a_link_waits_for_the_one_before_it() {
        let chain = Chain::new(TENURE);
        let [mut first, mut second] = links(&chain);
        assert_eq!(first.turn().now_or_never(), Some(true));
        let mut turn = std::pin::pin!(second.turn());
        assert_eq!(turn.as_mut().now_or_never(), None);
        first.release(true);
        assert_eq!(turn.now_or_never(), Some(true));
        assert!(chain.take_end(TENURE).is_some());
    }

    #[test]
    fn a_link_without_effect_or_with_an_unknown_outcome_breaks_the_chain() {
        for end in [|link: Link| link.release(false), drop] {
            let chain = Chain::new(TENURE);
            let [first, mut second] = links(&chain);
            end(first);
            assert_eq!(second.turn().now_or_never(), Some(false));
            assert!(chain.take_end(TENURE).is_none());
        }
    }

    #[test]
    fn a_chain_ends_with_its_term_its_epoch_and_its_era() {
        for other in [(4, 7, 0), (3, 8, 0), (3, 7, 1)] {
            let chain = Chain::new(TENURE);
            let [_link] = links(&chain);
            assert!(chain.take_end(other).is_none());
        }
    }
}
