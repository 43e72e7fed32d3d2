//! The lesson on compaction: files never change, so updates and deletes first add to them.

use neokv_encoding::family::Family;
use neokv_inspect::storage::{self, SstFile};

use super::class::{Class, Result};
use crate::playground::Playground;

const LIST: &str = "sst list --family metadata";

pub(super) fn compaction(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    class.say(
        "RocksDB collects writes in memory, and flushes them as a new sorted file, an SST. It \
         never changes a file. Here we flush by hand, so that each step makes one.",
    )?;
    class.address = playground.address(1);
    playground.start_alone(&[])?;
    class.redis("MSET a old b old")?;
    flush(class)?;

    let question = "We overwrite a, delete b, and flush. How many values do the files then hold?";
    let values = class.predict(question, &[1, 2, 3])?;
    class.redis("SET a new")?;
    class.redis("DEL b")?;
    flush(class)?;
    class.neoctl("sst tombstones --family metadata")?;
    class.redis("MGET a b")?;
    let why = "Both old values are still in the first file. The second one has the new value of a, \
               and a tombstone for b: a row that says that its key is deleted. A read asks the \
               newest file first, and stops at what it finds. So a delete first adds data.";
    class.reveal(values, sum(class, |file| file.entries - file.tombstones)?, why)?;

    let question = "A compaction merges the two files. How many rows and tombstones remain?";
    let entries = class.predict(question, &[1, 2, 4])?;
    class.neoctl("compact --family metadata --write")?;
    class.neoctl(LIST)?;
    let why = "The merge keeps only the newest row of each key. It may drop the tombstone too, \
               because no deeper file is left in which b could reappear. RocksDB does this by \
               itself in the background, when a level has grown too large.";
    class.reveal(entries, sum(class, |file| file.entries)?, why)
}

fn flush(class: &mut Class<'_>) -> Result {
    class.page("flush --write")?;
    class.typed("$ neoctl flush --write", "")?;
    class.neoctl(LIST)
}

/// Sums a number over the files that hold the records of keys.
fn sum(class: &Class<'_>, number: fn(&SstFile) -> u64) -> Result<u64> {
    let files = storage::storage(&class.source()?)?.files;
    Ok(files.iter().filter(|file| file.family == Family::Metadata).map(number).sum())
}
