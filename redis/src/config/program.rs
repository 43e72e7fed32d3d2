//! The programs that read this table of options, and what differs between them.
//!
//! `neokv` is a server that stands alone, `neostore` is one store of a cluster. They share the
//! table: each has the options that mean something to it.

use neokv_options::table::{Form, Row, Table};

use super::options::{ConfigOption, OPTIONS, OptionGroup, PREFIX};
use super::value::OptionKind;

/// A program with options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// The standalone server.
    Neokv,
    /// A store of a cluster.
    Neostore,
}

impl Program {
    /// Its name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Program::Neokv => "neokv",
            Program::Neostore => "neostore",
        }
    }

    /// What it is, for `--help`.
    pub(super) fn about(self) -> &'static str {
        match self {
            Program::Neokv => {
                "NeoKV standalone server: a durable, Redis-compatible store on Raft and RocksDB"
            }
            Program::Neostore => {
                "NeoKV cluster store: hosts Region replicas and serves Redis clients"
            }
        }
    }

    /// Command lines to begin with, for `--help`.
    pub(super) fn examples(self) -> &'static str {
        match self {
            Program::Neokv => {
                "\
Examples:
  neokv                                     serve 127.0.0.1:16379 from ./neokv-data
  redis-cli -p 16379 SET greeting hello     connect with any Redis client
  neokv --port 7000 --dir /var/lib/neokv    use another port and data directory
  neokv --sync everysec                     faster writes; a power failure can lose 1s of them
  neokv --bind 0.0.0.0 --requirepass-file /etc/neokv/password
                                            accept remote clients, with a password
  neokv --print-config > neokv.toml         write a file with every option
  neokv --config neokv.toml                 start with that file"
            }
            Program::Neostore => {
                "\
Examples:
  neostore --meta 10.0.0.1:8010,10.0.0.2:8010,10.0.0.3:8010 \\
      --bind 10.0.0.4 --store-bind 10.0.0.4 --dir /var/lib/neostore \\
      --cluster-secret-file /etc/neokv/secret --requirepass-file /etc/neokv/password
                                            join the cluster of these meta servers
  redis-cli -c -h 10.0.0.4 -p 16379 --askpass
                                            connect to the cluster through any store
  neostore --print-config > neostore.toml   write a file with every option"
            }
        }
    }

    /// Whether it has this option.
    #[must_use]
    pub fn has(self, option: &ConfigOption) -> bool {
        match self {
            // It has no majority to ask before it reads.
            Program::Neokv => option.group != OptionGroup::Cluster && option.name != "lease-reads",
            // Another replica counts on what was acknowledged, so the log is always synced. The
            // meta servers say which Regions there are, the time, and the format level.
            Program::Neostore => {
                !matches!(option.name, "sync" | "initial-regions" | "trust-clock" | "format-level")
            }
        }
    }

    /// Its options, in the order of the table.
    pub fn options(self) -> impl Iterator<Item = &'static ConfigOption> {
        OPTIONS.iter().filter(move |option| self.has(option))
    }

    /// The default of an option, as text.
    #[must_use]
    pub fn default_of(self, option: &ConfigOption) -> &'static str {
        match (self, option.name) {
            (Program::Neostore, "cluster-mode") => "yes",
            (Program::Neostore, "dir") => "./neostore-data",
            _ => option.default,
        }
    }

    /// These options, in the form that the code shared with `neometa` reads.
    pub(super) fn table(self, options: impl Iterator<Item = &'static ConfigOption>) -> Table {
        Table {
            program: self.name(),
            prefix: PREFIX,
            former_variables: &[],
            sections: OptionGroup::ALL.map(OptionGroup::names).into(),
            rows: options.map(|option| self.row(option)).collect(),
        }
    }

    /// One row of [`Program::table`].
    pub(super) fn row(self, option: &ConfigOption) -> Row {
        Row {
            id: option.name,
            flag: option.name,
            name: option.name,
            section: Some(option.group.names()),
            form: match option.kind {
                OptionKind::Flag => Form::Boolean,
                OptionKind::Secret if option.name == "cluster-secret" => Form::Secret,
                OptionKind::Secret => Form::Password,
                // A kind splits its own lists, some of them at spaces too.
                _ => Form::Value,
            },
            placeholder: option.kind.placeholder(),
            default: self.default_of(option).to_owned(),
            help: option.help,
            ignores_empty: None,
        }
    }
}
