//! Questions made of what a store or a cluster holds. It is only read.

use fastrand::Rng;
use neokv_encoding::family::Family;
use neokv_encoding::raft::PeerRole;
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_inspect::key_dump::{self, KeyRows, KeyState, Role};
use neokv_inspect::key_list::{self, KeySearch, Step};

use super::Student;
use super::class::{Class, Result};
use crate::survey::{Region, Surveyor};
use crate::target::{About, Target};

/// Keys that are asked about.
const KEYS: usize = 2;

/// Keys to draw them from, and most rows of one that are counted.
const READ: usize = 200;

struct Quiz<'a> {
    class: Class<'a>,
    random: Rng,
}

/// Asks about some keys and one Region, drawn by `seed`.
///
/// # Errors
/// The target gives no answer, or the student is gone.
pub fn quiz(student: &mut dyn Student, target: &Target, seed: u64, now_ms: u64) -> Result {
    let survey = Surveyor::new(target)?.survey(now_ms)?;
    let mut quiz =
        Quiz { class: Class::new(student, target.clone()), random: Rng::with_seed(seed) };
    quiz.class.show(|page| page.verbatim(&page.paint().dim(&survey.asked)))?;
    for dump in quiz.draw(now_ms)? {
        quiz.field(&dump)?;
        quiz.rows(&dump)?;
    }
    if let Some(region) = quiz.random.choice(survey.regions.values()) {
        quiz.region(region)?;
    }
    quiz.class.finish("Run neoctl learn for the lessons.")
}

impl Quiz<'_> {
    fn draw(&mut self, now_ms: u64) -> Result<Vec<KeyRows>> {
        let (target, mut keys) = (&self.class.target, Vec::new());
        let (keyspace, middle) =
            (target.keyspace(SlotRange::ALL, now_ms)?, self.random.u16(..SLOTS));
        for (start, end) in [(middle, SLOTS), (0, middle)] {
            let mut query = KeySearch::first(READ - keys.len());
            query.slots = SlotRange { start, end };
            keys.extend(
                keyspace
                    .read(|parts| key_list::search_parts(parts, &query, &mut |_| Step::Take))?
                    .keys,
            );
        }
        let drawn = self
            .random
            .choose_multiple(keys.into_iter().filter(|key| key.state == KeyState::Live), KEYS);
        drawn
            .into_iter()
            .map(|key| {
                Ok(key_dump::read_stored(
                    &target.open(About::Slot(key.user.slot), now_ms)?.0,
                    key.user,
                    READ,
                )?)
            })
            .collect()
    }

    /// Asks with the right answer among up to three others.
    fn ask<T: Ord + ToString + Clone>(
        &mut self,
        question: &str,
        right: T,
        others: impl IntoIterator<Item = T>,
        why: &str,
    ) -> Result {
        let mut choices =
            self.random.choose_multiple(others.into_iter().filter(|other| *other != right), 3);
        choices.push(right.clone());
        choices.sort();
        choices.dedup();
        let prediction = self.class.predict(question, &choices)?;
        self.class.reveal(prediction, right, why)
    }

    /// What some bytes of a stored key are.
    fn field(&mut self, dump: &KeyRows) -> Result {
        let Some(row) = self.random.choice(&dump.groups).and_then(|group| group.rows.first())
        else {
            return Ok(());
        };
        let explained = row.explained_key();
        let fields: Vec<_> = explained.leaves().filter(|leaf| !leaf.range.is_empty()).collect();
        let Some(asked) = self.random.choice(&fields) else { return Ok(()) };
        let bytes = fields.iter().map(|field| {
            let bytes = hex::encode(row.key.slice(field.range.clone()));
            if field == asked { format!("[{bytes}]") } else { bytes }
        });
        let (key, bytes) = (dump.user.key.escape_ascii(), bytes.collect::<Vec<_>>().join(" "));
        let question = format!(
            "\"{key}\" has the row key {bytes} in {}. Which field is in brackets?",
            row.family
        );
        self.ask(
            &question,
            asked.field,
            fields.iter().map(|field| field.field),
            &format!("Its value is {}: {}.", asked.value, asked.why),
        )
    }

    /// How many rows a key takes.
    fn rows(&mut self, dump: &KeyRows) -> Result {
        let live: Vec<_> = dump.groups.iter().filter(|group| group.role == Role::Live).collect();
        let Some(kind) = dump.kind.filter(|_| live.iter().all(|group| !group.more)) else {
            return Ok(());
        };
        let rows: usize = live.iter().map(|group| group.rows.len()).sum();
        let size = dump.size.map(|size| format!(" of size {size}")).unwrap_or_default();
        let expiry = if live.iter().any(|group| group.family == Family::Expire) {
            "with"
        } else {
            "without"
        };
        let (key, kind) = (dump.user.key.escape_ascii(), kind.name());
        let packed = if dump.packed().is_some() { "packed " } else { "" };
        let question = format!(
            "\"{key}\" is a {packed}{kind}{size} {expiry} an expiry. How many rows does it use?"
        );
        let each: Vec<_> =
            live.iter().map(|group| format!("{} in {}", group.rows.len(), group.family)).collect();
        self.ask(
            &question,
            rows,
            [1, rows.div_ceil(2), rows + 1, 2 * rows + 1],
            &(each.join(", ") + "."),
        )
    }

    fn region(&mut self, region: &Region) -> Result {
        let id = region.descriptor.id;
        let voters =
            region.descriptor.peers.iter().filter(|peer| peer.role == PeerRole::Voter).count();
        let question = format!(
            "Region {id} has {voters} voter(s). How many voters can fail without losing quorum?"
        );
        self.ask(
            &question,
            voters.saturating_sub(1) / 2,
            0..=voters,
            "Committing a log entry requires a quorum: more than half of the voters.",
        )?;
        let (term, last) = (region.most(|it| it.term), region.most(|it| it.last));
        let question = format!(
            "The Region's log ends at index {last} in term {term}. An up-to-date replica wins the \
             next election. What is the index of the first entry that it appends?"
        );
        self.ask(
            &question,
            last.saturating_add(1),
            [0, 1, last],
            "Log indexes do not restart in a new term. A leader never overwrites its own log.",
        )
    }
}
