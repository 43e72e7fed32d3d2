//! One attempt of a blocking command on its leader.
//!
//! A leader in this store parks the command for its whole time, and hands it the data. On another
//! store it takes three attempts:
//!
//! 1. A **look**: a pop that does not wait. It ends with `TimedOut` if there is nothing.
//! 2. A wait that pops nothing, in slices. It ends with `Ready`.
//! 3. Another look.
//!
//! The loss of a leader then leaves nothing in doubt for the clients that only waited, at the price
//! of a round trip in which another client may be faster.

use std::sync::Arc;
use std::time::Duration;

use super::Leader;
use super::loads::Loaded;
use crate::machine::Statement;
use crate::server::blocking::attempt::{Attempt, LONG_SLICE, WaitTerms};
use crate::server::blocking::park;
use crate::server::remote::Origin;
use crate::server::routing::destination::{Destination, Replica};

impl Leader<'_> {
    /// The longest time that one attempt waits. `None` if it takes the data, however long it waits.
    pub(crate) fn wait_slice(&self, arrived: u64) -> Option<Duration> {
        // Waiters that came together should not all ask again together.
        let slice = LONG_SLICE + Duration::from_millis(arrived % (LONG_SLICE.as_secs() * 1000));
        self.to.is_elsewhere().then_some(slice)
    }

    /// Makes one attempt. The statement gets the words with which it has waited.
    pub(crate) async fn wait<I>(
        &self,
        origin: Origin,
        statement: &mut Statement,
        terms: &mut WaitTerms,
        interrupt: impl Future<Output = I>,
    ) -> Attempt<I> {
        let (context, Destination { replica, descriptor }) = (self.context, &self.to);
        let leader = match replica {
            Replica::Here(region) => {
                let (place, terms) = ((region, descriptor.epoch), (terms, Loaded::default()));
                return park::attempt(context, place, statement, terms, interrupt).await;
            }
            Replica::There(leader) => leader,
        };
        // One that has waited may be out of time, and is still no look.
        let is_look = terms.limit == Some(Duration::ZERO) && (terms.takes || !terms.is_resumed);
        let terms = *terms;
        if is_look {
            // Nothing interrupts a look, because what it takes must not be lost.
            let limit = context.settings.config.write_timeout * if terms.takes { 2 } else { 1 };
            return leader.attempt(descriptor, origin, statement, terms, limit).await;
        }
        assert!(!terms.takes, "an element would be lost with an interrupted wait");
        let relays = &context.services.relays;
        let waiting = leader.relay(relays, (descriptor, origin), statement, terms);
        tokio::select! {
            attempt = waiting => attempt,
            interrupt = interrupt => Attempt::Interrupted(interrupt),
        }
    }

    /// Gives the next waiters an element that this one may have been promised and does not take.
    /// Another store does that by itself.
    pub(crate) fn pass_on(&self, statement: Statement) {
        if !self.to.is_elsewhere() {
            let (context, never) = (Arc::downgrade(self.context), std::future::pending::<()>());
            tokio::spawn(park::pass_on(context, self.descriptor().id, statement, never));
        }
    }
}
