//! The top-level commands, which [`super::help`] lists by group.

use clap::Subcommand;
use clap_complete::Shell;

use super::{
    Backup, Bench, Decode, Diagnose, DumpKey, Encode, Explain, Get, Interactive, KeysAction, Meta,
    Migration, NamespaceAction, Raft, Recover, Region, RestoreArgs, Slot, Storage, StoreAction,
    TEMPLATE, Time, Trace, Web,
};

/// The commands.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Action {
    /// Explain encoded bytes field by field, or describe an error code
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl explain hex:2f9600000000666f6f                    guess the format
  neoctl explain hex:2f9600000000666f6f --family metadata  decode a metadata key
  neoctl explain hex:810000000000000000 --family metadata --value
  neoctl explain --resp '*1\\r\\n$4\\r\\nPING\\r\\n'             the Redis protocol
  neoctl explain - --all < record.bin                      all interpretations
  neoctl explain NEO-D-0001                                an error code")]
    Explain(Explain),
    /// List the possible interpretations of some bytes, most likely first
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl decode hex:2f9600000000666f6f
  neoctl decode -o json - < record.bin")]
    Decode(Decode),
    /// Encode a key or a value: the inverse of explain
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl encode metadata-key user:{42}
  neoctl encode subkey user:{42} 7 name
  neoctl encode score-key board 7 -- -1.5 ada
  neoctl encode raft-log-key 1 42
  neoctl encode resp GET greeting
  neoctl encode entry --index 42 SET greeting hello
  neoctl encode hash --version 7 --size 2")]
    Encode(Encode),
    /// Show the value of a key, formatted as in redis-cli
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl get greeting
  neoctl get user:{42} --limit 0 -o csv
  neoctl --replay get greeting -o raw    raw bytes, from a stopped server")]
    Get(Get),
    /// Show all rows stored for a key, across column families
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl dump-key greeting
  neoctl dump-key user:{42} --limit 5 --annotate all
  neoctl dump-key hex:00ff -o json")]
    DumpKey(DumpKey),
    /// Show a key's history: the log entries that wrote it, and its value after each
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl time greeting
  neoctl time greeting --at 3    the value and rows written at entry 3")]
    Time(Time),
    /// List or follow the changes to keys, from the change journal of running servers
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl changes 'user:*' --since '10 minutes ago'
  neoctl changes --op flush    find the moment of a FLUSHALL")]
    Changes(super::ChangesArgs),

    /// Send a Redis command and trace it from RESP through the Raft log to storage
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl trace --dry-run SET a 1    show the routing; send nothing
  neoctl --meta 10.0.0.1:8010 trace --write --flush SET greeting hello
  neoctl --meta 10.0.0.1:8010 trace GET greeting")]
    Trace(Trace),

    /// List, count and measure keys
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl keys list
  neoctl keys count --prefix user:
  neoctl keys sizes
  neoctl keys big --limit 3")]
    Keys(KeysAction),
    /// Inspect Raft logs, state and elections
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl raft log                 the last entries
  neoctl raft log --from 1        starting at index 1
  neoctl raft state               votes and log positions
  neoctl raft timeline            elections and their causes")]
    Raft(Raft),
    /// Inspect Regions, and move their leaders and replicas
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl region list
  neoctl region show 1
  neoctl --meta 10.0.0.1:8010 region list")]
    Region(Region),
    /// Inspect, drain, label and remove stores
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl store show                           the store in this directory
  neoctl --meta 10.0.0.1:8010 store list      the stores of a live cluster
  neoctl --meta 10.0.0.1:8010 store drain 4 --write")]
    Store(StoreAction),
    /// Inspect and configure the meta servers and their scheduler
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010,10.0.0.2:8010 meta members
  neoctl --meta 10.0.0.1:8010 meta operators
  neoctl --meta 10.0.0.1:8010 meta schedulers
  neoctl --meta 10.0.0.1:8010 meta tso")]
    Meta(Meta),
    /// Compute hash slots, and show which Region owns each slot
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl slot of greeting
  neoctl --meta 10.0.0.1:8010 slot of greeting
  neoctl --meta 10.0.0.1:8010 slot map
  neoctl --meta 10.0.0.1:8010 slot heat --by writes")]
    Slot(Slot),
    /// Manage namespaces: isolated keyspaces within a cluster
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 namespace list
  neoctl --meta 10.0.0.1:8010 namespace put 7 --name shop --write")]
    Namespace(NamespaceAction),
    /// Diagnose a data directory or a live cluster, and suggest fixes
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --dir /var/lib/neokv doctor
  neoctl --meta 10.0.0.1:8010 doctor")]
    Doctor,
    /// Check every row of a data directory for consistency
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --dir /var/lib/neokv verify")]
    Verify,
    /// Commands about the files of a store.
    #[command(flatten)]
    Storage(Storage),

    /// Find the hot keys, busiest clients and slow commands of all stores
    ///
    /// It asks the Redis ports, and covers the default namespace, or a token's tenant.
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 top keys
  neoctl --meta 10.0.0.1:8010 top clients
  neoctl --meta 10.0.0.1:8010 top slow")]
    Top(super::Culprits),
    /// Measure SET and GET throughput and latency
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 bench --clients 4 --time 1s --write")]
    Bench(Bench),

    /// Create, list, verify and prune backups, and archive changes
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --dir /var/lib/neokv backup create /backups/neokv
  neoctl backup list /backups/neokv")]
    Backup(Backup),
    /// Restore a backup into an empty directory (--dir) or a new cluster (--meta)
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --dir /var/lib/restored restore /backups/neokv --write
  neoctl --meta 10.0.0.1:8010 restore /backups/neokv --backup 1 --write")]
    Restore(RestoreArgs),
    /// Commands about RDB files.
    #[command(flatten)]
    Migration(Migration),

    /// Commands that find out what has happened.
    #[command(flatten)]
    Diagnose(Diagnose),
    /// Show on one screen whether a cluster or a server is healthy; exits with 0 only if it is
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl status
  neoctl --meta 10.0.0.1:8010 status")]
    Status,
    /// Serve a web console for a cluster, server or data directory, until Ctrl-C
    ///
    /// It listens on 127.0.0.1 and prints an address with a random token. It is read-only unless
    /// --write is given.
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl web --port 8080 --dry-run")]
    Web(Web),

    /// Recover Regions that have permanently lost their quorum
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 recover plan --lost 2,3")]
    Recover(Recover),

    /// Commands that go on until the user ends them.
    #[command(flatten)]
    Interactive(Interactive),

    /// Print a shell completion script
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl completions bash    in ~/.bashrc: source <(neoctl completions bash)")]
    Completions {
        /// Shell to generate the script for
        shell: Shell,
    },
    /// Print a man page (view it with man -l -)
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl man
  neoctl man raft log")]
    Man {
        /// Command to print the page for
        #[arg(value_name = "COMMAND")]
        words: Vec<String>,
    },
}
