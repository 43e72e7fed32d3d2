//! Which source the options choose: a directory, a cluster or one server.

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::{Given, Target};
use crate::error::CliError;
use crate::{cluster, input};

impl Target {
    /// Notes which of its options were on this command line. If that names a source, the
    /// environment adds no store and no other kind of source. Also finds a store in `DIR/data`.
    pub fn note_given(&mut self, matches: &ArgMatches) {
        let given = |name| matches.value_source(name) == Some(ValueSource::CommandLine);
        let of_dir = given("dir") || given("offline") || given("replay");
        let (of_cluster, of_server) = (given("meta") || given("store"), given("server"));
        if of_cluster || of_server {
            (self.offline, self.replay) = (given("offline"), given("replay"));
        }
        self.cluster.store.take_if(|_| (of_dir || of_cluster || of_server) && !given("store"));
        self.cluster.server.take_if(|_| (of_dir || of_cluster) && !of_server);
        // Of a server and a cluster in the environment neither comes first: that is refused.
        let has_both = !of_server && self.cluster.server.is_some() && !self.cluster.meta.is_empty();
        self.given = Given { dir: of_dir, meta: given("meta") || has_both };
        // Either form of the secret overrides the other from a lower layer.
        let [secret, file] =
            ["cluster_secret", "cluster_secret_file"].map(|id| matches.value_source(id));
        self.secret.cluster_secret.take_if(|_| file > secret);
        self.secret.cluster_secret_file.take_if(|_| secret > file);
        self.is_dir_ambiguous = matches.value_source("dir") == Some(ValueSource::DefaultValue)
            && input::is_nested_store(&self.dir);
        // The playground creates its stores below `--dir`.
        if matches.subcommand_name() != Some("playground") {
            self.dir = input::find_store(std::mem::take(&mut self.dir));
        }
    }

    /// Whether a command that both can answer asks the cluster as a whole, and not one store.
    ///
    /// # Errors
    /// The options name several sources, or none where two are at hand.
    pub fn asks_cluster(&self) -> Result<bool, CliError> {
        let cluster::Options { meta, server, store, .. } = &self.cluster;
        let named = [self.given.dir, self.given.meta || store.is_some(), server.is_some()];
        if named.iter().filter(|is_named| **is_named).count() > 1 {
            return Err(CliError::usage(
                "conflicting data sources",
                "a command can read from only one source: a directory, a cluster or a server",
                "use only one of --dir, --meta and --server",
            ));
        }
        if self.is_dir_ambiguous && (self.given.dir || !self.names_source()) {
            return Err(CliError::usage(
                "ambiguous data directory",
                "both the working directory and ./neokv-data hold a store",
                "choose one with --dir . or --dir ./neokv-data",
            ));
        }
        Ok(!self.given.dir && !meta.is_empty() && server.is_none() && store.is_none())
    }

    /// Whether anything but the default directory is the source.
    pub(crate) fn names_source(&self) -> bool {
        let cluster::Options { meta, server, store, .. } = &self.cluster;
        self.given.dir || !meta.is_empty() || server.is_some() || store.is_some()
    }

    /// Whether the source is named by an address, and not by a directory.
    ///
    /// # Errors
    /// The options name several sources.
    pub fn is_remote(&self) -> Result<bool, CliError> {
        Ok(self.asks_cluster()? || self.cluster.server.is_some() || self.cluster.store.is_some())
    }
}
