//! A trace for people: one numbered part for each layer.

use neokv_encoding::explain::{self, Explained};
use neokv_encoding::slot::hash_tag;
use neokv_inspect::resp;

use super::{Traced, Write};
use crate::command::changed_rows;
use crate::command::region::peer_at;
use crate::output::Answer;
use crate::output::table::Page;

impl Answer for Traced {
    const SCHEMA: &'static str = "trace";

    fn page(&self, page: &mut Page) {
        page.heading("1. The client sends bytes");
        page.explained(&resp::explain(&self.request.0), &self.request.0);
        part("2. The key tells the Region", page);
        self.routing(page);
        self.redirects.iter().for_each(|redirect| page.hanging("  ", redirect));
        let Some(reply) = &self.reply else {
            page.blank();
            return page.dim("A dry run ends here: nothing was sent.");
        };
        match (&self.write, self.region) {
            (Some(write), Some(region)) => write.page(region.0, page),
            _ if reply.is_error => part("3. No entry of the log has it", page),
            _ if self.is_write => {
                part("3. This store has applied no entry with it", page);
                page.text("A store with --proxy passes commands on: trace at the leader.");
            }
            _ => {
                part("3. A read needs no entry", page);
                page.text("The leader makes sure that it still leads, and reads its own rows.");
            }
        }
        let number = if self.write.is_some() { 6 } else { 4 };
        part(
            &format!(
                "{number}. The client has its reply after {}",
                milliseconds(reply.microseconds)
            ),
            page,
        );
        page.hanging("  ", &reply.text);
        if let Some(write) = self.write.as_ref().filter(|write| !write.places.is_empty()) {
            write.later(page);
        }
    }

    fn is_negative(&self) -> bool {
        self.reply.as_ref().is_some_and(|reply| reply.is_error)
    }
}

impl Traced {
    fn routing(&self, page: &mut Page) {
        let hashed = format!("\"{}\"", hash_tag(&self.key.0).escape_ascii());
        let mut facts = vec![
            ("hashed", hashed, "the part in {…}, or all of the key"),
            ("slot", self.slot.to_string(), "CRC-16 of that, modulo 16384"),
        ];
        if let Some(region) = &self.descriptor {
            let peers: Vec<_> = region.peers.iter().map(peer_at).collect();
            facts.extend([
                ("Region", format!("{}: slots {}", region.id, region.slots), ""),
                ("epoch", region.epoch.to_string(), "checked before the log, and again at apply"),
                ("peers", peers.join(" "), "peer@store"),
            ]);
        } else {
            facts.push(("Region", "none of this store".into(), ""));
        }
        page.facts(&facts);
    }
}

impl Write {
    fn page(&self, region: u64, page: &mut Page) {
        let Write { index, commands, concurrent, .. } = self;
        part(&format!("3. The leader makes it entry {index} of the log"), page);
        match commands {
            1 => page.explained(&outline(&self.entry.0), &self.entry.0),
            _ => page.text(&format!("{commands} commands share it.")),
        }
        page.dim(&format!("every byte, and why: neoctl raft entry {index} --region {region}"));
        part("4. Raft commits the entry", page);
        for step in &self.steps {
            page.hanging(&format!("{:>11}  ", milliseconds(step.microseconds)), &step.what);
        }
        part("5. Apply writes rows", page);
        changed_rows::table(&self.rows, self.more, page);
        if *concurrent > 0 {
            page.dim(&format!(
                "{concurrent} other commands named these keys meanwhile: their rows are here too"
            ));
        }
    }

    fn later(&self, page: &mut Page) {
        part("7. Later the rows are written behind, and reach files", page);
        let places = self.places.iter().map(|place| {
            let now = if place.is_written_behind { "row table → RocksDB" } else { "row table" };
            (
                place.family,
                place.file.as_ref().map_or_else(
                    || format!("so far: {now}"),
                    |file| format!("row table → RocksDB → {file}"),
                ),
                "",
            )
        });
        page.facts(&places.collect::<Vec<_>>());
        if self.places.iter().all(|place| place.file.is_none()) {
            page.dim("Until then the log keeps them safe. --flush follows them into the files.");
        }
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
