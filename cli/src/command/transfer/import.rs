//! `import`: the plan, and what became of the keys.

use neokv_migrate::import::{Io, Job};
use neokv_migrate::loader::Counts;
use serde::Serialize;

use super::{Destination, Stderr};
use crate::args::{Globals, Import};
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::guard::Plan;
use crate::output::json::Number;
use crate::output::table::Page;
use crate::output::{Answer, print};

/// What an import did, or in a dry run would do.
#[derive(Serialize)]
struct Imported {
    from: String,
    dry_run: bool,
    keys: Number,
    /// Keys that the target had, and still has.
    kept: Number,
    expired: Number,
    unsupported: Number,
    /// Keys that `--database` left out.
    other_databases: Number,
    /// Function libraries, including those that `--keep-existing` has kept.
    libraries: Number,
    /// Search indexes, counted in the same way.
    indexes: Number,
    /// Write commands of an append-only file, which follow its `keys`.
    #[serde(skip_serializing_if = "Option::is_none")]
    writes: Option<Number>,
    /// Of the target.
    databases: Vec<Number>,
    #[serde(skip)]
    written_meanwhile: Vec<String>,
}

pub(super) fn run(
    args: &Globals,
    options: &Import,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let url = options.from.as_ref().map(|url| url.0.as_str());
    let file = options.from_password_file.as_ref();
    let password = || Ok(file.map(|it| it.read("--from-password-file")).transpose()?);
    let job =
        Job::new(options.options(args.guard.dry_run), url, password, args.target.cluster.timeout)?;
    if let (Some(live), true) = (job.live(), options.cut_over) {
        return super::cutover::run(args, &job, live, environment);
    }
    if let (Some(live), true) = (job.live(), options.preflight) {
        return super::preflight::run(args, &job, live, environment);
    }
    let plan = Plan::new(match (options.full_copy, options.follow) {
        (true, _) => format!("delete the target's keys, and write those of {}", job.place),
        (false, true) => format!("write the keys of {}, and follow its writes", job.place),
        _ if job.options.is_aof => format!("replay {} into the empty target", job.place),
        _ if options.replace => {
            format!("write the keys of {}, and replace those that exist", job.place)
        }
        _ => format!("write the keys of {}", job.place),
    });
    let token = plan.allow(args.guard, environment)?;
    let target = token.map(|it| Destination::find(args, Some(it), environment)).transpose()?;
    let progress = &mut Stderr::new(environment.stderr, environment.stderr_is_terminal);
    let mut io = Io { stdin: environment.stdin, progress, now_ms: environment.now_ms };
    let (counts, header) = match target {
        Some(Destination { stores, survey, header, lister }) => {
            (job.run(&stores, &survey, lister, &mut io)?, Some(header))
        }
        None => (job.check(&mut io)?, None),
    };
    if options.file.as_deref().is_some_and(super::is_where_a_server_saves) {
        environment.note(
            "if you put this dump.rdb into the data directory, move it away; otherwise that server \
             will neither save nor start",
        );
    }
    print(&answer(&job, counts), header.as_ref(), &args.output, environment)
}

fn answer(job: &Job, counts: Counts) -> Imported {
    Imported {
        from: job.place.clone(),
        dry_run: job.options.is_dry_run,
        keys: Number(counts.keys.saturating_sub(counts.kept)),
        kept: Number(counts.kept),
        expired: Number(counts.expired),
        unsupported: Number(counts.unsupported),
        other_databases: Number(counts.other_databases),
        libraries: Number(counts.libraries.len() as u64),
        indexes: Number(counts.indexes.len() as u64),
        writes: job.options.is_aof.then_some(Number(counts.writes)),
        databases: counts.databases.into_iter().map(Number).collect(),
        written_meanwhile: counts.written_meanwhile,
    }
}

impl Answer for Imported {
    const SCHEMA: &'static str = "import";

    fn page(&self, page: &mut Page) {
        let databases: Vec<String> = self.databases.iter().map(Number::to_string).collect();
        let mut facts = vec![
            ("from", self.from.clone(), ""),
            (
                "keys",
                self.keys.to_string(),
                if self.dry_run { "can be imported" } else { "imported" },
            ),
            ("databases", if databases.is_empty() { "-".into() } else { databases.join(", ") }, ""),
        ];
        facts.extend(self.writes.map(|it| ("writes", it.to_string(), "commands after those keys")));
        if self.libraries.0 > 0 {
            facts.push(("libraries", self.libraries.to_string(), "of functions"));
        }
        if self.indexes.0 > 0 {
            facts.push(("indexes", self.indexes.to_string(), "for search"));
        }
        let left_out = [
            ("kept", self.kept, "already in the target, and not replaced"),
            ("expired", self.expired, "left out"),
            ("unsupported", self.unsupported, "left out, and listed on stderr"),
            ("not selected", self.other_databases, "in other databases of the source"),
        ];
        let left_out = left_out.into_iter().filter(|(_, count, _)| count.0 > 0);
        facts.extend(left_out.map(|(name, count, why)| (name, count.to_string(), why)));
        page.facts(&facts);
        self.problems().iter().for_each(|problem| page.problem(problem));
        if self.dry_run {
            page.blank();
            page.dim("Dry run: only the source was checked, and nothing was written.");
        }
    }

    fn problems(&self) -> Vec<String> {
        // The commands of an append-only file cannot be replayed over their own results.
        let again = if self.writes.is_some() { "--full-copy" } else { "--replace" };
        let problem = |finding| {
            format!(
                "{finding}, which may lack them; stop its writers and \
                 import again with {again}, or use --follow (--allow-busy accepts that)"
            )
        };
        self.written_meanwhile.iter().map(problem).collect()
    }
}
