//! `import --cut-over`: the plan and the result.

use std::time::Duration;

use neokv_migrate::cutover::{self, Difference, Key, MAX_DIFFERENCES, Outcome};
use neokv_migrate::import::Job;
use neokv_migrate::live::Live;
use serde::Serialize;

use super::{Destination, Stderr};
use crate::args::Globals;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::guard::Plan;
use crate::output::json::{Number, UserBytes};
use crate::output::table::Page;
use crate::output::{Answer, escape, print};

/// What the comparison found, and whether the application must now use the target.
#[derive(Serialize)]
struct CutOver {
    from: String,
    dry_run: bool,
    is_cut_over: bool,
    /// Keys of the source that the scan has compared.
    keys: Number,
    /// Keys that were compared once more while the source was paused.
    keys_in_pause: Number,
    /// Null if the source was not paused.
    pause_ms: Option<Number>,
    /// For how long before the end writes were applied but not compared. Null if all were.
    uncompared_ms: Option<Number>,
    source_refuses_writes: bool,
    #[serde(skip)]
    fence_gaps: Vec<String>,
    /// Keys that differed, but were being written. Only a pause can decide about them.
    undecided: Number,
    differences: Vec<DifferingKey>,
}

#[derive(Serialize)]
pub(super) struct DifferingKey {
    /// Of the source.
    database: Number,
    key: UserBytes,
    difference: Difference,
}

impl DifferingKey {
    pub(super) fn new(((database, name), difference): (Key, Difference)) -> DifferingKey {
        DifferingKey { database: Number(database), key: UserBytes(name.into()), difference }
    }

    pub(super) fn list(differences: &[DifferingKey], page: &mut Page) {
        for DifferingKey { database, key, difference } in differences {
            let (key, how) = (escape::quoted(&key.0), difference.in_words());
            page.verbatim(&match difference {
                Difference::Library | Difference::Index => format!("{key} {how}"),
                _ => format!("key {key} of database {database} {how}"),
            });
        }
        if differences.len() >= MAX_DIFFERENCES {
            page.dim("The comparison stopped here, so more keys may differ.");
        }
    }
}

pub(super) fn run(
    args: &Globals,
    job: &Job,
    live: &Live,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let Job { options, place, .. } = job;
    let refuse =
        if options.keep_source_writable { "" } else { " make it refuse all writes for good," };
    let plan = Plan::new(format!("compare both sides, pause {place},{refuse} and end the import"));
    let token = plan.allow(args.guard, environment)?;
    let Destination { stores, mut lister, header, .. } =
        Destination::find(args, token, environment)?;
    let progress = &mut Stderr::new(environment.stderr, environment.stderr_is_terminal);
    let outcome = cutover::run((live, &stores), options, &mut lister, progress)?;
    drop(lister);
    print(&answer(job, outcome), Some(&header), &args.output, environment)
}

fn answer(job: &Job, outcome: Outcome) -> CutOver {
    let milliseconds = |time: Duration| Number(time.as_millis().try_into().unwrap_or(u64::MAX));
    CutOver {
        from: job.place.clone(),
        dry_run: job.options.is_dry_run,
        is_cut_over: outcome.is_cut_over,
        keys: Number(outcome.compared.keys),
        keys_in_pause: Number(outcome.pause.map_or(0, |(_, keys)| keys as u64)),
        pause_ms: outcome.pause.map(|(time, _)| milliseconds(time)),
        uncompared_ms: outcome.uncompared.map(milliseconds),
        source_refuses_writes: outcome.source_refuses_writes,
        fence_gaps: outcome.fence_gaps,
        undecided: Number(outcome.compared.undecided),
        differences: outcome.compared.differences.into_iter().map(DifferingKey::new).collect(),
    }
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
        DifferingKey::list(&self.differences, page);
        page.text(match (self.differences.is_empty(), self.dry_run, self.source_refuses_writes) {
            (false, ..) => "The two sides differ. Keep the application on the source.",
            (true, true, _) => "Dry run: no difference was found, and nothing was changed.",
            (true, false, true) => {
                "Both sides are equal, and the source refuses writes. Point the application at \
                 NeoKV, and then shut the source down."
            }
            (true, false, false) => {
                "Both sides are equal. Later writes to the source are not copied. Point the \
                 application at NeoKV."
            }
        });
    }

    fn notes(&self) -> Vec<String> {
        self.fence_gaps.iter().map(|gap| format!("The source refuses writes, but {gap}")).collect()
    }

    fn is_negative(&self) -> bool {
        !self.differences.is_empty()
    }
}
