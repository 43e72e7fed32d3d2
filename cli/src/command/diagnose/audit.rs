//! `audit`: who changed what.

use neokv_encoding::audit::Record;
use neokv_encoding::catalog::{Catalog, RECORD};
use serde::Serialize;

use crate::args::{Audit, Globals};
use crate::code::Exit;
use crate::command::{limit, live};
use crate::environment::Environment;
use crate::error::CliError;
use crate::output::columns::Columns;
use crate::output::header::Header;
use crate::output::json::{Number, Timestamp};
use crate::output::table::Page;
use crate::output::{Answer, print};
use crate::recorded;
use crate::target::About;

/// The newest records, oldest first.
#[derive(Debug, Serialize)]
struct Trail {
    rows: Vec<Change>,
    /// Whether `--limit` has left some out.
    more: bool,
    /// How many records the trail no longer holds.
    evicted: Number,
    #[serde(skip)]
    remark: Option<String>,
}

/// One record.
#[derive(Debug, Serialize)]
struct Change {
    time: Timestamp,
    who: String,
    /// That of a Redis client; null for a tool.
    namespace: Option<u32>,
    address: Option<String>,
    /// The SHA-256 of a tool's TLS certificate.
    certificate: Option<String>,
    action: String,
    detail: String,
}

impl From<Record> for Change {
    fn from(Record { time_ms, actor, action, detail }: Record) -> Change {
        let known = |text: String| Some(text).filter(|text| !text.is_empty());
        Change {
            time: Timestamp(time_ms),
            who: actor.name,
            namespace: actor.namespace,
            address: known(actor.address),
            certificate: known(actor.certificate),
            action,
            detail,
        }
    }
}

impl Change {
    /// How the caller was identified. It has a column of its own, so that no name can imitate it.
    fn via(&self) -> String {
        match (self.namespace, &self.certificate) {
            (Some(namespace), _) => format!("namespace {namespace}"),
            (None, Some(hash)) => format!("certificate {}", hash.get(..12).unwrap_or(hash)),
            (None, None) => "tool".into(),
        }
    }
}

impl Answer for Trail {
    const SCHEMA: &'static str = "audit";
    const ROWS: Option<&'static str> = Some("rows");

    fn page(&self, page: &mut Page) {
        Columns::of(&self.rows)
            .column("time", |it| it.time.second())
            .column("via", Change::via)
            .optional("who", |it| (!it.who.is_empty()).then_some(&it.who))
            .optional("from", |it| it.address.as_ref())
            .column("action", |it| &it.action)
            .column("detail", |it| &it.detail)
            .write_or("No changes are recorded.", page);
        if self.more {
            page.dim("older records exist; raise --limit, or use --limit 0 to show all");
        }
    }

    fn notes(&self) -> Vec<String> {
        let evicted = (self.evicted.0 > 0).then(|| format!("Evicted records: {}.", self.evicted));
        evicted.into_iter().chain(self.remark.clone()).collect()
    }
}

pub(super) fn run(
    args: &Globals,
    options: &Audit,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let (catalog, header, remark) = read(args, environment)?;
    let mut trail = catalog.trail.unwrap_or_default();
    if options.tools || options.namespace.is_some() {
        trail.records.retain(|record| record.actor.namespace == options.namespace);
    }
    let older = trail.records.len().saturating_sub(limit(options.limit));
    let rows = trail.records.into_iter().skip(older).map(Change::from).collect();
    let answer = Trail { rows, more: older > 0, evicted: Number(trail.evicted), remark };
    print(&answer, Some(&header), &args.output, environment)
}

/// The catalog, its source, and why it may lack records.
fn read(
    args: &Globals,
    environment: &Environment<'_>,
) -> Result<(Catalog, Header, Option<String>), CliError> {
    if args.target.asks_cluster()? {
        let (cluster, known, header) = live::describe(args, environment)?;
        let Some(id) = known.id() else { return Ok((Catalog::default(), header, None)) };
        return Ok((cluster.catalog(id)?, header, None));
    }
    let (source, header) = args.target.open(About::Store, environment.now_ms)?;
    let failed = |why: String| CliError::local("read the audit trail", why);
    if let Some((records, problems)) = recorded::records(&source) {
        let record = records.records().find(|(name, _)| *name == RECORD);
        let catalog = Catalog::from_record(record.and_then(|it| it.1.record.kind.as_ref()));
        let mut remarks = vec!["This is one meta server's copy, which may lag.".to_owned()];
        remarks.extend(problems);
        let catalog = catalog.map_err(|why| failed(why.to_string()))?;
        return Ok((catalog, header, Some(remarks.join(" "))));
    }
    if args.target.is_remote()? {
        let why = "a store does not serve its copy of the audit trail";
        let hint = "use --meta without --store, or --dir on the store's machine";
        return Err(CliError::usage("this command needs the meta servers", why, hint));
    }
    let catalog = neokv_redis::catalog::read(&args.target.dir);
    Ok((catalog.map_err(|why| failed(why.to_string()))?, header, None))
}
