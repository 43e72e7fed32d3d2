//! Paths and secrets, as they come from flags, variables and profiles.
//!
//! No error in this module contains a secret.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, Command};
use neokv_encoding::marker::FILE_NAME;
use neokv_meta::client::ClusterSecret;
use neokv_options::{
    MAX_CONFIG_BYTES, check_secret, expand_home, hide_stray_argument, read_secret,
};

use crate::error::CliError;

/// Parses a path, and expands a leading `~`.
pub(crate) fn path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().map(|path| expand_home(&path))
}

/// Parses the path of a data directory: see [`find_store`].
pub(crate) fn data_dir() -> impl TypedValueParser<Value = PathBuf> {
    path().map(find_store)
}

/// The data directory of `neokv` without `--dir`.
pub(crate) const DEFAULT_DIR: &str = "./neokv-data";

/// Returns `dir/data` if that holds a store and `dir` does not. As for `neokv`, a store in the
/// working directory takes the place of a missing default directory.
pub(crate) fn find_store(dir: PathBuf) -> PathBuf {
    if dir == Path::new(DEFAULT_DIR) && !dir.exists() && Path::new(FILE_NAME).is_file() {
        return ".".into();
    }
    let below = dir.join("data");
    // A store that has lost its marker still has RocksDB's file, and must be reported as corrupt.
    let is_store = [FILE_NAME, "CURRENT"].iter().any(|file| dir.join(file).exists());
    if !is_store && below.join(FILE_NAME).is_file() { below } else { dir }
}

/// Whether both `dir` and the working directory hold a store. A server may run on either.
pub(crate) fn is_nested_store(dir: &Path) -> bool {
    Path::new(FILE_NAME).is_file() && dir.join(FILE_NAME).is_file()
}

/// A file that holds a secret. It is read on first use and only once, so it may be a pipe.
#[derive(Clone)]
pub struct SecretFile {
    path: PathBuf,
    content: Arc<OnceLock<Result<String, String>>>,
}

impl SecretFile {
    /// The secret in the file at this path.
    #[must_use]
    pub fn new(path: PathBuf) -> SecretFile {
        SecretFile { path, content: Arc::default() }
    }

    pub(crate) fn path(&self) -> &std::path::Path {
        &self.path
    }

    /// The secret, without a byte order mark or a line ending. `flag` names the file in errors.
    pub(crate) fn read(&self, flag: &str) -> Result<String, CliError> {
        self.read_with(flag, || read_secret(&self.path))
    }

    /// As [`read`](Self::read), but the file may have a second line, which only servers use.
    pub(crate) fn read_cluster_secret(&self, flag: &str) -> Result<String, CliError> {
        self.read_with(flag, || neokv_options::read_secret_pair(&self.path).map(|(sent, _)| sent))
    }

    fn read_with(
        &self,
        flag: &str,
        read: impl FnOnce() -> Result<String, neokv_options::SecretError>,
    ) -> Result<String, CliError> {
        let read = || read().map_err(|error| error.to_string());
        self.content.get_or_init(read).clone().map_err(|why| {
            let what = format!("failed to read {flag} {}", self.path.display());
            CliError::usage(what, why, "use a readable file that contains only the secret")
        })
    }
}

impl std::fmt::Debug for SecretFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("SecretFile").field(&self.path).finish()
    }
}

/// Parses the path of a file that holds a secret.
pub(crate) fn secret_file() -> impl TypedValueParser<Value = SecretFile> {
    path().map(SecretFile::new)
}

/// Refuses a secret from a variable if it has a byte order mark or a line ending.
pub(crate) fn check_variable(name: &str, secret: &str, file_flag: &str) -> Result<(), CliError> {
    check_secret(secret).map_err(|why| {
        let hint = format!("correct the environment variable, or use {file_flag}");
        CliError::usage(format!("invalid {name}"), why, hint)
    })
}

/// Reads a text file of at most 1 MiB that a user has named.
///
/// # Errors
/// Why it cannot be read.
pub fn read_small_file(path: &Path) -> Result<String, String> {
    neokv_options::read_text_file(path, MAX_CONFIG_BYTES).map_err(|why| why.to_string())
}

/// Keeps a stray word out of a usage error: in `--cluster-secret open sesame`, it is half of the
/// secret.
#[must_use]
pub fn without_secret(mut error: clap::Error, line: &[OsString]) -> clap::Error {
    const FLAG: &str = "--cluster-secret";
    let is_flag = |word: &OsString| word.to_string_lossy().split('=').next() == Some(FLAG);
    if error.kind() == ErrorKind::InvalidSubcommand && line.iter().any(is_flag) {
        let message = "unrecognized subcommand (not shown, because it may be part of the secret); \
                       quote a secret that contains spaces\n";
        return clap::Error::raw(ErrorKind::InvalidSubcommand, message);
    }
    let has_login = |word: &str| word.split_once("://").is_some_and(|(_, it)| it.contains('@'));
    if error.use_stderr() && error.context().any(|(_, value)| has_login(&value.to_string())) {
        let message = "unexpected URL (not shown, because it may contain a password); \
                       import takes it as --from URL, and export as --to URL\n";
        return clap::Error::raw(error.kind(), message);
    }
    hide_stray_argument(&mut error, line, &[FLAG]);
    error
}

/// Parses `--cluster-secret`. The errors of clap's own parsers would quote the value.
#[derive(Clone)]
pub(crate) struct ClusterSecretParser;

impl TypedValueParser for ClusterSecretParser {
    type Value = ClusterSecret;

    fn parse_ref(
        &self,
        command: &Command,
        _: Option<&Arg>,
        value: &OsStr,
    ) -> Result<ClusterSecret, clap::Error> {
        let invalid = |why: &str| {
            let message = format!("invalid --cluster-secret or NEOKV_CLUSTER_SECRET: {why}\n");
            clap::Error::raw(ErrorKind::ValueValidation, message).with_cmd(command)
        };
        // Surrounding white space is not part of a cluster secret, on the servers either.
        let text = value.to_str().ok_or_else(|| invalid("the secret is not valid UTF-8"))?.trim();
        let secret = ClusterSecret::new(text).ok_or_else(|| invalid("the secret is blank"))?;
        check_secret(text).map_err(|why| invalid(&why.to_string()))?;
        Ok(secret)
    }
}
