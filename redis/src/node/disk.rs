//! The thread that tells the disk guard how much space is left.

use std::sync::Arc;

use super::NodeError;
use crate::process::disk::Watcher;
use crate::server::Context;

pub(super) fn watch(context: &Context) -> Result<Watcher, NodeError> {
    let store = Arc::clone(&context.store);
    let guard = Arc::clone(&context.disk);
    let measure = move || {
        guard.note(store.engine().unwritten_bytes(), store.quorum_shortage());
        store.engine().free_space().ok()
    };
    Watcher::start(Arc::clone(&context.disk), measure)
        .map_err(|source| NodeError::Runtime { what: "the disk space monitor", source })
}
