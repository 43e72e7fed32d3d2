//! The connection of a replica: PSYNC, the snapshot, the stream, and acknowledgements.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes, BytesMut};
use neokv_resp::{Parser, ParserLimits, ProtocolError};

use super::applier::MAX_WORDS;
use super::spool::{PIECE_BYTES, Spool};
use crate::error::MigrateError;
use crate::live::{self, Live};
use crate::loader::Failure;
use crate::options::Options;
use crate::redis::Connection;
use crate::sender::MIN_REPLY_TIMEOUT;

/// How long a thread waits for input before it looks for something else to do.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A source drops a replica that acknowledges nothing for its `repl-timeout`.
const ACK_INTERVAL: Duration = Duration::from_secs(1);

/// Longest line that is read before the snapshot.
const LINE_BYTES: usize = 1024;

/// The length of the mark that ends a snapshot of unknown length.
const MARK_BYTES: usize = 40;

/// The length of the magic and the version with which an RDB file begins.
const RDB_HEADER_BYTES: usize = 9;

/// The hint for a source that refuses replicas.
pub(crate) const NEEDS_PSYNC: &str = "the user needs +psync and +replconf; if the source \
    never allows them, as most hosted services do not, import without --follow";

/// The numbers of one source that other threads read.
#[derive(Default)]
pub(super) struct Gauges {
    /// The offset up to which the target has everything; 0 during the snapshot.
    pub applied: AtomicU64,
    /// Bytes that the current link has received, and how many of them are dealt with.
    pub received: AtomicU64,
    pub done: AtomicU64,
    pub writes: AtomicU64,
    /// Whether the source has answered the PSYNC of the current link.
    pub is_answered: AtomicBool,
    pub is_following: AtomicBool,
    pub is_reconnecting: AtomicBool,
}

/// The reply to PSYNC.
pub(super) enum Start {
    /// A snapshot follows, which has this replication id and offset.
    Snapshot(String, u64),
    /// The stream goes on, under this replication id if it names one.
    Continue(Option<String>),
}

/// See the module.
pub(super) struct Link<'a> {
    address: String,
    spool: Arc<Spool>,
    gauges: Arc<Gauges>,
    stops: &'a AtomicBool,
    receiver: Option<JoinHandle<()>>,
    buffer: BytesMut,
    parser: Parser,
    /// Bytes taken from the spool.
    taken: u64,
    /// The offset at which the stream began, and how many bytes came before it.
    origin: (u64, u64),
}

/// The bytes of a snapshot.
pub(super) struct Snapshot<'a> {
    /// The stream follows on it.
    pub link: Link<'a>,
    pub replication_id: String,
    pub offset: u64,
    /// What ends it, if its length was not announced.
    mark: Option<Vec<u8>>,
    /// Bytes that are known to belong to it.
    left: u64,
}

impl<'a> Link<'a> {
    /// Asks for the stream after a replication id and offset, or for a snapshot.
    pub(super) fn open(
        (live, address): (&Live, &str),
        after: Option<(&str, u64)>,
        options: &Options,
        (gauges, stops): (&Arc<Gauges>, &'a AtomicBool),
    ) -> Result<Link<'a>, MigrateError> {
        let spool = Arc::new(super::spool(options)?);
        let (mut connection, socket) = live.open_with_socket(address)?;
        // Servers refuse what they do not know. Valkey sends its newer types only to a replica
        // that names a release which has them.
        for words in [["capa", "eof"], ["capa", "psync2"], ["version", "9.1.0"]] {
            connection.call(&["REPLCONF", words[0], words[1]]).map_err(live::of_source)?;
        }
        let next =
            after.map_or("-1".to_owned(), |(_, offset)| offset.saturating_add(1).to_string());
        let id = after.map_or("?", |(id, _)| id);
        connection.send(&["PSYNC", id, &next]).map_err(live::of_source)?;
        socket.set_read_timeout(Some(POLL_INTERVAL)).map_err(|why| live::failed(address, why))?;
        // After a failover the position may have gone back.
        gauges.applied.store(0, Ordering::Relaxed);
        gauges.received.store(0, Ordering::Relaxed);
        gauges.done.store(0, Ordering::Relaxed);
        gauges.is_answered.store(false, Ordering::Relaxed);
        let shared = (Arc::clone(&spool), Arc::clone(gauges));
        let receiver = std::thread::spawn(move || {
            let (spool, gauges) = shared;
            spool.close(receive(&mut connection, &spool, &gauges).err().unwrap_or_default());
        });
        let most = options.max_element_size;
        let limits = ParserLimits {
            max_bulk: most,
            max_command: most,
            max_args: MAX_WORDS.max(most / size_of::<Bytes>()),
            ..ParserLimits::default()
        };
        Ok(Link {
            address: address.to_owned(),
            spool,
            gauges: Arc::clone(gauges),
            stops,
            receiver: Some(receiver),
            buffer: BytesMut::new(),
            parser: Parser::new(limits),
            taken: 0,
            origin: (0, 0),
        })
    }

    /// Reads the reply to PSYNC.
    pub(super) fn start(&mut self) -> Result<Start, MigrateError> {
        let line = self.line()?;
        self.gauges.is_answered.store(true, Ordering::Relaxed);
        let is_id = |id: &str| !id.is_empty() && id.bytes().all(|it| it.is_ascii_alphanumeric());
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["+FULLRESYNC", id, offset, ..]
                if is_id(id)
                    && let Ok(offset @ 0..) = offset.parse::<i64>() =>
            {
                Ok(Start::Snapshot(id.to_owned(), offset.unsigned_abs()))
            }
            ["+CONTINUE", id] if is_id(id) => Ok(Start::Continue(Some(id.to_owned()))),
            ["+CONTINUE"] => Ok(Start::Continue(None)),
            _ => {
                let why = format!("PSYNC was refused: {}", line.trim_start_matches('-'));
                Err(live::failed_with(&self.address, &why, NEEDS_PSYNC))
            }
        }
    }

    /// Waits until a snapshot of a known version begins to arrive.
    pub(super) fn await_snapshot(mut self) -> Result<Snapshot<'a>, MigrateError> {
        let Start::Snapshot(replication_id, offset) = self.start()? else {
            return Err(live::failed(&self.address, "unexpected reply to PSYNC"));
        };
        let hint = "the source's log says why; it may lack the memory to fork, or disk space";
        let address = self.address.clone();
        let none = |why| live::failed_with(&address, &format!("no snapshot came: {why}"), hint);
        let line = self.line().map_err(|error| none(error.why()))?;
        let mark = line.strip_prefix("$EOF:").filter(|mark| mark.len() == MARK_BYTES);
        let (mark, left) = match (mark, line.strip_prefix('$').and_then(|it| it.parse().ok())) {
            (Some(mark), _) => (Some(mark.into()), 0),
            (_, Some(left)) => (None, left),
            _ => return Err(none(line)),
        };
        while self.buffer.len() < RDB_HEADER_BYTES {
            self.fill(POLL_INTERVAL).map_err(|why| none(why.to_string()))?;
        }
        let header = neokv_rdb::Reader::new(&*self.buffer, RDB_HEADER_BYTES).map(drop);
        header.map_err(|error| Failure::Input(error).locate(&address, "byte 0"))?;
        Ok(Snapshot { link: self, replication_id, offset, mark, left })
    }

    /// The next line that is not empty. A source sends empty ones while it prepares the snapshot.
    fn line(&mut self) -> Result<String, MigrateError> {
        loop {
            if let Some(end) = self.buffer.iter().take(LINE_BYTES).position(|byte| *byte == b'\n') {
                let line = self.buffer.split_to(end + 1);
                if !line.trim_ascii().is_empty() {
                    return Ok(String::from_utf8_lossy(line.trim_ascii()).into_owned());
                }
            } else if self.buffer.len() >= LINE_BYTES {
                return Err(live::failed(&self.address, "unexpected reply to PSYNC"));
            } else {
                self.fill(POLL_INTERVAL).map_err(|why| live::failed(&self.address, why))?;
            }
        }
    }

    /// Takes more input, waiting for up to `time`. Returns whether any came.
    pub(super) fn fill(&mut self, time: Duration) -> io::Result<bool> {
        if self.stops.load(Ordering::Relaxed) {
            return Err(io::Error::other("the import is stopping"));
        }
        let length = self.spool.take(&mut self.buffer, time)?;
        self.taken += length as u64;
        Ok(length > 0)
    }

    fn consumed(&self) -> u64 {
        self.taken - self.buffer.len() as u64
    }

    /// Notes that the stream begins here, after this offset.
    pub(super) fn begin_stream(&mut self, offset: u64) {
        self.origin = (offset, self.consumed());
        self.acknowledge(offset);
    }

    /// The next command that has arrived whole, and the offset at which it ends.
    pub(super) fn command(&mut self) -> Result<Option<(Vec<Bytes>, u64)>, ProtocolError> {
        let words = self.parser.next(&mut self.buffer)?;
        Ok(words
            .map(|words| (words, self.origin.0.saturating_add(self.consumed() - self.origin.1))))
    }

    /// Tells the source that the target has everything up to this offset. As that is done at once,
    /// REPLCONF GETACK needs no answer of its own.
    pub(super) fn acknowledge(&self, offset: u64) {
        self.gauges.applied.store(offset, Ordering::Relaxed);
        let done = self.origin.1 + offset.saturating_sub(self.origin.0);
        self.gauges.done.store(done, Ordering::Relaxed);
    }
}

impl Drop for Link<'_> {
    fn drop(&mut self) {
        self.spool.close(String::new());
        let _panicked = self.receiver.take().map(JoinHandle::join);
    }
}

/// The offset that the source is told. It must never be the source's own, because FAILOVER hands
/// over to the first replica that reports that, and this one cannot become a master.
///
/// One byte less is enough for WAIT, which appends a GETACK to the stream. While the stream is
/// empty, it is one byte more.
fn reported(applied: u64) -> u64 {
    applied.checked_sub(1).unwrap_or(1)
}

/// Moves the input to the spool, and sends acknowledgements, until either is closed.
fn receive(connection: &mut Connection, spool: &Spool, gauges: &Gauges) -> Result<(), String> {
    use io::ErrorKind::{TimedOut, WouldBlock};
    let (mut piece, mut heard) = (vec![0; PIECE_BYTES], Instant::now());
    let mut acknowledged = (0, Instant::now());
    while !spool.is_closed() {
        let applied = reported(gauges.applied.load(Ordering::Relaxed));
        let is_due = applied != acknowledged.0 || acknowledged.1.elapsed() >= ACK_INTERVAL;
        // A source begins a snapshot only once its replica has been silent for
        // `repl-diskless-sync-delay`, and answers PSYNC then.
        if is_due && gauges.is_answered.load(Ordering::Relaxed) {
            // After a failure, what the source has sent before can still be read.
            let _closed = connection.send(&["REPLCONF", "ACK", &applied.to_string()]);
            acknowledged = (applied, Instant::now());
        }
        if !spool.has_space(POLL_INTERVAL) {
            heard = Instant::now();
            continue;
        }
        match connection.read_unparsed(&mut piece) {
            Ok(0) => return Err("the source closed the connection".to_owned()),
            Ok(length) => {
                heard = Instant::now();
                gauges.received.fetch_add(length as u64, Ordering::Relaxed);
                let added = spool.add(piece.split_at(length).0);
                added.map_err(|why| format!("failed to write to --spool-dir: {why}"))?;
            }
            Err(error) if !matches!(error.kind(), WouldBlock | TimedOut) => {
                return Err(error.to_string());
            }
            Err(_) if heard.elapsed() >= MIN_REPLY_TIMEOUT => return Err("timed out".to_owned()),
            Err(_) => {}
        }
    }
    Ok(())
}

impl Read for Snapshot<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            let buffer = &mut self.link.buffer;
            if let Some(mark) = self.mark.as_deref().filter(|_| self.left == 0) {
                if buffer.starts_with(mark) {
                    buffer.advance(MARK_BYTES);
                    self.mark = None;
                    continue;
                }
                // The last bytes may be the beginning of the mark.
                let is_mark = |it: &[u8]| it.first() == mark.first() && it == mark;
                let found = buffer.windows(MARK_BYTES).position(is_mark);
                self.left = found.unwrap_or(buffer.len().saturating_sub(MARK_BYTES - 1)) as u64;
            }
            let left = usize::try_from(self.left).unwrap_or(usize::MAX);
            let length = out.len().min(buffer.len()).min(left);
            if length > 0 || out.is_empty() || (left == 0 && self.mark.is_none()) {
                buffer.copy_to_slice(out.split_at_mut(length).0);
                self.left -= length as u64;
                self.link.gauges.done.store(self.link.consumed(), Ordering::Relaxed);
                return Ok(length);
            }
            self.link.fill(POLL_INTERVAL)?;
        }
    }
}
