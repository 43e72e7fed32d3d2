//! The result of `import --preflight`.

use neokv_migrate::import::Job;
use neokv_migrate::live::Live;
use neokv_migrate::preflight::{self, Stops};
use serde::Serialize;

use super::Destination;
use crate::args::Globals;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::output::table::Page;
use crate::output::{Answer, escape, print};

/// What the checks have found.
#[derive(Serialize)]
struct Checked {
    from: String,
    can_follow: bool,
    can_cut_over: bool,
    findings: Vec<Found>,
}

#[derive(Serialize)]
struct Found {
    stops: Stops,
    what: String,
    place: String,
    why: String,
    hint: String,
}

pub(super) fn run(
    args: &Globals,
    job: &Job,
    live: &Live,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let Destination { stores, survey, mut lister, header } =
        Destination::find(args, None, environment)?;
    let findings = preflight::run((live, &stores), &job.options, &survey, &mut lister)?;
    let findings = Vec::from_iter(findings.into_iter().map(|(stops, error)| (stops, error.into())));
    print(&Checked::new(job.place.clone(), &findings), Some(&header), &args.output, environment)
}

impl Checked {
    fn new(from: String, findings: &[(Stops, CliError)]) -> Checked {
        let found = |(stops, error): &(Stops, CliError)| Found {
            stops: *stops,
            what: error.to_string(),
            place: error.place().unwrap_or_default(),
            why: error.why(),
            hint: error.hint(),
        };
        Checked {
            from,
            can_follow: findings.iter().all(|(stops, _)| *stops != Stops::Follow),
            can_cut_over: findings.iter().all(|(stops, _)| *stops == Stops::Nothing),
            findings: findings.iter().map(found).collect(),
        }
    }
}

impl Answer for Checked {
    const SCHEMA: &'static str = "preflight";

    fn page(&self, page: &mut Page) {
        let verdict = |can: bool| if can { "possible" } else { "not possible" }.to_owned();
        page.facts(&[
            ("from", self.from.clone(), ""),
            ("--follow", verdict(self.can_follow), ""),
            ("--cut-over", verdict(self.can_cut_over), ""),
        ]);
        for Found { stops, what, place, why, hint } in &self.findings {
            page.blank();
            let kind = if *stops == Stops::Nothing { "warning" } else { "problem" };
            page.text(&format!("{kind}: {what}"));
            for (head, text) in [("  where: ", place), ("  why:   ", why), ("  try:   ", hint)] {
                page.hanging(head, &escape::text(text));
            }
        }
    }

    fn is_negative(&self) -> bool {
        !self.can_cut_over
    }
}
