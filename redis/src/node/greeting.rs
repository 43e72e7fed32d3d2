//! The last lines of a start: where the server listens, and how to connect.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::Ports;
use crate::config::Settings;

/// Logs that the server accepts clients on these ports.
pub(super) fn log_ready(settings: &Settings, ports: Ports) {
    let config = &settings.config;
    let addresses = |port| {
        let all = config.bind.iter().map(|ip| SocketAddr::new(*ip, port).to_string());
        tracing::field::display(all.collect::<Vec<_>>().join(","))
    };
    let (address, tls_address) = (ports.plain.map(addresses), ports.tls.map(addresses));
    tracing::info!(address, tls_address, dir = %config.dir.display(), "ready");

    // Nobody can connect to a wildcard address, but it includes loopback.
    let host = match config.bind.first() {
        Some(ip) if !ip.is_unspecified() => *ip,
        Some(IpAddr::V6(_)) => Ipv6Addr::LOCALHOST.into(),
        _ => Ipv4Addr::LOCALHOST.into(),
    };
    let flags = [
        (config.cluster_mode, " -c"),
        (ports.plain.is_none(), " --tls --cacert FILE"),
        (!config.requirepass.is_empty(), " --askpass"),
    ];
    let flags: String =
        flags.iter().filter(|(is_needed, _)| *is_needed).map(|(_, it)| *it).collect();
    if let Some(port) = ports.plain.or(ports.tls) {
        tracing::info!("connect with: redis-cli -h {host} -p {port}{flags}");
    }
}
