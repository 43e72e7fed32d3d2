//! The HTTP endpoints of a cluster's members.

use std::io;
use std::net::SocketAddr;

use super::Cluster;
use super::member::Node;

impl Cluster {
    /// Gives a member an endpoint for probes and metrics from its next start on, and returns where.
    pub fn add_probes(&mut self, node: Node) -> io::Result<SocketAddr> {
        let member = self.member_mut(node)?;
        let address = SocketAddr::from((member.place.ip, member.place.port(9121)?));
        member.arguments.push(format!("--metrics-bind={address}"));
        Ok(address)
    }
}
