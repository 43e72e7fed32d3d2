//! Arguments of the commands that ask or change a live cluster.

use neokv_encoding::eviction::Policy;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand};
use neokv_options::parse_size;

use super::{TEMPLATE, Top, number};
use crate::cluster::duration;
use crate::input::{SecretFile, data_dir, secret_file};

/// Commands about stores.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum StoreAction {
    #[command(flatten)]
    Manage(Store),
    /// Wait until drains have ended and every store has caught up, so that one can be stopped
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 store wait")]
    Wait {
        /// Give up after this long, with exit code 6 (30s, 10min)
        #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10min")]
        max_wait: Duration,
    },
}

/// Commands that show or change stores.
#[derive(Clone, Debug, Subcommand)]
pub enum Store {
    /// List the stores of a cluster, live or from a meta server's data directory
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 store list")]
    List,
    /// Show one store of a cluster or, without an id, the store in --dir
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl store show
  neoctl --dir /var/lib/neokv store show -o json
  neoctl --meta 10.0.0.1:8010 store show 2")]
    Show {
        /// Store id; omit it for a data directory
        #[arg(value_name = "ID", value_parser = number)]
        id: Option<u64>,
    },
    /// Move all replicas and leaders off a store
    ///
    /// The store keeps serving until they have moved. You can then shut it down and remove it with
    /// neoctl store remove.
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 store drain 4 --write")]
    Drain {
        /// Store id
        #[arg(value_name = "ID", value_parser = number)]
        id: u64,
    },
    /// Move all leaders off a store before maintenance; it keeps its replicas
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 store evict 4 --write")]
    Evict {
        /// Store id
        #[arg(value_name = "ID", value_parser = number)]
        id: u64,
    },
    /// Let a store accept replicas and leaders again after drain or evict
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 store serve 4 --dry-run")]
    Serve {
        /// Store id
        #[arg(value_name = "ID", value_parser = number)]
        id: u64,
    },
    /// Set a store's placement labels, overriding its own --labels
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 store label 2 zone=b rack=7 --write")]
    Label {
        /// Store id
        #[arg(value_name = "ID", value_parser = number)]
        id: u64,
        /// New labels, replacing all existing ones; if omitted, the store's own --labels apply
        /// after its next restart
        #[arg(value_name = "NAME=VALUE", value_parser = label)]
        labels: Vec<(String, String)>,
    },
    /// Permanently remove a drained store from the cluster
    ///
    /// Fails if the store still holds a replica. Its id is never reused.
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 store remove 4 -w")]
    Remove {
        /// Store id
        #[arg(value_name = "ID", value_parser = number)]
        id: u64,
    },
}

/// Commands about the meta servers.
#[derive(Clone, Debug, Subcommand)]
pub enum Meta {
    /// Show the status of every meta server
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 meta members")]
    Members,
    /// List the Region changes (operators) in progress, with their steps and reasons
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 meta operators")]
    Operators,
    /// List the scheduling rules and the changes that each currently proposes
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 meta schedulers")]
    Schedulers,
    /// List the namespaces with their limits
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 meta schema")]
    Schema,
    /// Get a timestamp from the timestamp oracle and show its components
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 meta tso")]
    Tso,
    /// Show or change the settings for replica placement, splits and merges
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 meta settings
  neoctl --meta 10.0.0.1:8010 meta settings --replicas 3 --labels zone,rack -w
  neoctl --meta 10.0.0.1:8010 meta settings --split-size 512mb --merge off -w")]
    Settings {
        /// Number of replicas per Region
        #[arg(long, value_name = "N")]
        replicas: Option<u32>,
        /// Store labels to spread replicas across, most important first; omit NAMES to clear
        #[arg(long, value_name = "NAMES", value_delimiter = ',', num_args = 0..=1)]
        labels: Option<Vec<String>>,
        /// Splits, merges and moves
        #[command(flatten)]
        scheduling: Scheduling,
    },
    /// Show the cluster's format level, or raise it after an upgrade
    ///
    /// Every server must support the new level. You cannot downgrade to an older release
    /// afterwards.
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 meta level
  neoctl --meta 10.0.0.1:8010 meta level 10 --dry-run")]
    Level {
        /// New format level
        #[arg(value_name = "LEVEL")]
        to: Option<u32>,
    },
    /// Rebuild the cluster metadata on new meta servers after quorum loss
    ///
    /// --meta must point to the new meta servers. Run this before any store joins them, and never
    /// restart the old meta servers.
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 meta rebuild ./survivor --dry-run")]
    Rebuild {
        /// Data directory of a surviving meta server, or of any store if none survived
        #[arg(value_name = "DIR", value_parser = data_dir())]
        source: PathBuf,
    },
    /// Cancel a Region's operator; the scheduler starts a new one if it is still needed
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 meta cancel 5 --dry-run")]
    Cancel {
        /// Region id
        #[arg(value_name = "REGION", value_parser = number)]
        region: u64,
    },
}

/// The settings of splits, merges and moves.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct Scheduling {
    /// Fixed size above which a Region splits (512mb, 1.5GiB); 0 restores the automatic size
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub split_size: Option<u64>,
    /// Split Regions automatically
    #[arg(long, value_name = "on|off", hide_possible_values = true)]
    #[arg(value_parser = BoolishValueParser::new())]
    pub split: Option<bool>,
    /// Merge Regions automatically
    #[arg(long, value_name = "on|off", hide_possible_values = true)]
    #[arg(value_parser = BoolishValueParser::new())]
    pub merge: Option<bool>,
    /// Minimum number of Regions; merging stops at this count
    #[arg(long, value_name = "N")]
    pub min_regions: Option<u32>,
    /// Maximum number of concurrent operators per store
    #[arg(long, value_name = "N")]
    pub store_limit: Option<u32>,
}

/// Commands about namespaces.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum NamespaceAction {
    /// List the namespaces
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 namespace list")]
    List,
    /// Create a namespace, or change its name, token and limits
    ///
    /// Clients select a namespace by authenticating with its token. A new namespace requires a
    /// token, which is read from --token-file, NEOKV_TOKEN or standard input (hidden on a
    /// terminal). Only the token's SHA-256 hash is sent and stored. What you omit stays as it is.
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 namespace put 7 --name shop --write
  neoctl --meta 10.0.0.1:8010 namespace put 7 --name shop --new-token --write")]
    Put(PutNamespace),
    /// Remove a namespace and revoke its token; its keys remain but are inaccessible
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 namespace remove 7 --dry-run")]
    Remove {
        /// Namespace id
        #[arg(value_name = "ID")]
        id: u32,
    },
}

/// A namespace, as `namespace put` describes it.
#[derive(Clone, Debug, Args)]
pub struct PutNamespace {
    /// Namespace id; 0 is the default namespace, for clients without a token
    #[arg(value_name = "ID")]
    pub id: u32,
    /// Name, which a new namespace other than 0 requires
    #[arg(long)]
    pub name: Option<String>,
    /// Replace the token, or give namespace 0 one [default: keep the current token]
    #[arg(long)]
    pub new_token: bool,
    /// Maximum commands per second; 0 means unlimited
    #[arg(long, value_name = "N")]
    pub commands_per_second: Option<u64>,
    /// Maximum bytes per second (10mb, 1GiB), requests and replies combined; 0 means unlimited
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub bytes_per_second: Option<u64>,
    /// Maximum size of its keys and values in the cluster (10gb); 0 means unlimited
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub maxmemory: Option<u64>,
    /// Action at --maxmemory: refuse writes that add data, or evict keys
    #[arg(long, value_name = "POLICY", ignore_case = true)]
    #[arg(value_parser = Policy::ALL.map(|(name, _)| name))]
    pub maxmemory_policy: Option<String>,
    /// Give the new namespace the keys that a removed one with its id has left
    #[arg(long)]
    pub reuse_keys: bool,
    /// File that contains the token; implies --new-token
    #[arg(long, value_name = "FILE", value_parser = secret_file())]
    pub token_file: Option<SecretFile>,
}

impl PutNamespace {
    /// Whether an existing namespace gets a new token.
    pub(crate) fn replaces_token(&self) -> bool {
        self.new_token || self.token_file.is_some()
    }
}

/// Commands about Regions.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum Region {
    /// List the Regions
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl region list
  neoctl --meta 10.0.0.1:8010 region list")]
    List,
    /// Show one Region
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl region show 1")]
    Show {
        /// Region id
        #[arg(value_name = "ID", value_parser = number)]
        id: u64,
    },
    /// Show the role and log position of each replica of a Region
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 region peers 4")]
    Peers {
        /// Region id
        #[arg(value_name = "ID", value_parser = number)]
        id: u64,
    },
    /// Check for leaderless Regions, unreachable or lagging replicas, and unassigned slots
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 region check")]
    Check,
    /// List Regions by size on disk, with their key counts
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl region size")]
    Size,
    /// List the Regions with the most reads or writes
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 region top --by reads")]
    Top(Top),
    /// Show a Region and its adjacent Regions
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl region sibling 1")]
    Sibling {
        /// Region id
        #[arg(value_name = "ID", value_parser = number)]
        id: u64,
    },
    /// Check that replicas hold identical data, for one Region or all; requires --meta
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 region consistency")]
    Consistency {
        /// Region id
        #[arg(value_name = "ID", value_parser = number)]
        id: Option<u64>,
    },
    /// Reset Region clocks that are in the future due to a wrong system time; requires --meta
    ///
    /// Keys that have already expired are not restored, and existing expiry times do not change.
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 region rewind-clock --dry-run")]
    RewindClock {
        /// Region id [default: all Regions whose clock is ahead]
        #[arg(value_name = "ID", value_parser = number)]
        id: Option<u64>,
    },
    /// Changes.
    #[command(flatten)]
    Change(RegionChange),
}

/// Changes of one Region. Each begins an operator.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum RegionChange {
    /// Transfer a Region's leadership to another store
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 region transfer 4 2 --dry-run")]
    Transfer(OnStore),
    /// Add a replica of a Region on another store
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 region add-peer 4 9 --replace 2 --dry-run")]
    AddPeer {
        /// Where
        #[command(flatten)]
        place: OnStore,
        /// Store whose replica is removed once the new replica becomes a voter
        #[arg(long, value_name = "STORE", value_parser = number)]
        replace: Option<u64>,
    },
    /// Remove a Region's replica from a store
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 region remove-peer 4 3 --dry-run")]
    RemovePeer(OnStore),
    /// Split a Region in two
    ///
    /// If the two Regions are small and idle, they are merged again after two minutes. To prevent
    /// this, run neoctl meta settings --merge off.
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 region split 4 --dry-run")]
    Split {
        /// Region id
        #[arg(value_parser = number)]
        region: u64,
        /// First slot of the new Region [default: split the data evenly]
        #[arg(long, value_name = "SLOT")]
        at: Option<u32>,
    },
    /// Merge two adjacent Regions; the Region with the lower slot range absorbs the other
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 region merge 4 8 --dry-run")]
    Merge {
        /// Id of the first Region
        #[arg(value_parser = number)]
        region: u64,
        /// Id of the adjacent Region
        #[arg(value_parser = number)]
        neighbour: u64,
    },
}

/// A Region and a store.
#[derive(Clone, Copy, Debug, Args)]
pub struct OnStore {
    /// Region id
    #[arg(value_parser = number)]
    pub region: u64,
    /// Store id
    #[arg(id = "on_store", value_name = "STORE", value_parser = number)]
    pub store: u64,
}

/// Commands for Regions whose majority is lost.
#[derive(Clone, Debug, Subcommand)]
pub enum Recover {
    /// List the Regions that lost quorum, and the most up-to-date surviving replica of each
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 recover plan --lost 2,3")]
    Plan {
        /// Ids of the stores whose data is permanently lost
        #[arg(long, required = true, value_name = "ID,…", value_delimiter = ',')]
        lost: Vec<u64>,
    },
    /// Force a stopped store to become the only voter of its Regions listed by recover plan
    ///
    /// Acknowledged writes that were replicated only to the failed stores will be permanently lost.
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 recover apply /var/lib/neokv --lost 2,3 --dry-run")]
    Apply {
        /// Data directory of the store
        #[arg(value_name = "DIR", value_parser = data_dir())]
        stopped: PathBuf,
        /// Ids of the stores whose data is permanently lost
        #[arg(long, required = true, value_name = "ID,…", value_delimiter = ',')]
        lost: Vec<u64>,
    },
    /// Replace Regions that have no surviving replica with empty ones
    ///
    /// All keys in these Regions are permanently lost. Their slots become writable again.
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 recover recreate --lost 1,2,3 --dry-run")]
    Recreate {
        /// Ids of the stores whose data is permanently lost
        #[arg(long, required = true, value_name = "ID,…", value_delimiter = ',')]
        lost: Vec<u64>,
    },
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text
        .split_once('=')
        .filter(|(name, _)| !name.is_empty())
        .ok_or("expected NAME=VALUE, such as zone=b")?;
    Ok((name.into(), value.into()))
}
