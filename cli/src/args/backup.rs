//! Arguments of `backup` and `restore`.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand, value_parser};

use super::TEMPLATE;
use crate::cluster::duration;

/// Commands about backups.
#[derive(Clone, Debug, Subcommand)]
#[non_exhaustive]
pub enum Backup {
    /// Back up a standalone server or a cluster while it serves
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --dir /var/lib/neokv backup create /backups/neokv
  neoctl --meta 10.0.0.1:8010 backup create /backups/neokv --rate-limit 20mb")]
    Create(CreateBackup),
    /// List the backups in a location, and the times that can be restored
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl backup list /backups/neokv")]
    List(BackupLocation),
    /// Read every file of a backup and of the archived changes, and check it
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl backup verify /backups/neokv
  neoctl backup verify /backups/neokv --backup 1")]
    Verify(OneBackup),
    /// Delete old backups, and the files that no other backup needs
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl backup prune /backups/neokv --keep 7 --dry-run
  neoctl backup prune /backups/neokv --keep 7 --write --yes")]
    Prune(PruneBackups),
    /// Archive every change until stopped, for restore --to; takes a base backup if one is needed
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --dir /var/lib/neokv backup follow /backups/neokv --dry-run")]
    Follow(FollowJournal),
    /// Stop reporting archive lag, after backup follow was given up; deletes no file
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --dir /var/lib/neokv backup unfollow --dry-run")]
    Unfollow,
}

/// Arguments of `backup follow`.
#[derive(Clone, Debug, Args)]
#[non_exhaustive]
pub struct FollowJournal {
    /// Where to
    #[command(flatten)]
    pub(crate) at: BackupLocation,
    /// Longest time between two segments while keys change; a segment also ends at 16 MiB
    #[arg(long, default_value = "5s", value_name = "TIME", value_parser = duration)]
    pub(crate) segment_interval: Duration,
    /// Time between two cuts for restore --at-cut; each pauses a cluster's writes briefly
    #[arg(long, default_value = "1m", value_name = "TIME", value_parser = duration)]
    pub(crate) cut_interval: Duration,
    /// Most data to read per second for a base backup (20mb, 1gb); 0 means no limit
    #[arg(long, default_value = "100mb", value_name = "SIZE", value_parser = size)]
    pub(crate) rate_limit: u64,
    /// Longest pause of a cluster's writes, per attempt to take a cut (at most 2s)
    #[arg(long, default_value = "150ms", value_name = "TIME", value_parser = pause)]
    pub(crate) max_pause: Duration,
}

/// Arguments of `restore`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    pub(crate) from: OneBackup,
    /// Replay the archived changes before this time or change ID, which is itself left out:
    /// 2026-12-31T14:05:00Z, "10 minutes ago", an ID from neoctl changes, or latest
    #[arg(long, value_name = "TIME")]
    pub(crate) to: Option<String>,
    /// Stop at the last cut before --to, which is one instant in all Regions
    #[arg(long, requires = "to")]
    pub(crate) at_cut: bool,
}

/// Where backups are kept.
#[derive(Clone, Debug, Args)]
#[non_exhaustive]
pub struct BackupLocation {
    /// A directory, or s3://BUCKET/PREFIX (configured by the AWS_* variables)
    #[arg(value_name = "LOCATION", value_parser = NonEmptyStringValueParser::new())]
    pub location: String,
}

/// Arguments of `backup create`.
#[derive(Clone, Debug, Args)]
#[non_exhaustive]
pub struct CreateBackup {
    /// Where to
    #[command(flatten)]
    pub at: BackupLocation,
    /// Write every file again instead of sharing unchanged ones with earlier backups
    #[arg(long)]
    pub full: bool,
    /// Most data to read per second (20mb, 1gb); 0 means no limit
    #[arg(long, default_value = "100mb", value_name = "SIZE", value_parser = size)]
    pub rate_limit: u64,
    /// Longest pause of a cluster's writes, per attempt to take the snapshot (at most 2s)
    #[arg(long, default_value = "150ms", value_name = "TIME", value_parser = pause)]
    pub max_pause: Duration,
    /// Stores (their --store-port) to ask if no meta server answers; any one finds the others
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    pub fallback_stores: Vec<String>,
    /// Then verify the new backup; metrics show it only if that succeeds
    #[arg(long)]
    pub verify: bool,
}

/// Arguments of `backup verify` and `restore`.
#[derive(Clone, Debug, Args)]
#[non_exhaustive]
pub struct OneBackup {
    /// Where from
    #[command(flatten)]
    pub at: BackupLocation,
    /// Id or number of the backup [default: the newest; with backups of several servers, verify
    /// checks the newest of each, and restore requires this option]
    #[arg(long, value_name = "ID")]
    pub backup: Option<String>,
}

/// Arguments of `backup prune`.
#[derive(Clone, Debug, Args)]
#[command(group = ArgGroup::new("which").required(true).multiple(true))]
#[non_exhaustive]
pub struct PruneBackups {
    /// Where
    #[command(flatten)]
    pub at: BackupLocation,
    /// Keep this many of the newest backups of each cluster or standalone server
    #[arg(long, group = "which", value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub keep: Option<u32>,
    /// Also keep every backup of the last N days; without --keep, also the newest of each source
    #[arg(long, group = "which", value_name = "N")]
    pub keep_days: Option<u32>,
    /// Delete only the backup with this id or number
    #[arg(long, group = "which", value_name = "ID", conflicts_with_all = ["keep", "keep_days"])]
    pub backup: Option<String>,
}

fn size(text: &str) -> Result<u64, String> {
    neokv_options::parse_size(text).map_err(|error| error.to_string())
}

fn pause(text: &str) -> Result<Duration, String> {
    let pause = Some(duration(text)?).filter(|it| *it <= Duration::from_secs(2));
    pause.ok_or_else(|| "must be at most 2s; write milliseconds as 150ms".into())
}
