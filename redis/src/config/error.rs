//! What can be wrong with a configuration, in terms that help the user fix it.
//!
//! Every message has the same shape: what is wrong, where it was found, what is allowed, what to
//! try. `neokv` prints it on stderr and leaves with code 2 (usage).

use super::source::Source;
use neokv_options::loader::LoadError;
use std::path::PathBuf;

/// A configuration that cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The command line does not parse, or it asks for help or the version: clap's own message.
    #[error(transparent)]
    Usage(#[from] clap::Error),
    /// An option's text is not allowed.
    #[error(
        "error: invalid value '{given}' for {option}\n  where: {source_place}\n  \
         allowed: {allowed}\n  try: see --help for a description of this option"
    )]
    Value {
        /// The option's name.
        option: &'static str,
        /// The text that was found; never a secret.
        given: String,
        /// The place it came from.
        source_place: Source,
        /// What would have been fine.
        allowed: String,
    },
    /// The file has a key that is not an option.
    #[error(
        "error: unknown key '{key}'\n  where: configuration file {}\n  \
         allowed: the keys that --print-config lists\n  try: {hint}",
        path.display()
    )]
    UnknownKey {
        /// The file.
        path: PathBuf,
        /// The dotted path of the key.
        key: String,
        /// The nearest existing key, as a sentence.
        hint: String,
    },
    /// The file cannot be read or is not TOML.
    #[error(
        "error: failed to load the configuration file\n  where: {}\n  why: {why}\n  \
         try: compare it with the output of --print-config; the format is TOML, not redis.conf",
        path.display()
    )]
    File {
        /// The file.
        path: PathBuf,
        /// The reason, from the operating system or the TOML parser.
        why: String,
    },
    /// A password, or the file that contains it, cannot be used.
    #[error("error: invalid {option}\n  where: {source_place}\n  why: {why}")]
    Secret {
        /// The option's name.
        option: &'static str,
        /// The place it came from.
        source_place: Source,
        /// The reason; never the secret.
        why: String,
    },
    /// A row of the option table pairs a kind with a field of another type. A test rules this out.
    #[error("internal error: the option table is inconsistent; please report this bug")]
    Table,
}

impl ConfigError {
    /// An error of the loader, in the shape of the others.
    pub(super) fn of(error: LoadError) -> ConfigError {
        match error {
            LoadError::File(path, why) => ConfigError::File { path, why: why.to_string() },
            LoadError::UnknownKey(path, key, hint) => ConfigError::UnknownKey { path, key, hint },
            LoadError::Secret(option, origin, why) => {
                ConfigError::Secret { option, source_place: Source::of(&origin), why }
            }
        }
    }
}
