//! Where a backup is taken, in words that tell a clone from its original.
//!
//! ```text
//! a standalone server   db1:/var/lib/neokv
//! a cluster             10.0.0.1:8010 (stores 10.0.0.4:8110,10.0.0.5:8110)
//! ```

use std::path::Path;

use neokv_meta::api::DescribeReply;

use crate::target::Target;

/// What comes between a cluster's meta servers, as the user has named them, and its stores.
const STORES: &str = " (stores ";

/// The origin of a target. `cluster` is what its meta servers know, if it has any.
pub(crate) fn of(target: &dyn Target, cluster: Option<&DescribeReply>) -> String {
    let place = target.place();
    // A store that is down in a clone still has the address of its original.
    let up = cluster.iter().flat_map(|known| &known.stores).filter(|store| store.state == "up");
    let stores: Vec<&str> = up.filter_map(|it| Some(&*it.store.as_ref()?.store_address)).collect();
    if !stores.is_empty() {
        return format!("{place}{STORES}{})", stores.join(","));
    }
    let is_local = target.dir() == Path::new(&place);
    let Some(dir) = target.dir().canonicalize().ok().filter(|_| is_local) else { return place };
    format!("{}:{}", rustix::system::uname().nodename().to_string_lossy(), dir.display())
}

/// Whether two origins may be one server or cluster. An empty one is unknown.
pub(crate) fn may_be_same(one: &str, other: &str) -> bool {
    match (split(one), split(other)) {
        ((_, Some(ours)), (_, Some(theirs))) => {
            ours.split(',').any(|store| theirs.split(',').any(|it| it == store))
        }
        ((one, _), (other, _)) => one.is_empty() || other.is_empty() || one == other,
    }
}

/// Whether both are clusters, and have no store in common.
pub(crate) fn are_separate_clusters(one: &str, other: &str) -> bool {
    split(one).1.is_some() && split(other).1.is_some() && !may_be_same(one, other)
}

/// The place, and the addresses of the stores if they are known.
fn split(origin: &str) -> (&str, Option<&str>) {
    let parts = origin.strip_suffix(')').and_then(|it| it.split_once(STORES));
    parts.map_or((origin, None), |(place, stores)| (place, Some(stores)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_known_by_its_stores_however_it_is_reached() {
        let cluster = "meta:1 (stores a:1,b:1)";
        for same in ["other:1 (stores b:1,c:1)", "meta:1", ""] {
            assert!(may_be_same(cluster, same) && !are_separate_clusters(cluster, same), "{same}");
        }
        assert!(are_separate_clusters(cluster, "meta:1 (stores a:11,c:1)"));
        assert!(!may_be_same(cluster, "other:1") && !are_separate_clusters(cluster, "other:1"));
    }
}
