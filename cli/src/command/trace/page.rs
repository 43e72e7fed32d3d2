//! A trace for people: one numbered part for each layer.

use neokv_encoding::explain::{self, Explained};
use neokv_encoding::slot::hash_tag;
use neokv_inspect::resp;

use super::transaction::Concurrent;
use super::{ChangedRow, Place, Reply, Traced, Transaction, Write};
use crate::command::{changed_rows, joined};
use crate::output::Answer;
use crate::output::region::PeerView;
use crate::output::table::Page;

impl Answer for Traced {
    const SCHEMA: &'static str = "trace";

    fn page(&self, page: &mut Page) {
        page.heading("1. The client sends the request");
        page.explained(&resp::explain(&self.request.0), &self.request.0);
        part("2. The key determines the Region", page);
        self.routing(page);
        self.redirects.iter().for_each(|redirect| page.hanging("  ", redirect));
        let Some(reply) = &self.reply else {
            page.blank();
            return page.dim("Dry run: nothing was sent.");
        };
        match (&self.write, self.region) {
            (Some(write), Some(region)) => write.page(region.0, page),
            _ if let Some(transaction) = &self.transaction => transaction.page(page),
            _ if reply.is_error => part("3. No log entry was written", page),
            _ if self.is_write => {
                part("3. This store has not applied a log entry for this command", page);
                page.text("A store with --proxy forwards commands; run the trace on the leader.");
            }
            _ if !self.is_read => {
                part("3. This command is not logged as it was sent", page);
                page.text("If it has written anything, neoctl raft log shows the entry.");
            }
            _ => {
                part("3. Reads need no log entry", page);
                page.text("The leader confirms that it is still the leader, then reads locally.");
            }
        }
        let write = self.write.as_ref().map(|it| &it.places);
        let places = write.or(self.transaction.as_ref().map(|it| &it.places));
        let number = if places.is_some() { 6 } else { 4 };
        part(
            &format!(
                "{number}. The client receives the reply after {}",
                milliseconds(reply.microseconds)
            ),
            page,
        );
        page.hanging("  ", &reply.text);
        if let Some(places) = places.filter(|places| !places.is_empty()) {
            later(places, page);
        }
    }

    fn is_negative(&self) -> bool {
        self.reply.as_ref().is_some_and(|reply| reply.is_error)
    }
}

impl Traced {
    fn routing(&self, page: &mut Page) {
        let hashed = crate::output::escape::quoted(hash_tag(&self.key.0));
        let mut facts = vec![
            ("hashed", hashed, "the {…} hash tag, or the whole key"),
            ("slot", self.slot.to_string(), "CRC-16 of the hashed part, modulo 16384"),
        ];
        if let Some(region) = &self.descriptor {
            facts.extend([
                ("Region", format!("{}: slots {}", region.id, region.slots), ""),
                ("epoch", region.epoch.to_string(), "checked when proposing and applying"),
                ("peers", joined(region.peers.iter().map(PeerView::from), " "), "peer@store"),
            ]);
        } else {
            facts.push(("Region", "not on this store".into(), ""));
        }
        page.facts(&facts);
    }
}

impl Write {
    fn page(&self, region: u64, page: &mut Page) {
        let Write { index, commands, .. } = self;
        part(&format!("3. The leader appends the command to the log as entry {index}"), page);
        match commands {
            1 => page.explained(&outline(&self.entry.0), &self.entry.0),
            _ => page.text(&format!("This entry batches {commands} commands.")),
        }
        page.dim(&format!("for a full breakdown: neoctl raft entry {index} --region {region}"));
        part("4. Raft commits the entry", page);
        for step in &self.steps {
            page.hanging(&format!("{:>11}  ", milliseconds(step.microseconds)), &step.what);
        }
        part("5. Applying the entry writes rows", page);
        changed_rows::table(&self.rows, self.more, page);
        self.note.iter().for_each(|note| page.dim(note));
    }
}

impl Concurrent {
    /// The warning that the rows are not only those of the traced command.
    pub(super) fn note(&self, reply: &Reply, rows: &[ChangedRow]) -> Option<String> {
        // A command that failed may have logged nothing. What was found is then another client's.
        let may_be_foreign = reply.is_error && !rows.is_empty();
        match self.commands {
            0 if self.is_exact && !may_be_foreign => None,
            0 => Some("the output may include the changes of concurrent commands".into()),
            commands => Some(format!(
                "the output includes the changes of {commands} concurrent commands on these keys"
            )),
        }
    }
}

impl Transaction {
    fn page(&self, page: &mut Page) {
        part("3. The command needs several Regions, so it runs as a transaction", page);
        page.text(&format!("Its ID is {}. The client gets its reply after TXNCOMMIT.", self.id));
        part("4. Raft commits its steps in the logs of their Regions", page);
        for it in &self.entries {
            let place = format!("  Region {}, entry {}: ", it.region, it.index);
            page.hanging(&place, &format!("{} {}", it.name, it.what));
        }
        page.dim("only the Regions of the named keys that have a replica on this store are shown");
        part("5. Applying the entries writes rows", page);
        changed_rows::table(&self.rows, self.more, page);
        self.note.iter().for_each(|note| page.dim(note));
    }
}

fn later(places: &[Place], page: &mut Page) {
    part("7. The rows are later written back to SST files", page);
    let facts = places.iter().map(|place| {
        let now = if place.is_written_behind { "row cache → RocksDB" } else { "row cache" };
        (
            place.family,
            place.file.as_ref().map_or_else(
                || format!("so far: {now}"),
                |file| format!("row cache → RocksDB → {file}"),
            ),
            "",
        )
    });
    page.facts(&facts.collect::<Vec<_>>());
    if places.iter().all(|place| place.file.is_none()) {
        page.dim(
            "Until then, the Raft log keeps them durable. Use --flush to trace them into SST \
                 files.",
        );
    }
}

/// An entry without the tags of its message and without reasons: `raft entry` has those.
fn outline(entry: &[u8]) -> Explained {
    let mut explained = explain::entry(entry);
    for group in &mut explained.root.children {
        group.why = "";
        for field in &mut group.children {
            field.why = "";
            if let Some(content) = std::mem::take(&mut field.children).pop() {
                field.value = content.value;
            }
        }
    }
    explained
}

fn part(heading: &str, page: &mut Page) {
    page.blank();
    page.heading(heading);
}

fn milliseconds(microseconds: u64) -> String {
    format!("{}.{:03} ms", microseconds / 1000, microseconds % 1000)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use neokv_encoding::family::Family;
    use neokv_inspect::key_diff::Change;
    use neokv_inspect::key_dump::KeyRow;

    use super::{ChangedRow, Concurrent, Reply};

    fn reply(is_error: bool) -> Reply {
        Reply { text: String::new(), is_error, microseconds: 0, moved: None, is_unserved: false }
    }

    #[test]
    fn rows_that_may_be_another_clients_get_a_note() {
        let row = KeyRow::new(Family::Metadata, Bytes::new(), Bytes::new());
        let rows = [ChangedRow::from((Change::Deleted, row))];
        let alone = Concurrent { commands: 0, is_exact: true };
        assert_eq!(alone.note(&reply(false), &rows), None);
        assert_eq!(alone.note(&reply(true), &[]), None);
        assert!(alone.note(&reply(true), &rows).unwrap().contains("may include"));

        let unknown = Concurrent { commands: 0, is_exact: false };
        assert!(unknown.note(&reply(false), &rows).unwrap().contains("may include"));

        let two = Concurrent { commands: 2, is_exact: true };
        assert!(two.note(&reply(false), &rows).unwrap().contains("of 2 concurrent commands"));
    }
}
