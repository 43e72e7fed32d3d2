//! A network between three stores that can be partitioned, without privileges.
//!
//! ```text
//!   store 1 ─┐
//!   store 3 ─┼─▶ relay of store 2 (--store-advertise) ─▶ store 2 (--store-port)
//!   neoctl ──┘
//! ```
//!
//! Each store advertises the address of a TCP relay. The relay reads the handshake of a connection
//! to learn which store opened it. During a partition it discards the bytes between the isolated
//! store and the others, so both sides see only silence. Redis clients, tools and the meta server
//! are not affected. No message is ever changed or forged.
//!
//! | file | what it is |
//! | --- | --- |
//! | `wire` | finds the messages in the bytes of a connection |
//! | `tie` | provokes a split vote |

mod tie;
mod wire;

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, copy_bidirectional, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::Instant;

use self::tie::Tie;
use self::wire::{Decoder, PRE_VOTE, Request, Response, VOTE};
use super::Playground;
use crate::error::CliError;

/// Size of a relay's read buffer.
const BUFFER_BYTES: usize = 16 << 10;

/// The relays. Dropping this closes them.
pub(crate) struct Network {
    faults: watch::Sender<Faults>,
    runtime: Runtime,
}

/// What the relays currently do to the traffic.
#[derive(Clone, Default)]
struct Faults {
    isolated: Option<u64>,
    tie: Option<Arc<Tie>>,
}

impl Network {
    /// Puts a relay in front of each store of a cluster that has not started yet.
    pub(crate) fn new(playground: &mut Playground) -> Result<Network, CliError> {
        let network = Network::without_relays()?;
        for store in 1..=3 {
            let options = network.relay(store, "127.0.0.1:0", playground.store_address(store))?;
            playground.set_store_options(store, options);
        }
        Ok(network)
    }

    pub(super) fn without_relays() -> Result<Network, CliError> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(CliError::Runtime)?;
        Ok(Network { faults: watch::Sender::new(Faults::default()), runtime })
    }

    /// Starts the relay of a store, and returns the options that the store then needs.
    pub(super) fn relay(
        &self,
        store: u16,
        listen: &str,
        forward_to: String,
    ) -> Result<Vec<String>, CliError> {
        let failed = |why: io::Error| CliError::local("start a relay between the stores", why);
        let listener = self.runtime.block_on(TcpListener::bind(listen)).map_err(failed)?;
        let advertise = format!("--store-advertise={}", listener.local_addr().map_err(failed)?);
        self.runtime.spawn(accept(listener, store.into(), forward_to, self.faults.subscribe()));
        // A hibernating Region has no election timers, and a student may think for a while.
        Ok(vec![advertise, "--hibernate-after=0".into()])
    }

    /// Cuts a store off from the other two, in both directions.
    pub(crate) fn isolate(&self, store: u64) {
        self.faults.send_replace(Faults { isolated: Some(store), tie: None });
    }

    /// Cuts the leader off, and delays the next election's messages so that it ends in a tie.
    pub(crate) fn isolate_and_split_vote(&self, leader: u64) {
        self.faults.send_replace(Faults { isolated: Some(leader), tie: Some(Arc::default()) });
    }

    /// Ends the partition.
    pub(crate) fn heal(&self) {
        self.faults.send_replace(Faults::default());
    }
}

async fn accept(listener: TcpListener, to: u64, address: String, faults: watch::Receiver<Faults>) {
    loop {
        let Ok((client, _)) = listener.accept().await else {
            tokio::task::yield_now().await;
            continue;
        };
        let (address, faults) = (address.clone(), faults.clone());
        // An error closes both sockets, and the stores reconnect.
        tokio::spawn(async move {
            let server = TcpStream::connect(address).await?;
            client.set_nodelay(true).and(server.set_nodelay(true))?;
            Relay { client, server, from: None, to, faults, pre_vote: None }.run().await
        });
    }
}

/// One connection to a store.
struct Relay {
    client: TcpStream,
    server: TcpStream,
    /// The store that opened the connection, once its handshake has arrived.
    from: Option<u64>,
    to: u64,
    faults: watch::Receiver<Faults>,
    /// The number of the last pre-vote request, and when it passed.
    pre_vote: Option<(u64, Instant)>,
}

impl Relay {
    async fn run(mut self) -> io::Result<()> {
        let (mut requests, mut responses) = (Decoder::after_preface(), Decoder::default());
        let [mut up, mut down] = [(); 2].map(|()| Vec::with_capacity(BUFFER_BYTES));
        loop {
            let read = tokio::select! {
                read = self.client.read_buf(&mut up) => read?,
                read = self.server.read_buf(&mut down) => read?,
            };
            if read == 0 {
                return Ok(());
            }
            let (requests, responses) = (requests.push::<Request>(&up), responses.push(&down));
            if let Some(first) = requests.first().filter(|_| self.from.is_none()) {
                match first.hello.filter(|hello| hello.to_store == self.to) {
                    Some(hello) => self.from = Some(hello.from_store),
                    None => return self.serve_tool(&up).await,
                }
            }
            if self.is_cut(&self.faults.borrow()) {
                return self.discard().await;
            }
            self.delay(requests, responses).await;
            self.server.write_all(&up).await?;
            self.client.write_all(&down).await?;
            up.clear();
            down.clear();
        }
    }

    fn is_cut(&self, faults: &Faults) -> bool {
        self.from.zip(faults.isolated).is_some_and(|(from, it)| it == from || it == self.to)
    }

    /// Forwards a connection that is not from a store, starting with the bytes already read.
    async fn serve_tool(mut self, read: &[u8]) -> io::Result<()> {
        self.server.write_all(read).await?;
        copy_bidirectional(&mut self.client, &mut self.server).await.map(drop)
    }

    /// Discards everything until a store gives up or the partition heals. A connection that has
    /// lost bytes cannot continue, so it is then closed.
    async fn discard(mut self) -> io::Result<()> {
        let (mut up, mut down) = (sink(), sink());
        tokio::select! {
            ended = copy(&mut self.client, &mut up) => ended.map(drop),
            ended = copy(&mut self.server, &mut down) => ended.map(drop),
            _ = self.faults.wait_for(|faults| faults.isolated.is_none()) => Ok(()),
        }
    }

    /// Holds up the connection if a [`Tie`] delays one of these messages.
    async fn delay(&mut self, requests: Vec<Request>, responses: Vec<Response>) {
        let Some((tie, from)) = self.faults.borrow().tie.clone().zip(self.from) else { return };
        for call in requests.into_iter().filter_map(|it| it.calls).flat_map(|it| it.calls) {
            match call.kind {
                PRE_VOTE => self.pre_vote = Some((call.number, Instant::now())),
                VOTE => tie.delay_vote_request(from).await,
                _ => {}
            }
        }
        for answer in responses.into_iter().filter_map(|it| it.answers).flat_map(|it| it.answers) {
            if let Some((_, sent)) = self.pre_vote.take_if(|(number, _)| *number == answer.number) {
                tie.delay_pre_vote_answer(from, sent).await;
            }
        }
    }
}
