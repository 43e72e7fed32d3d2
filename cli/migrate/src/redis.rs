//! A Redis client, for both sides of a migration. `neoctl` also uses it for its other commands.

mod socket;
pub mod tls;

use std::ffi::{OsStr, OsString};
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use bytes::BytesMut;
use neokv_inspect::online::Clients;
use neokv_options::has_outer_whitespace;
use neokv_redis::error::CommandError;
use neokv_resp::client::{Decoder, Value, encode_command};

use self::socket::Socket;
use crate::error::MigrateError;

/// What a client needs to be let in. By default nothing.
#[derive(Clone, Default)]
pub struct Credentials {
    user: Option<Vec<u8>>,
    password: Option<OsString>,
    tls: Option<tls::Connector>,
}

impl Credentials {
    /// Credentials for a server that may have ACL users. Reads the files of `tls`.
    pub fn of_user(
        user: Option<Vec<u8>>,
        password: Option<OsString>,
        tls: &tls::Options,
    ) -> Result<Credentials, MigrateError> {
        Ok(Credentials { user, password, tls: tls::Connector::new(tls)? })
    }

    /// The password, if there is one.
    pub fn password(&self) -> Option<&OsStr> {
        self.password.as_deref()
    }

    /// Where such a client reaches a store. One that has asked for TLS never goes without.
    ///
    /// # Errors
    /// The store has no such port.
    pub fn address(&self, store: &Clients) -> Result<String, MigrateError> {
        let (own, other, why) = match self.tls {
            Some(_) => {
                (&store.tls_address, &store.address, "this store does not accept TLS connections")
            }
            None => (&store.address, &store.tls_address, "this store only accepts TLS connections"),
        };
        match (own.is_empty(), other.is_empty()) {
            (false, _) => Ok(own.clone()),
            (true, false) => Err(failed(other, why)),
            (true, true) => Err(failed("the server", "the server has no Redis port")),
        }
    }
}

/// A socket, with TLS or without.
trait Stream: Read + Write + Send {}

impl<S: Read + Write + Send> Stream for S {}

/// A connection to one store.
pub struct Connection {
    address: String,
    socket: Box<dyn Stream>,
    input: BytesMut,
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
    ) -> Result<Connection, MigrateError> {
        Connection::anonymous(address, credentials, timeout)?.log_in(credentials)
    }

    /// Connects, and sends nothing yet.
    pub fn anonymous(
        address: &str,
        credentials: &Credentials,
        timeout: Duration,
    ) -> Result<Connection, MigrateError> {
        let socket = connect(address, timeout).map_err(|why| failed(address, why))?;
        Connection::over(socket, address, credentials)
    }

    /// Like [`Connection::open`], with a handle of the socket by which to change its timeouts.
    pub(crate) fn open_with_socket(
        address: &str,
        credentials: &Credentials,
        timeout: Duration,
    ) -> Result<(Connection, TcpStream), MigrateError> {
        let socket = connect(address, timeout).map_err(|why| failed(address, why))?;
        let handle = socket.try_clone().map_err(|why| failed(address, why))?;
        Ok((Connection::over(socket, address, credentials)?.log_in(credentials)?, handle))
    }

    fn over(
        socket: TcpStream,
        address: &str,
        credentials: &Credentials,
    ) -> Result<Connection, MigrateError> {
        let socket = Socket(socket);
        let socket: Box<dyn Stream> = match &credentials.tls {
            Some(tls) => {
                Box::new(tls.encrypt(address, socket).map_err(|why| failed(address, why))?)
            }
            None => Box::new(socket),
        };
        Ok(Connection { address: address.into(), socket, input: BytesMut::new() })
    }

    /// Where it is connected to.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Gives the password, if there is one.
    pub fn log_in(mut self, credentials: &Credentials) -> Result<Connection, MigrateError> {
        let password = credentials.password.as_ref().map(|password| password.as_encoded_bytes());
        let first = match (credentials.user.as_deref(), password) {
            (Some(user), _) => self.call(&[b"AUTH", user, password.unwrap_or_default()])?,
            (None, Some(password)) => self.call(&[b"AUTH", password])?,
            (None, None) => self.call(&["PING"])?,
        };
        let Value::Error(why) = first else { return Ok(self) };
        // A server that is loading has let the connection in, and still answers INFO and CLUSTER.
        if why.split(' ').next() == Some("LOADING") {
            return Ok(self);
        }
        // A server without AUTH repeats the arguments of the unknown command.
        let mut why = why.split(", with args").next().unwrap_or_default().to_owned();
        if password.is_some_and(|it| has_outer_whitespace(&String::from_utf8_lossy(it))) {
            why.push_str(" (the password starts or ends with whitespace, which was sent too)");
        }
        Err(failed(&self.address, why))
    }

    /// Sends a command, and waits for its reply.
    ///
    /// # Errors
    /// None came. An error that the store answers is a reply.
    pub fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Value, MigrateError> {
        self.send(words)?;
        self.reply()
    }

    /// Waits for the next reply.
    pub fn reply(&mut self) -> Result<Value, MigrateError> {
        self.receive().map_err(|why| broken(&self.address, &why))
    }

    /// All further input as bytes. No reply can be read afterwards.
    pub(crate) fn unparsed(&mut self) -> impl Read {
        Read::chain(&*self.input, &mut self.socket)
    }

    /// Reads the next bytes of input, without parsing them.
    pub(crate) fn read_unparsed(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.input.is_empty() {
            return self.socket.read(out);
        }
        let length = out.len().min(self.input.len());
        self.input.split_to(length).as_ref().read(out)
    }

    /// Sends a command, and does not wait.
    pub fn send(&mut self, words: &[impl AsRef<[u8]>]) -> Result<(), MigrateError> {
        self.send_encoded(&encode(words))
    }

    /// Sends commands that are encoded already, and does not wait.
    pub(crate) fn send_encoded(&mut self, commands: &[u8]) -> Result<(), MigrateError> {
        let sent = self.socket.write_all(commands).and_then(|()| self.socket.flush());
        sent.map_err(|why| broken(&self.address, &why))
    }

    fn receive(&mut self) -> io::Result<Value> {
        let (mut decoder, mut piece) = (Decoder::default(), [0; 4096]);
        loop {
            if let Some(reply) = decoder.next(&mut self.input).map_err(io::Error::other)? {
                return Ok(reply);
            }
            match self.socket.read(&mut piece)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                read => self.input.extend_from_slice(piece.split_at(read).0),
            }
        }
    }
}

fn connect(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut socket = Err(io::Error::other("the host name did not resolve to an address"));
    for found in address.to_socket_addrs()? {
        socket = socket.or_else(|_| TcpStream::connect_timeout(&found, timeout));
    }
    let socket = socket?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.set_write_timeout(Some(timeout))?;
    Ok(socket)
}

/// Why a read or a write has failed.
fn broken(address: &str, why: &io::Error) -> MigrateError {
    match why.kind() {
        io::ErrorKind::UnexpectedEof => failed(address, "the server closed the connection"),
        io::ErrorKind::WouldBlock => failed(address, "timed out"),
        _ => failed(address, why),
    }
}

fn failed(address: &str, why: impl ToString) -> MigrateError {
    MigrateError::Redis { address: address.into(), why: why.to_string() }
}

/// A command as it is sent.
pub fn encode(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    encode_command(words, &mut bytes);
    bytes.into()
}

/// Where a reply sends its client, if it does. No store answers `ASK`: a slot is never half moved.
pub fn moved(reply: &Value) -> Option<&str> {
    let Value::Error(text) = reply else { return None };
    text.strip_prefix("MOVED ")?.rsplit(' ').next()
}

/// The address that `MOVED` names, with the brackets that it leaves out around an IPv6 host.
pub fn with_brackets(address: &str) -> String {
    match address.rsplit_once(':') {
        Some((host, port)) if host.contains(':') && !host.starts_with('[') => {
            format!("[{host}]:{port}")
        }
        _ => address.to_owned(),
    }
}

/// Whether a reply says that no leader serves the key now.
pub fn is_unserved(reply: &Value) -> bool {
    let Value::Error(text) = reply else { return false };
    text.starts_with("TRYAGAIN") || text.starts_with("CLUSTERDOWN")
}

/// A reply of RESP2 in one line, in the words of `redis-cli`.
pub fn in_words(reply: &Value) -> String {
    match reply {
        Value::Simple(text) => text.clone(),
        Value::Error(text) => format!("(error) {text}"),
        Value::Integer(number) => format!("(integer) {number}"),
        Value::Bulk(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(in_words).collect::<Vec<_>>().join(", "))
        }
        _ => "(nil)".into(),
    }
}

/// Whether the error of a read says something about its value, and not that the server has failed.
pub(crate) fn is_about_value(why: &str) -> bool {
    why.starts_with("WRONGTYPE") || is_too_large(why)
}

/// Whether an error says that the result of a read does not fit into a reply of NeoKV.
pub(crate) fn is_too_large(why: &str) -> bool {
    why == CommandError::LimitExceeded.to_string()
}

/// The elements of a reply; none unless it is an array.
pub(crate) fn items(reply: &Value) -> &[Value] {
    if let Value::Array(items) = reply { items } else { &[] }
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_ipv6_address_gets_its_brackets_back() {
        let found = ["::1:7001", "[::1]:7001", "db:7001"].map(super::with_brackets);
        assert_eq!(found, ["[::1]:7001", "[::1]:7001", "db:7001"]);
    }
}
