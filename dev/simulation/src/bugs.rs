//! Seeded bugs, which show that the simulator finds what it is meant to find.
//!
//! Each replaces a guard of the product. [`plant`] puts all of them into a copy of the sources,
//! each behind a test of [`VARIABLE`], so that one build serves them all.

use std::path::Path;
use std::{fs, io};

/// The environment variable that names the active bug.
pub const VARIABLE: &str = "NEOKV_SEEDED_BUG";

/// A guard that is taken out.
pub struct Bug {
    pub name: &'static str,
    /// One of so many first seeds must fail.
    pub within: u64,
    /// Each is a file, an expression that occurs once in it, and what takes its place.
    pub edits: &'static [[&'static str; 3]],
}

/// The first five are faults that the product has had.
pub const BUGS: &[Bug] = &[
    Bug {
        name: "meta vouches for what it has not heard",
        within: 100,
        edits: &[[
            "raftstore/src/fence.rs",
            "awaited.is_empty() || others.all(|store| !awaited.contains(&store))",
            "true",
        ]],
    },
    Bug {
        name: "a move promotes before it removes",
        within: 100,
        edits: &[["meta/src/service/mod.rs", "replaced_peer(records, region, step)", "None"]],
    },
    Bug {
        name: "an old batch of ids is used",
        within: 200,
        edits: &[["meta/src/ids.rs", "left.end >= self.registry.unconfirmed().next_id()", "true"]],
    },
    Bug {
        name: "the balancer follows noise",
        within: 300,
        edits: &[
            ["meta/src/rules/weights.rs", "sums[1] / many >= NEGLIGIBLE[1]", "true"],
            ["meta/src/rules/weights.rs", "with_margin(*weight)", "*weight"],
        ],
    },
    Bug {
        name: "a split needs every replica",
        within: 100,
        edits: &[[
            "meta/src/rules/split.rs",
            "region.voters().filter(is_healthy).count() * 2",
            "region.voters().filter(is_healthy).count() + 1",
        ]],
    },
    Bug {
        name: "a leader reads without a quorum",
        within: 100,
        edits: &[["raftstore/src/published.rs", "self.serving() && self.sole()", "self.serving()"]],
    },
    Bug {
        name: "entries are acknowledged without a sync",
        within: 100,
        edits: &[[
            "raftstore/src/log/writer.rs",
            "self.parts.sync == SyncMode::Always || !log.published().sole()",
            "false",
        ]],
    },
    Bug {
        name: "the log is purged before its rows are written",
        within: 100,
        edits: &[
            ["raftstore/src/region/compact.rs", "dirty == DirtyRows::Drain", "false"],
            [
                "raftstore/src/region/compact.rs",
                "records::applied_behind(&engine, region)",
                "records::applied(&engine, region)",
            ],
        ],
    },
    Bug {
        name: "a restored directory passes for the newest",
        within: 100,
        edits: &[[
            "encoding/src/lineage.rs",
            "later.all(|run| mark.sequence <= run.first_sequence)",
            "true",
        ]],
    },
    Bug {
        name: "a snapshot's files are not ingested",
        within: 100,
        edits: &[[
            "raftstore/src/snapshot/install.rs",
            "link_all(dir, &files(dir, manifest))?",
            "Vec::new()",
        ]],
    },
    Bug {
        name: "a lost replica is not replaced",
        within: 100,
        edits: &[[
            "meta/src/rules/repair.rs",
            "cluster.state(peer.store, now).is_lost() || cluster.lagging.contains(&peer.id)",
            "false",
        ]],
    },
    Bug {
        name: "an interrupted merge stays frozen",
        within: 100,
        edits: &[[
            "raftstore/src/store/janitor.rs",
            "region.is_serving() && region.is_frozen() && !region.published.is_merging()",
            "false",
        ]],
    },
    Bug {
        name: "a merge commits without confirmations",
        within: 100,
        edits: &[[
            "raftstore/src/operation/merge/mod.rs",
            "self.ask(source, peer, request, limit).await? == expected",
            "true",
        ]],
    },
    Bug {
        name: "a proxy repeats a write that may have arrived",
        within: 100,
        edits: &[[
            "redis/src/server/remote/leader.rs",
            r#"Err(ProposeError::Unknown { why: format!("store {store} is unreachable").into() })"#,
            "Ok(None)",
        ]],
    },
    Bug {
        name: "a read takes a refusal for a confirmation",
        within: 100,
        edits: &[[
            "raftstore/src/read/confirm.rs",
            "is_quorum(&|peer| self.yes.contains(peer))",
            "is_quorum(&|peer| !self.open.contains(peer))",
        ]],
    },
    Bug {
        name: "a catalog change overwrites another",
        within: 20,
        edits: &[["meta/src/decide/catalog.rs", "new.version != old.version", "false"]],
    },
    Bug {
        name: "a catalog lease is renewed without a majority",
        within: 200,
        edits: &[["redis/src/cluster/catalog.rs", "confirmed > stores / 2", "true"]],
    },
];

/// Puts every bug into the sources below `root`.
pub fn plant(root: &Path) -> io::Result<()> {
    for bug in BUGS {
        for edit @ [file, ..] in bug.edits {
            let path = root.join(file);
            fs::write(&path, edited(&fs::read_to_string(&path)?, bug.name, edit)?)?;
        }
    }
    Ok(())
}

fn edited(source: &str, name: &str, [file, guard, bug]: &[&str; 3]) -> io::Result<String> {
    if source.matches(guard).count() != 1 {
        return Err(io::Error::other(format!("{file} must contain `{guard}` exactly once")));
    }
    let is_active = format!("std::env::var({VARIABLE:?}).is_ok_and(|it| it == {name:?})");
    // A call binds like parentheses, and the compiler never warns that it is needless.
    let either = format!("std::convert::identity(if {is_active} {{ {bug} }} else {{ {guard} }})");
    Ok(source.replace(guard, &either))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_guard_is_still_in_its_file() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        for edit @ [file, ..] in BUGS.iter().flat_map(|bug| bug.edits) {
            edited(&fs::read_to_string(root.join(file)).unwrap(), "", edit).unwrap();
        }
    }
}
