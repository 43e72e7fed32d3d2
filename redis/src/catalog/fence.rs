//! The write fence, by which `neoctl export --cut-over` makes a namespace refuse writes.
//!
//! The fence is in the catalog, so it holds through restarts, failovers, splits and moves. A leader
//! checks it when it turns requests into a log entry, and not when it admits them. So a request
//! that has waited in a queue, or on another store, cannot slip past it. Apply knows nothing of it.

use neokv_encoding::catalog::{Catalog, EXPORT};

/// The reply to a write. Its code is the one that a Redis answers after `import --cut-over`, so an
/// application handles both directions alike.
pub(crate) const REFUSAL: &str = "NOREPLICAS writes are stopped by a cut-over to another server; \
                                  neoctl export --resume-writes undoes that";

const NAME: &str = "fence";

/// Whether a namespace refuses writes.
pub fn is_set(catalog: &Catalog, namespace: u32) -> bool {
    catalog.get(namespace, EXPORT, NAME).is_some()
}

/// The namespaces that refuse writes.
pub fn namespaces(catalog: &Catalog) -> Vec<u32> {
    catalog.namespaces().filter(|namespace| is_set(catalog, *namespace)).collect()
}

/// Sets or lifts the fence of a namespace.
pub fn set(catalog: &mut Catalog, namespace: u32, is_on: bool) {
    if is_on {
        catalog.insert(namespace, EXPORT, NAME, "on");
    } else {
        catalog.remove(namespace, EXPORT, NAME);
    }
}
