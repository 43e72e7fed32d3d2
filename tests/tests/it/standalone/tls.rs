//! Clients that speak TLS, and those that should and do not.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use bytes::BytesMut;
use neokv_resp::client::{Value, encode_command};
use neokv_tests::process::{Server, neokv_binary};
use rustix::process::Signal;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::{expect, run, wait_for_log};
use crate::length::short_or_long;
use crate::support::{certificates, socket};

/// Files of an authority, and of a certificate for loopback that it has signed.
struct Files {
    dir: tempfile::TempDir,
}

impl Files {
    fn new() -> Files {
        let dir = tempfile::tempdir().unwrap();
        certificates(dir.path(), None);
        Files { dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The path as a word of a command line.
    fn word(&self, name: &str) -> String {
        self.path(name).to_str().unwrap().to_owned()
    }

    /// A server with a port for TLS. `checks`: clients must show a certificate.
    fn serve(&self, checks: bool, options: &[&str]) -> Server {
        let (cert, key, ca) = (self.word("cert.pem"), self.word("key.pem"), self.word("ca.pem"));
        let mut args = vec!["--redis-tls-port", "0"];
        args.extend(["--redis-tls-cert", &cert, "--redis-tls-key", &key]);
        if checks {
            args.extend(["--redis-tls-ca", &ca]);
        }
        args.extend(options);
        if !options.contains(&"--port") {
            args.extend(["--port", "0"]);
        }
        Server::member(vec![neokv_binary().unwrap().into()], &[], &args, None).unwrap()
    }

    /// A client that trusts the authority. `shows`: it has a certificate itself.
    fn connect(&self, server: &Server, shows: bool) -> StreamOwned<ClientConnection, TcpStream> {
        let mut authorities = RootCertStore::empty();
        let certificate = |name| CertificateDer::from_pem_file(self.path(name)).unwrap();
        authorities.add(certificate("ca.pem")).unwrap();
        let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(authorities);
        let config = if shows {
            let key = PrivateKeyDer::from_pem_file(self.path("key.pem")).unwrap();
            config.with_client_auth_cert(vec![certificate("cert.pem")], key).unwrap()
        } else {
            config.with_no_client_auth()
        };
        let name = ServerName::try_from("127.0.0.1").unwrap();
        let session = ClientConnection::new(Arc::new(config), name).unwrap();
        StreamOwned::new(session, socket(server.tls_port().unwrap()))
    }
}

fn command(words: &[&str]) -> BytesMut {
    let mut out = BytesMut::new();
    encode_command(words, &mut out);
    out
}

#[test]
fn a_long_pipeline_and_long_values_pass_through_tls() {
    let files = Files::new();
    let server = files.serve(false, &[]);
    let mut client = files.connect(&server, false);
    for _ in 0..3 {
        // Each SET waits for the GET before it, so each is a sync of its own.
        let count = short_or_long(1_000, 50_000);
        client.write_all("SET a 1\r\nGET a\r\nPING\r\n".repeat(count).as_bytes()).unwrap();
        expect(&mut client, &"+OK\r\n$1\r\n1\r\n+PONG\r\n".repeat(count));
    }
    let value = "0123456789abcdef".repeat(1 << 20);
    client.write_all(&command(&["SET", "long", &value])).unwrap();
    expect(&mut client, "+OK\r\n");
    client.write_all(b"GET long\r\n").unwrap();
    expect(&mut client, &format!("${}\r\n{value}\r\n", value.len()));
    // The same keys in the clear.
    assert_eq!(server.connect().unwrap().words("STRLEN long").unwrap(), Value::Integer(16 << 20));
    client.write_all(b"QUIT\r\n").unwrap();
    let mut rest = String::new();
    client.read_to_string(&mut rest).unwrap();
    assert_eq!(rest, "+OK\r\n");
}

/// It gets its replies when it reads them, and nobody else waits for it.
#[test]
fn a_tls_client_that_stops_reading_keeps_its_replies() {
    let files = Files::new();
    let server = files.serve(false, &[]);
    let mut slow = files.connect(&server, false);
    let value = "x".repeat(1 << 20);
    slow.write_all(&command(&["SET", "a", &value])).unwrap();
    expect(&mut slow, "+OK\r\n");
    let gets = 64;
    slow.write_all("GET a\r\n".repeat(gets).as_bytes()).unwrap();
    slow.write_all(b"INCR n\r\n").unwrap();
    let mut other = files.connect(&server, false);
    // The last command waits until the replies before it have been taken.
    for _ in 0..100 {
        other.write_all(b"GET n\r\n").unwrap();
        expect(&mut other, "$-1\r\n");
    }
    let reply = format!("${}\r\n{value}\r\n", value.len());
    for _ in 0..gets {
        expect(&mut slow, &reply);
    }
    expect(&mut slow, ":1\r\n");
}

#[test]
fn a_tls_client_that_never_reads_is_closed() {
    let files = Files::new();
    let server = files.serve(false, &["--client-output-buffer-limit", "1mb"]);
    let mut client = files.connect(&server, false);
    let echo = format!("ECHO {}\r\n", "x".repeat(1000)).repeat(1000);
    let ended = (0..200).any(|_| client.write_all(echo.as_bytes()).is_err());
    assert!(ended, "the server took 200 MB that nobody reads");
    let mut other = files.connect(&server, false);
    other.write_all(b"PING\r\n").unwrap();
    expect(&mut other, "+PONG\r\n");
}

#[test]
fn sighup_reloads_the_certificates_and_keeps_the_old_ones_if_the_new_are_unusable() {
    let (old, new) = (Files::new(), Files::new());
    let server = old.serve(false, &[]);
    let trusts = |files: &Files| {
        let mut stream = files.connect(&server, false);
        stream.write_all(&command(&["PING"])).and_then(|()| stream.read_exact(&mut [0; 7])).is_ok()
    };
    std::fs::copy(new.path("cert.pem"), old.path("cert.pem")).unwrap();
    server.signal(Signal::HUP).unwrap();
    wait_for_log(&server, "SIGHUP", 1);
    assert!(trusts(&old) && !trusts(&new), "the key does not fit the certificate");
    wait_for_log(&server, "failed to reload", 1);
    std::fs::copy(new.path("key.pem"), old.path("key.pem")).unwrap();
    server.signal(Signal::HUP).unwrap();
    wait_for_log(&server, "SIGHUP", 2);
    assert!(trusts(&new) && !trusts(&old));
}

#[test]
fn a_client_without_tls_is_told_so() {
    let files = Files::new();
    let server = files.serve(false, &[]);
    for sent in ["PING\r\n", "*1\r\n$4\r\nPING\r\n"] {
        let mut client = socket(server.tls_port().unwrap());
        client.write_all(sent.as_bytes()).unwrap();
        let mut reply = String::new();
        client.read_to_string(&mut reply).unwrap();
        assert_eq!(reply, "-ERR this port requires TLS (use redis-cli --tls)\r\n");
    }
    // One that begins like TLS and goes on with something else.
    let mut client = socket(server.tls_port().unwrap());
    client.write_all(&[0x16; 64]).unwrap();
    let mut alert = Vec::new();
    client.read_to_end(&mut alert).unwrap();
    assert_eq!(alert.first(), Some(&0x15), "an alert");
}

#[test]
fn a_server_may_speak_tls_only() {
    let files = Files::new();
    let server = files.serve(false, &["--port", "off"]);
    assert_eq!(server.port(), 0, "there is no other");
    let mut client = files.connect(&server, false);
    client.write_all(b"CONFIG GET port\r\n").unwrap();
    expect(&mut client, "*2\r\n$4\r\nport\r\n$1\r\n0\r\n");
}

#[test]
fn clients_show_certificates_where_they_must() {
    let files = Files::new();
    let server = files.serve(true, &[]);
    let mut known = files.connect(&server, true);
    known.write_all(b"PING\r\n").unwrap();
    expect(&mut known, "+PONG\r\n");
    let mut unknown = files.connect(&server, false);
    let sent = unknown.write_all(b"PING\r\n");
    assert!(sent.and_then(|()| unknown.read_exact(&mut [0; 7])).is_err());
}

#[test]
fn redis_cli_speaks_tls() {
    let files = Files::new();
    let server = files.serve(true, &[]);
    let port = server.tls_port().unwrap().to_string();
    let output = Command::new("redis-cli")
        .args(["-h", "127.0.0.1", "-p", &port, "--tls", "--cacert", &files.word("ca.pem")])
        .args(["--cert", &files.word("cert.pem"), "--key", &files.word("key.pem")])
        .args(["SET", "greeting", "hello"])
        .output()
        .expect("redis-cli: run `make setup`");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "OK\n", "{output:?}");
}

#[test]
fn unusable_certificates_are_refused_with_advice() {
    let files = Files::new();
    let dir = tempfile::tempdir().unwrap();
    let (cert, key) = (files.word("cert.pem"), files.word("key.pem"));
    let others = Files::new();
    let stranger = others.word("key.pem");
    for (options, why) in [
        (&[][..], "--redis-tls-port requires --redis-tls-cert and --redis-tls-key"),
        (&["--redis-tls-cert", "/none", "--redis-tls-key", &key], "cannot use /none"),
        (&["--redis-tls-cert", &key, "--redis-tls-key", &key], "cannot use "),
        (&["--redis-tls-cert", &cert, "--redis-tls-key", &stranger], "invalid TLS certificate"),
    ] {
        let data = dir.path().join("data");
        let mut args = vec!["--port", "0", "--redis-tls-port", "0", "--log-level", "error"];
        args.extend(["--dir", data.to_str().unwrap()]);
        args.extend(options);
        let (code, stdout, stderr) = run(&args, &[]);
        assert_eq!((code, stdout.as_str()), (Some(3), ""), "{stderr}");
        assert!(
            stderr.contains(why) && stderr.contains("try: check that the PEM files"),
            "{stderr}"
        );
    }
}
