//! A connection's line in CLIENT LIST.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Instant;

use bytes::Bytes;

use super::{Client, Clients};

/// What a connection's task publishes only for CLIENT LIST.
#[derive(Default)]
pub(crate) struct Progress {
    /// One more than the commands since MULTI; 0 outside a transaction.
    queued: AtomicUsize,
    watched_keys: AtomicUsize,
    /// Commands that have ended.
    pub(crate) commands: AtomicU64,
    /// Bytes received.
    pub(crate) received: AtomicU64,
    /// Bytes sent.
    pub(crate) sent: AtomicU64,
    pub(crate) is_monitor: AtomicBool,
    /// It has sent `CLIENT CAPA redirect`.
    pub(crate) follows_redirects: AtomicBool,
}

impl Progress {
    /// Notes the commands since MULTI, if there is a transaction, and the watched keys.
    #[inline]
    pub(crate) fn set_transaction(&self, queued: Option<usize>, watched_keys: usize) {
        self.queued.store(queued.map_or(0, |commands| commands + 1), Relaxed);
        self.watched_keys.store(watched_keys, Relaxed);
    }

    fn queued(&self) -> Option<usize> {
        self.queued.load(Relaxed).checked_sub(1)
    }
}

impl Client {
    /// The letters of `flags`, in Redis's order.
    pub(crate) fn flags(&self) -> String {
        let first = [
            (self.progress.is_monitor.load(Relaxed), 'O'),
            (self.is_subscribed(), 'P'),
            (self.progress.queued().is_some(), 'x'),
            (self.is_blocked(), 'b'),
        ];
        let last = [
            (self.peer.port() == 0, 'U'),
            (self.readonly.load(Relaxed), 'r'),
            (self.no_evict.load(Relaxed), 'e'),
            (self.no_touch.load(Relaxed), 'T'),
        ];
        let all = first.into_iter().chain(self.tracking_flags()).chain(last);
        let set: String = all.filter_map(|(is_set, name)| is_set.then_some(name)).collect();
        if set.is_empty() { "N".to_owned() } else { set }
    }

    /// The letters of `capa`.
    pub(crate) fn capabilities(&self) -> &'static str {
        if self.progress.follows_redirects.load(Relaxed) { "r" } else { "" }
    }

    /// The index of its selected database.
    pub(crate) fn database(&self) -> u8 {
        self.database.load(Relaxed)
    }

    /// Whether it watches a key.
    pub(crate) fn is_watching(&self) -> bool {
        self.progress.watched_keys.load(Relaxed) > 0
    }

    /// The bytes in its input and output buffers.
    pub(crate) fn buffered(&self) -> u64 {
        (self.input.load(Relaxed) + self.output.load(Relaxed)) as u64
    }

    /// Seconds since it connected.
    pub(crate) fn age(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.since).as_secs()
    }

    /// Seconds since its last command.
    pub(crate) fn idle(&self, now: Instant) -> u64 {
        self.age(now).saturating_sub(self.active_ms.load(Relaxed) / 1000)
    }
}

impl Clients {
    /// A client's line in CLIENT LIST, with the fields of Valkey 9. `command` is what to show as
    /// the last command, if the caller knows better than the client's last note.
    #[must_use]
    pub fn line(&self, client: &Client, now: Instant, command: Option<&str>) -> String {
        let (names, progress) = (client.names(), &client.progress);
        let text = |bytes: Bytes| String::from_utf8_lossy(&bytes).into_owned();
        let [name, lib_name, lib_ver] = [names.name, names.lib_name, names.lib_ver].map(text);
        let Client { id, peer, local, .. } = client;
        let (age, idle, db) = (client.age(now), client.idle(now), client.database());
        let (flags, capa) = (client.flags(), client.capabilities());
        let [sub, psub, ssub] = *client.subscriptions.lock();
        let multi = progress.queued().map_or_else(|| "-1".to_owned(), |count| count.to_string());
        let [watch, input, output] =
            [&progress.watched_keys, &client.input, &client.output].map(|it| it.load(Relaxed));
        let noted = self.commands.get(client.command.load(Relaxed));
        let command = command.or(noted.copied()).unwrap_or("NULL");
        let (user, redir) = (client.login.name(), client.redirect());
        let (memory, resp) = (input + output, client.version.load(Relaxed));
        let [received, sent, commands] =
            [&progress.received, &progress.sent, &progress.commands].map(|it| it.load(Relaxed));
        format!(
            "id={id} addr={peer} laddr={local} fd=-1 name={name} age={age} idle={idle} \
             flags={flags} capa={capa} db={db} sub={sub} psub={psub} ssub={ssub} multi={multi} \
             watch={watch} qbuf={input} qbuf-free=0 argv-mem=0 multi-mem=0 rbs={output} rbp=0 \
             obl={output} oll=0 omem={output} tot-mem={memory} events=r cmd={command} user={user} \
             redir={redir} resp={resp} lib-name={lib_name} lib-ver={lib_ver} \
             tot-net-in={received} tot-net-out={sent} tot-cmds={commands}"
        )
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_line_has_the_fields_of_valkey() {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let clients = Clients::new(["ping"]);
        let client = clients.admit(1, address(4000), address(6379)).unwrap();
        client.rename(|names| names.name = Bytes::from("worker"));
        client.set_version(3);
        client.set_no_evict(true);
        client.note(client.since + Duration::from_secs(2), 0, 5, 7);
        let line = clients.line(&client, client.since + Duration::from_secs(9), None);
        assert_eq!(
            line,
            "id=1 addr=127.0.0.1:4000 laddr=127.0.0.1:6379 fd=-1 name=worker age=9 idle=7 flags=e \
             capa= db=0 sub=0 psub=0 ssub=0 multi=-1 watch=0 qbuf=5 qbuf-free=0 argv-mem=0 \
             multi-mem=0 rbs=7 rbp=0 obl=7 oll=0 omem=7 tot-mem=12 events=r cmd=ping user=default \
             redir=-1 resp=3 lib-name= lib-ver= tot-net-in=0 tot-net-out=0 tot-cmds=0"
        );
        let line = clients.line(&client, client.since, Some("client|list"));
        assert!(line.contains(" cmd=client|list "), "{line}");
    }
}
