//! Lessons on one server: how Redis's types become rows.

use neokv_encoding::family::Family;
use neokv_encoding::slot::slot_of;
use neokv_inspect::key_diff::{self, Change};
use neokv_inspect::key_list::{self, KeyQuery};
use neokv_inspect::storage;

use super::class::{Class, Result};
use crate::error::CliError;
use crate::playground::{Playground, until};

fn begin(class: &mut Class<'_>, playground: &mut Playground, text: &str) -> Result {
    class.say(text)?;
    class.address = playground.address(1);
    playground.start_alone(&[])
}

pub(super) fn keys(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    let text = "RocksDB knows only rows: a key of bytes and a value of bytes, sorted by key. So \
         the bytes of a key decide which rows are neighbours. We write three keys.";
    begin(class, playground, text)?;
    class.redis("MSET a 1 b 2 c 3")?;
    class.neoctl("slot of a b c")?;
    let order = class.predict("In which order are they stored?", &["a b c", "b c a", "c b a"])?;
    class.neoctl("keys list")?;
    class.neoctl("dump-key b")?;
    let all = KeyQuery { limit: 3, ..KeyQuery::default() };
    let keys = key_list::list(&class.source()?, &all)?.keys;
    let names: Vec<_> = keys.iter().map(|it| it.user.key.escape_ascii().to_string()).collect();
    let why = "The slot comes first, with its high byte first. So the order of bytes is the order \
         of slots, and a Region is one range of rows. With the low byte first, slot 256 would \
         stand between the slots 0 and 1.";
    class.reveal(order, names.join(" "), why)?;

    let choices = ["a:b", "b:cart", "cart:{b}"];
    let neighbour = class.predict("Which key would be in the slot of b?", &choices)?;
    class.neoctl("slot of b a:b b:cart 'cart:{b}'")?;
    let found = choices.into_iter().find(|key| slot_of(key.as_bytes()) == slot_of(b"b"));
    let why = "Only the part in braces is hashed. Keys with the same part are always in one \
         Region, so one command may use them together.";
    class.reveal(neighbour, found.unwrap_or("none"), why)
}

pub(super) fn versions(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    begin(
        class,
        playground,
        "A hash may have a million fields. To change one must not cost a million.",
    )?;
    class.redis("HSET user name Ada born 1815")?;
    let rows = class.predict("How many rows does this hash take?", &[1, 2, 3])?;
    class.neoctl("dump-key user")?;
    let why = "One for each field, and a record in metadata with the type, the size and a version. \
         The key of each field has that version in it.";
    class.reveal(
        rows,
        class.rows("user", Family::Metadata)? + class.rows("user", Family::Subkey)?,
        why,
    )?;

    let first = class.dump("user")?.version;
    let choices = ["the same", "a greater one"];
    let version =
        class.predict("We delete the hash and make it again. Which version has it?", &choices)?;
    class.redis("DEL user")?;
    class.redis("HSET user name Bob")?;
    class.neoctl("dump-key user --annotate none")?;
    let why = "A version is the stamp of the log entry, so none is used twice. Reads look only \
         under the version in the record. With the old one, Bob would be born in 1815.";
    class.reveal(
        version,
        if class.dump("user")?.version > first { choices[1] } else { choices[0] },
        why,
    )
}

pub(super) fn deletion(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    begin(
        class,
        playground,
        "While one command is applied, all others of its Region wait. So DEL must be quick.",
    )?;
    class.redis("SADD colours red green blue teal pink")?;
    class.neoctl("dump-key colours --annotate none")?;
    let left = class.predict("How many rows of members are stored just after DEL?", &[0, 1, 5])?;
    class.redis("DEL colours")?;
    class.redis("SCARD colours")?;
    class.neoctl("dump-key colours --annotate none")?;
    let why = "DEL removes the record and no member, whether there are five or a million. No \
         record names their version now. They are orphans, and no read finds them.";
    class.reveal(left, class.rows("colours", Family::Subkey)?, why)?;

    let left = class.predict(
        "RocksDB merges its files from time to time. How many are left then?",
        &[0, 1, 5],
    )?;
    class.neoctl("compact --write")?;
    class.neoctl("dump-key colours")?;
    let why = "A compaction copies every row anyway. A filter looks up the record of each, and \
         leaves orphans out. No client waits for that.";
    class.reveal(left, class.rows("colours", Family::Subkey)?, why)
}

pub(super) fn zset(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    begin(
        class,
        playground,
        "ZSCORE asks by member, and ZRANGE by score. But rows have only one order.",
    )?;
    class.redis("ZADD board 10 ada -2 bob 3.5 cy")?;
    let rows =
        class.predict("How many rows do three members take, beside the record?", &[3, 6, 9])?;
    class.neoctl("dump-key board")?;
    let why = "Each member is stored twice: by name in subkey, and by score in zset_score. There \
         the bits of a score are changed so that bytes sort as numbers do, negative ones first.";
    class.reveal(
        rows,
        class.rows("board", Family::Subkey)? + class.rows("board", Family::ZsetScore)?,
        why,
    )?;

    let before = class.dump("board")?;
    let deleted =
        class.predict("bob gets another score. How many rows are deleted?", &[0, 1, 2])?;
    class.redis("ZADD board 20 bob")?;
    let last = class.source()?.progress.values().find_map(|progress| progress.applied).unwrap_or(0);
    class.neoctl(&format!("time board --at {last}"))?;
    let changes = key_diff::compare(&before, &class.dump("board")?);
    let why = "In subkey the score is the value, which is overwritten. In zset_score it is a part \
         of the key, so the old row must go. All of it is one write: no reader sees half.";
    class.reveal(
        deleted,
        changes.iter().filter(|(change, _)| *change == Change::Deleted).count(),
        why,
    )
}

pub(super) fn set(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    begin(
        class,
        playground,
        "OK means that a write is never lost. Rows are kept in sorted files, the SSTs.",
    )?;
    let filed =
        class.predict("Is the row in an SST when the client gets its OK?", &["yes", "no"])?;
    class.neoctl("trace --write SET greeting hello")?;
    class.neoctl("sst list --key greeting")?;
    let user = class.dump("greeting")?.user;
    let is_filed =
        storage::storage(&class.source()?)?.files.iter().any(|file| storage::may_hold(file, &user));
    let why = "The row is in memory. Only the log entry was synced, at the end of a file. A sorted \
         file for each write would cost far more.";
    class.reveal(filed, if is_filed { "yes" } else { "no" }, why)?;

    let question =
        "We set it to bye, and kill the server right after the OK. What does GET say then?";
    let value = class.predict(question, &["(nil)", "\"hello\"", "\"bye\""])?;
    class.redis("SET greeting bye")?;
    playground.process("store-1")?.kill();
    class.say("The server is killed. This is on its disk:")?;
    class.neoctl("raft log")?;
    playground.process("store-1")?.start()?;
    let reply = class.redis("GET greeting")?;
    class.reveal(
        value,
        reply,
        "A start applies the entries that the rows lack. Now we let the row reach its file.",
    )?;
    class.neoctl("flush --write")?;
    // RocksDB may rewrite so small a file at once, under another name.
    until("the row is in a file", || {
        let files = storage::storage(&class.source()?)?.files;
        let Some(file) = files.iter().find(|file| storage::may_hold(file, &user)) else {
            return Ok(None);
        };
        match class.neoctl(&format!("sst keys {}", file.name)) {
            Err(CliError::Missing { .. } | CliError::Inspect(_)) => Ok(None),
            shown => shown.map(Some),
        }
    })
}
