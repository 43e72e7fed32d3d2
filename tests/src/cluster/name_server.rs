//! The only name server of a [`sandbox`]. It gives every name the same address, after a delay.

use std::io::{self, Write};
use std::net::{Ipv4Addr, UdpSocket};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use super::sandbox;

/// A name server on the sandbox's loopback interface, which runs until the sandbox ends.
pub struct NameServer {
    address: Arc<AtomicU32>,
}

impl NameServer {
    /// Starts it, and makes the sandbox's programs use it. Names resolve to 127.0.0.1 at first.
    pub fn start(delay: Duration) -> io::Result<NameServer> {
        if !sandbox::is_inside() {
            return Err(io::Error::other("a name server needs a sandbox"));
        }
        let socket = Arc::new(UdpSocket::bind("127.0.0.1:53")?);
        let mut file = tempfile::NamedTempFile::new()?;
        file.write_all(b"nameserver 127.0.0.1\noptions timeout:30\n")?;
        let mut mount = Command::new("mount");
        if !mount.arg("--bind").arg(file.path()).arg("/etc/resolv.conf").status()?.success() {
            return Err(io::Error::other("failed to mount the sandbox's resolv.conf"));
        }
        let address = Arc::new(AtomicU32::new(Ipv4Addr::LOCALHOST.to_bits()));
        let server = NameServer { address: Arc::clone(&address) };
        std::thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut query) {
                let reply = reply(query.split_at(length).0, address.load(Ordering::SeqCst));
                let socket = Arc::clone(&socket);
                std::thread::spawn(move || {
                    std::thread::sleep(delay);
                    reply.map(|reply| socket.send_to(&reply, client))
                });
            }
        });
        Ok(server)
    }

    /// Changes the address of all names.
    pub fn point_to(&self, address: Ipv4Addr) {
        self.address.store(address.to_bits(), Ordering::SeqCst);
    }
}

/// The reply to a query with one question. Only a question for an IPv4 address gets a record.
fn reply(query: &[u8], address: u32) -> Option<Vec<u8>> {
    const TYPE_A_CLASS_IN: &[u8] = &[0, 1, 0, 1];
    let (id, question) = (query.get(..2)?, query.get(12..)?);
    let has_record = question.ends_with(TYPE_A_CLASS_IN);
    // The flags of a successful reply, and the number of entries in each of the four sections.
    let header = [0x81, 0x80, 0, 1, 0, u8::from(has_record), 0, 0, 0, 0];
    let mut reply = [id, &header, question].concat();
    if has_record {
        let (name_of_question, ttl, length) = (&[0xC0, 12][..], [0; 4], [0, 4]);
        let address = address.to_be_bytes();
        reply.extend([name_of_question, TYPE_A_CLASS_IN, &ttl, &length, &address].concat());
    }
    Some(reply)
}
