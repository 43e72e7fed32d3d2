//! The result of `import --preflight`.

use serde::Serialize;

use super::{Finding, Stops};
use crate::output::table::Page;
use crate::output::{Answer, escape};

/// What the checks have found.
#[derive(Serialize)]
pub(super) struct Checked {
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

impl Checked {
    pub(super) fn new(from: String, findings: &[Finding]) -> Checked {
        let found = |(stops, error): &Finding| Found {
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
