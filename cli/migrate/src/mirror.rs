//! `export --follow` and `export --cut-over`: keeping another server equal to one namespace.
//!
//! ```text
//! origin ──► cut ──► RDB data ──► copy ──┬─► exporter ──► sink: MULTI and EXEC, or IMPORTAPPLY
//!        └─► feed ───────────────────────┘
//! ```
//!
//! The target has a position key ([`record`]) for each range of slots that it can change
//! atomically. A write is sent only if it lies after that position, and moves it. So exporters need
//! no lock: each skips what another has applied, and a cut-over is one more exporter.

mod copy;
mod cutover;
mod deadline;
mod expiring;
mod exporter;
mod halt;
mod imports;
mod indexes;
mod lag;
mod nodes;
mod origin;
mod probe;
mod record;
mod sides;
mod sink;
mod transactions;

use std::time::Duration;

pub use self::cutover::{CutOver, Quiet, Stop};
use self::exporter::Exporter;
pub use self::exporter::Followed;
use self::imports::Imports;
use self::lag::Lag;
use self::nodes::Nodes;
pub use self::origin::{Answered, Cut, Origin, Scope};
use self::sink::{Sink, Target};
use self::transactions::Transactions;
use crate::error::MigrateError;
use crate::live::Live;
use crate::redis::tls;
use crate::status::{Progress, Status};
use crate::target::WritePermit;
use crate::url::{Role, Url};

/// How an export begins. The fields are named after the flags of `neoctl export`.
#[derive(Clone, Copy)]
pub struct FollowOptions {
    /// Delete what the target has, and copy the source from the start.
    pub full_copy: bool,
    /// Leave out and list the search indexes that the target refuses.
    pub skip_unsupported: bool,
}

/// The target of an export. Each method is a dry run unless it is given a permit.
pub struct Job {
    live: Live,
    /// The target in words, without any password.
    pub place: String,
}

impl Job {
    /// Reads the URL and the certificates. `password` overrides the one in the URL.
    pub fn new(
        url: &str,
        tls: tls::Options,
        password: impl FnOnce() -> Result<Option<String>, MigrateError>,
        timeout: Duration,
    ) -> Result<Job, MigrateError> {
        let url = Url::parse(url, Role::TARGET)?;
        if url.database.is_some_and(|database| database != 0) {
            let why = "each database is exported to the one with the same number";
            return Err(MigrateError::usage(
                "--to names a database",
                why,
                "remove it from the URL",
            ));
        }
        let place = url.address();
        Ok(Job { live: Live::new((url, Role::TARGET), tls, password, timeout)?, place })
    }

    /// Copies the source or resumes, and then applies its changes until a cut-over.
    pub fn follow(
        &self,
        origin: &mut dyn Origin,
        options: FollowOptions,
        permit: Option<&dyn WritePermit>,
        progress: &mut dyn Progress,
    ) -> Result<Followed, MigrateError> {
        let lag = Lag::new(progress);
        self.with_target(&mut &lag, |target| {
            let mut exporter = Exporter::new(origin, target);
            exporter.skips_unsupported = options.skip_unsupported;
            exporter.follow(options.full_copy, permit.is_none(), &lag)
        })
    }

    /// Compares both sides, stops the source's writes, and ends the export. Without a source
    /// it only ends the export.
    pub fn cut_over(
        &self,
        origin: Option<(&mut dyn Origin, Stop)>,
        permit: Option<&dyn WritePermit>,
        progress: &mut dyn Progress,
    ) -> Result<CutOver, MigrateError> {
        self.with_target(progress, |mut target| match origin {
            Some((origin, stop)) => Exporter::new(origin, target).cut_over(stop, permit.is_none()),
            None => target.cut_over_alone(permit.is_none()),
        })
    }

    fn with_target<T>(
        &self,
        progress: &mut dyn Progress,
        work: impl FnOnce(Target<'_>) -> halt::Result<T>,
    ) -> Result<T, MigrateError> {
        let nodes = Nodes::open(&self.live).map_err(|halt| halt.into_error(&self.place))?;
        let stores = self.live.stores(nodes.members.iter().cloned().collect());
        let sink: Box<dyn Sink> = match nodes.is_neokv {
            true => Box::new(Imports::new(&stores, &self.place)),
            false => Box::new(Transactions::default()),
        };
        let target = Target {
            nodes,
            sink,
            status: Status::new(progress),
            patience: stores.timeout(),
            furthest: Default::default(),
        };
        work(target).map_err(|halt| halt.into_error(&self.place))
    }
}
