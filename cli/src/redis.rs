//! A Redis client, for `trace`, `top`, `bench` and the lessons: that of `import`, with the command
//! line's options and errors.

pub mod tls;

use std::ffi::OsString;
use std::time::Duration;

use neokv_inspect::online::Clients;
use neokv_migrate::redis as client;
pub(crate) use neokv_migrate::redis::{encode, in_words, is_unserved, moved, with_brackets};
use neokv_redis::command::connection::IDENTIFY_USER;
use neokv_resp::client::Value;

use crate::environment::Environment;
use crate::error::CliError;

/// The environment variable with a password, or with the token of a namespace.
pub const PASSWORD: &str = "NEOKV_PASSWORD";

/// What a client needs to be let in. By default nothing.
#[derive(Default)]
pub struct Credentials {
    pub(crate) inner: client::Credentials,
}

impl Credentials {
    /// These certificates, and the password from `--password-file` or else the environment.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn new(tls: &tls::Options, environment: &Environment<'_>) -> Result<Credentials, CliError> {
        Credentials::with_password(tls, (environment.variable)(PASSWORD))
    }

    /// The same, given the variable's value.
    pub(crate) fn with_password(
        tls: &tls::Options,
        variable: Option<OsString>,
    ) -> Result<Credentials, CliError> {
        let password = match (&tls.password_file, variable) {
            (Some(file), _) => Some(OsString::from(file.read("--password-file")?)),
            (None, password) => password,
        };
        let user = tls.redis_user.clone().map(Vec::from);
        Ok(Credentials { inner: client::Credentials::of_user(user, password, &tls.files())? })
    }

    pub(crate) fn has_password(&self) -> bool {
        self.inner.password().is_some()
    }

    /// Notes a byte order mark or a line ending in the password, which is sent as it is.
    pub(crate) fn warn(&self, environment: &mut Environment<'_>) {
        let password = self.inner.password().unwrap_or_default().to_string_lossy();
        if let Err(why) = neokv_options::check_secret(&password) {
            environment.note(&format!("{PASSWORD}: {why}, unless the server expects it"));
        }
    }

    /// Where such a client reaches a store. One that has asked for TLS never goes without.
    ///
    /// # Errors
    /// The store has no such port.
    pub fn address(&self, store: &Clients) -> Result<String, CliError> {
        Ok(self.inner.address(store)?)
    }
}

/// A connection to one store.
pub struct Connection {
    inner: client::Connection,
}

impl Connection {
    /// Connects, and gives the password if there is one. Each reply may take `timeout`.
    ///
    /// # Errors
    /// The store cannot be reached, or does not let this client in.
    pub fn open(
        address: &str,
        credentials: &Credentials,
        timeout: Duration,
    ) -> Result<Connection, CliError> {
        Connection::anonymous(address, credentials, timeout)?.log_in(credentials)
    }

    /// Like [`Connection::open`], but `None` unless the server is this process.
    ///
    /// An address such as 127.0.0.1 leads to another server from another machine, and that one must
    /// not get the password.
    pub(crate) fn to_process(
        address: &str,
        pid: u32,
        credentials: &Credentials,
        timeout: Duration,
    ) -> Result<Option<Connection>, CliError> {
        let mut client = Connection::anonymous(address, credentials, timeout)?;
        let said = in_words(&client.call(&["AUTH", IDENTIFY_USER, ""])?);
        let found = said.split("process_id:").nth(1).and_then(|rest| rest.split('\\').next());
        (found == Some(&pid.to_string())).then(|| client.log_in(credentials)).transpose()
    }

    /// Connects, and sends nothing yet.
    pub(crate) fn anonymous(
        address: &str,
        credentials: &Credentials,
        timeout: Duration,
    ) -> Result<Connection, CliError> {
        Ok(Connection {
            inner: client::Connection::anonymous(address, &credentials.inner, timeout)?,
        })
    }

    /// Gives the password, if there is one.
    pub(crate) fn log_in(self, credentials: &Credentials) -> Result<Connection, CliError> {
        Ok(Connection { inner: self.inner.log_in(&credentials.inner)? })
    }

    /// Sends a command, and waits for its reply.
    ///
    /// # Errors
    /// None came. An error that the store answers is a reply.
    pub fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Value, CliError> {
        Ok(self.inner.call(words)?)
    }

    /// Waits for the next reply.
    pub(crate) fn reply(&mut self) -> Result<Value, CliError> {
        Ok(self.inner.reply()?)
    }

    /// Sends a command, and does not wait.
    pub(crate) fn send(&mut self, words: &[impl AsRef<[u8]>]) -> Result<(), CliError> {
        Ok(self.inner.send(words)?)
    }
}
