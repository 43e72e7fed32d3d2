//! Search indexes: keeping them current on this store, and running a search on all that it needs.
//!
//! ```text
//! apply ──► engine: queue of changed keys ──► indexer ──► index rows in RocksDB
//!                                                ▲              │
//! client ──► coordinator ══► each store's part: ReadIndex, a pass, the search itself
//! ```
//!
//! | module | what it does |
//! | --- | --- |
//! | [`source`] | shows the engine to [`neokv_search`] |
//! | [`definitions`] | creates and drops this store's indexes as the catalog says |
//! | [`indexer`] | decides when a pass runs, and what a search sees |
//! | [`pass`] | works off the queue, the backlog and stale slots |
//! | [`part`] | searches some Regions of this store |
//! | [`coordinator`] | chooses the stores, and asks them |
//! | [`documents`] | deletes the documents of an index that is dropped |
//! | [`commands`] | turns their parts into replies |
//! | [`alteration`] | FT.ALTER: replaces a schema once the new one is backfilled |
//! | [`skipping`] | SKIPINITIALSCAN: creates an index without a backfill |
//! | [`verify`] | checks the indexes of a directory |
//!
//! **Invariant:** in every state, also after a crash, a key with an index's prefix is indexed as it
//! is stored, or is in the queue, in the backlog or in a stale slot. Only SKIPINITIALSCAN exempts
//! the keys that were last written before their index was created.

mod alteration;
pub(crate) mod commands;
mod coordinator;
mod definitions;
mod documents;
pub(crate) mod indexer;
pub(crate) mod part;
mod pass;
mod skipping;
mod source;
pub(super) mod verify;

use std::sync::Arc;

use tokio::sync::watch;

use super::Context;

/// Runs the background work until `stop` changes or its sender is gone.
pub(crate) async fn run(context: Arc<Context>, stop: watch::Receiver<bool>) {
    let indexing = indexer::run(Arc::clone(&context), stop.clone());
    futures_util::future::join(indexing, alteration::run(context, stop)).await;
}
