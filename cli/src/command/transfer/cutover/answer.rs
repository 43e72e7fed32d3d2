//! The result of a cut-over.

use serde::Serialize;

use super::MAX_DIFFERENCES;
use super::compare::Difference;
use crate::output::json::{Number, UserBytes};
use crate::output::table::Page;
use crate::output::{Answer, escape};

/// What the comparison found, and whether the application must now use the target.
#[derive(Serialize)]
pub(super) struct CutOver {
    pub from: String,
    pub dry_run: bool,
    pub is_cut_over: bool,
    /// Keys of the source that the scan has compared.
    pub keys: Number,
    /// Keys that were compared once more while the source was paused.
    pub keys_in_pause: Number,
    /// Null if the source was not paused.
    pub pause_ms: Option<Number>,
    /// For how long before the end writes were applied but not compared. Null if all were.
    pub uncompared_ms: Option<Number>,
    pub source_refuses_writes: bool,
    /// Keys that differed, but were being written. Only a pause can decide about them.
    pub undecided: Number,
    pub differences: Vec<DifferingKey>,
}

#[derive(Serialize)]
pub(super) struct DifferingKey {
    /// Of the source.
    pub database: Number,
    pub key: UserBytes,
    pub difference: Difference,
}

impl Answer for CutOver {
    const SCHEMA: &'static str = "cut-over";

    fn page(&self, page: &mut Page) {
        let mut facts =
            vec![("from", self.from.clone(), ""), ("keys", self.keys.to_string(), "compared")];
        if let Some(pause_ms) = self.pause_ms {
            facts.push(("pause", format!("{pause_ms} ms"), ""));
            facts.push(("in the pause", self.keys_in_pause.to_string(), "keys compared again"));
        }
        if let Some(ms) = self.uncompared_ms {
            let remark = "of writes came too fast; they were applied all the same";
            facts.push(("not compared", format!("the last {ms} ms"), remark));
        }
        if self.undecided.0 > 0 {
            let remark = "keys were being written; only the pause of a cut-over can compare them";
            facts.push(("undecided", self.undecided.to_string(), remark));
        }
        page.facts(&facts);
        page.blank();
        for DifferingKey { database, key, difference } in &self.differences {
            let (key, how) = (escape::quoted(&key.0), difference.in_words());
            page.verbatim(&match difference {
                Difference::Library => format!("{key} {how}"),
                _ => format!("key {key} of database {database} {how}"),
            });
        }
        if self.differences.len() >= MAX_DIFFERENCES {
            page.dim("The comparison stopped here, so more keys may differ.");
        }
        page.text(match (self.differences.is_empty(), self.dry_run, self.source_refuses_writes) {
            (false, ..) => "The two sides differ. Keep the application on the source.",
            (true, true, _) => "Dry run: no difference was found, and nothing was changed.",
            (true, false, true) => {
                "Both sides are equal, and the source refuses writes. Point the application at \
                 NeoKV."
            }
            (true, false, false) => {
                "Both sides are equal. Later writes to the source are not copied. Point the \
                 application at NeoKV."
            }
        });
    }

    fn is_negative(&self) -> bool {
        !self.differences.is_empty()
    }
}
