//! Opens the Sentinel port, and publishes the events that clients of Sentinel wait for.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use crate::clients::pubsub::SentinelEvent;
use crate::command::sentinel;
use crate::server::{Context, ListenError, Server};

/// How often the stores are looked up. An election takes longer.
const INTERVAL: Duration = Duration::from_millis(200);

/// Opens `--sentinel-port` if it is set, and tells the other stores where it is.
pub(super) fn listen(
    server: &mut Server,
    context: &Context,
    tls: Option<TlsAcceptor>,
) -> Result<(), ListenError> {
    let Some(port) = context.settings.config.sentinel_port else { return Ok(()) };
    let (config, ports) = (&context.settings.config, server.ports());
    let advertised = config.advertise.as_ref().and_then(|address| address.rsplit_once(':'));
    // Several clients have one TLS setting for the sentinels and for the master that they name.
    let names_tls =
        ports.plain.is_none() || advertised.is_some_and(|(_, it)| it.parse().ok() == ports.tls);
    let port = server.listen_sentinel(port, tls.filter(|_| names_tls))?;
    let address = match advertised {
        Some((host, _)) => Some(format!("{host}:{port}")),
        None => config.bind.first().map(|ip| SocketAddr::new(*ip, port).to_string()),
    };
    if let Some((monitor, address)) = context.store.config().monitor.as_ref().zip(address) {
        monitor.advertise(address);
    }
    Ok(())
}

/// Announces each change of the leader or of a store, until `stop` changes or its sender is gone.
pub(super) async fn announce(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    let name = context.settings.config.sentinel_name.clone();
    let mut known = View::of(&context, None);
    while tokio::time::timeout(INTERVAL, stop.changed()).await.is_err() {
        let Some(new) = View::of(&context, known.as_ref()) else { continue };
        for (event, text) in known.iter().flat_map(|old| new.events_since(old, &name)) {
            context.services.pubsub.announce(event, &text.into());
        }
        known = Some(new);
    }
}

/// A host and a port.
type Address = (String, u16);

/// What this store knows of all stores.
struct View {
    /// The last known leader.
    master: Address,
    is_up: BTreeMap<Address, bool>,
}

impl View {
    /// `None` until a first leader is known.
    fn of(context: &Context, old: Option<&View>) -> Option<View> {
        let leader = sentinel::leader(&*context.topology).and_then(|it| it.address);
        let master = leader.or_else(|| Some(old?.master.clone()))?;
        let nodes = context.topology.nodes();
        let is_up =
            nodes.iter().filter_map(|it| Some((it.address.clone()?, sentinel::is_up(context, it))));
        Some(View { master, is_up: is_up.collect() })
    }

    /// The events that lead from `old` to this view, in Sentinel's words.
    fn events_since(&self, old: &View, name: &str) -> Vec<(SentinelEvent, String)> {
        let words = |(host, port): &Address| format!("{host} {port}");
        let (master, has_switched) = (words(&self.master), self.master != old.master);
        let mut events = Vec::new();
        if has_switched {
            let text = format!("{name} {} {master}", words(&old.master));
            events.push((SentinelEvent::SwitchMaster, text));
        }
        for (address @ (host, port), is_up) in &self.is_up {
            let (is_master, was_up) = (*address == self.master, old.is_up.get(address));
            let text = || match is_master {
                true => format!("master {name} {master}"),
                false => format!("slave {host}:{port} {host} {port} @ {name} {master}"),
            };
            // node-redis does not listen to +switch-master. It learns of a failover from these.
            if !is_master && (has_switched || was_up.is_none()) {
                events.push((SentinelEvent::Replica, text()));
            }
            if was_up.unwrap_or(&true) != is_up {
                events.push((if *is_up { SentinelEvent::Up } else { SentinelEvent::Down }, text()));
            }
        }
        events
    }
}
