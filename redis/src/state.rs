//! What a running server remembers besides the data, for connections and the evaluator.
//!
//! A module uses only those above it:
//!
//! | module | what it is |
//! | --- | --- |
//! | [`changed_keys`], [`key_watches`] | which keys have changed, for search and for reads |
//! | [`observers`] | attaching these and the index of locks to an engine |
//! | [`feed`] | what the readers of the change journal share |
//! | [`gate`], [`refusals`], [`relays`] | SWAPDB's gate; refusals across Regions; waits on other stores |
//! | [`search_cursors`], [`search`] | the cursors of aggregations; this store's search indexes |
//! | [`search_pins`] | the states that searches keep between their rounds |
//! | [`admin`] | the slow log, pauses, and the request to stop |
//! | [`stats`], [`facts`] | counters, and what INFO tells |
//! | [`scripts`] | cached and running scripts |
//! | [`slots`] | sets of slots, and those that were led here lately |
//! | [`maxmemory`] | the stored bytes of namespaces, their limits, and the use of their keys |
//! | [`reports`] | the stored bytes in the Regions that have no replica here |
//! | [`index_queue`] | the sorted sets that wait for a rank index |
//! | [`services`] | all of these together |
//! | [`host`] | the process as commands about the connection see it |

pub mod admin;
pub(crate) mod changed_keys;
pub mod facts;
pub(crate) mod feed;
mod gate;
pub mod host;
pub(crate) mod index_queue;
pub(crate) mod key_watches;
pub(crate) mod maxmemory;
pub mod observers;
mod refusals;
pub(crate) mod relays;
pub(crate) mod reports;
pub mod scripts;
pub(crate) mod search;
mod search_cursors;
pub(crate) mod search_pins;
pub mod services;
pub(crate) mod slots;
pub mod stats;
