//! Writing a file, key by key.

use std::io::Write;

use crate::checksum::{BUFFER_BYTES, CRC, Digest};
use crate::encode::{Encoder, put_length, put_string, put_time};
use crate::error::{Error, Result};
use crate::format::{
    INDEXES_FIELD, MAGIC, REDIS_7_4_MAGIC, REDIS_7_4_VERSION, REDIS_8_8_MAGIC, REDIS_8_8_VERSION,
    VALKEY_MAGIC, VALKEY_VERSION, VERSION, opcodes,
};
use crate::libraries::put_library;
use crate::value::{Element, KeyHead};

const TOO_LATE: Error = Error::Invalid("the file was begun in a version that cannot hold it");

/// A writer of an RDB file. It buffers. Keys may come in any order, also across databases.
pub struct Writer<W> {
    sink: W,
    buffer: Vec<u8>,
    /// The checksum and the length of what the sink has got.
    digest: Digest,
    flushed: u64,
    database: Option<u64>,
    value: Option<OpenValue>,
    version: u16,
    is_for_redis: bool,
}

struct OpenValue {
    encoder: Encoder,
    announced: u64,
    has_count: bool,
}

impl<W: Write> Writer<W> {
    /// Begins a file.
    pub fn new(sink: W) -> Writer<W> {
        let (buffer, digest) = (MAGIC.to_vec(), CRC.digest());
        Writer {
            sink,
            buffer,
            digest,
            flushed: 0,
            database: None,
            value: None,
            version: VERSION,
            is_for_redis: false,
        }
    }

    /// Begins a file that gets the version of Redis 7.4, not of Valkey 9, if fields expire.
    pub fn for_redis(sink: W) -> Writer<W> {
        Writer { is_for_redis: true, ..Writer::new(sink) }
    }

    /// Makes the file one of Valkey 9, which can hold field expiry and which Redis does not load.
    ///
    /// # Errors
    /// The header has gone to the sink already. Call this before writing anything.
    pub fn allow_field_expiry(&mut self) -> Result<()> {
        match self.version {
            VERSION if self.is_for_redis => self.set_version(REDIS_7_4_VERSION, REDIS_7_4_MAGIC),
            VERSION => self.set_version(VALKEY_VERSION, VALKEY_MAGIC),
            _ => Ok(()),
        }
    }

    /// Makes the file one of Redis 8.8, which can hold field expiry and entries that
    /// [need that release](crate::needs_redis_8_8). Earlier releases and Valkey do not load it.
    ///
    /// # Errors
    /// It is too late. Call this before writing anything.
    pub fn require_redis_8_8(&mut self) -> Result<()> {
        match self.version {
            REDIS_8_8_VERSION => return Ok(()),
            // A hash may have been written in the encoding of Valkey.
            VALKEY_VERSION if self.database.is_some() => return Err(TOO_LATE),
            _ => self.set_version(REDIS_8_8_VERSION, REDIS_8_8_MAGIC)?,
        }
        self.is_for_redis = true;
        Ok(())
    }

    fn set_version(&mut self, version: u16, magic: &[u8]) -> Result<()> {
        let header = self.buffer.get_mut(..magic.len()).filter(|_| self.flushed == 0);
        header.ok_or(TOO_LATE)?.copy_from_slice(magic);
        self.version = version;
        Ok(())
    }

    /// The RDB version that the file has so far.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// How many bytes the file has so far.
    pub fn offset(&self) -> u64 {
        self.flushed.saturating_add(self.buffer.len() as u64)
    }

    /// Begins a key. `size` is the sum of [`Element::size`] of the elements that will follow.
    ///
    /// # Errors
    /// The previous value is incomplete, or the sink fails.
    pub fn begin_key(&mut self, key: &KeyHead, size: u64) -> Result<()> {
        self.begin_with(Encoder::new(key.kind), key, size)
    }

    /// Like [`Writer::begin_key`], for a hash whose fields may expire.
    ///
    /// # Errors
    /// Also if the key is no hash, or it is too late for [`Writer::allow_field_expiry`].
    pub fn begin_key_with_expiry(&mut self, key: &KeyHead, size: u64) -> Result<()> {
        self.allow_field_expiry()?;
        let encoder = Encoder::with_field_expiry(key.kind)?;
        self.begin_with(Encoder { is_for_redis: self.is_for_redis, ..encoder }, key, size)
    }

    fn begin_with(&mut self, encoder: Encoder, key: &KeyHead, size: u64) -> Result<()> {
        self.end_value()?;
        let out = &mut self.buffer;
        if self.database.replace(key.database) != Some(key.database) {
            out.push(opcodes::SELECT);
            put_length(key.database, out);
        }
        if let Some(expire_ms) = key.expire_ms {
            out.push(opcodes::EXPIRE_MS);
            put_time(expire_ms, out);
        }
        out.push(encoder.type_byte());
        put_string(&key.name, out);
        self.value = Some(OpenValue { encoder, announced: size, has_count: false });
        self.flush_from(BUFFER_BYTES)
    }

    /// Adds an element to the value of the latest key.
    ///
    /// # Errors
    /// The element does not fit there, or the sink fails. Also if the element needs
    /// [`Writer::require_redis_8_8`], and it is too late for that.
    pub fn push(&mut self, element: Element<'_>) -> Result<()> {
        self.push_with_expiry(element, None)
    }

    /// Like [`Writer::push`], with the expiry of a hash field in milliseconds since 1970.
    ///
    /// # Errors
    /// Also if there is an expiry, and the key was not begun by [`Writer::begin_key_with_expiry`].
    pub fn push_with_expiry(&mut self, element: Element<'_>, expire_ms: Option<u64>) -> Result<()> {
        let value = self.value.as_mut().ok_or(Error::Invalid("an element has no key"))?;
        if !std::mem::replace(&mut value.has_count, true) {
            value.encoder.put_count(value.announced, Some(&element), &mut self.buffer);
        }
        value.encoder.push_with_expiry(element, expire_ms, &mut self.buffer)?;
        if value.encoder.stream.needs_redis_8_8 {
            self.require_redis_8_8()?;
        }
        self.flush_from(BUFFER_BYTES)
    }

    /// Adds the source of a function library.
    ///
    /// # Errors
    /// The previous value is incomplete, or the sink fails.
    pub fn library(&mut self, source: &[u8]) -> Result<()> {
        self.end_value()?;
        put_library(source, &mut self.buffer);
        self.flush_from(BUFFER_BYTES)
    }

    /// Adds NeoKV's search indexes, in any encoding. Other servers load the file without them.
    ///
    /// # Errors
    /// The previous value is incomplete, or the sink fails.
    pub fn indexes(&mut self, encoded: &[u8]) -> Result<()> {
        self.end_value()?;
        self.buffer.push(opcodes::AUX);
        put_string(INDEXES_FIELD.as_bytes(), &mut self.buffer);
        put_string(encoded, &mut self.buffer);
        self.flush_from(BUFFER_BYTES)
    }

    /// Ends the file, flushes the sink and returns it.
    ///
    /// # Errors
    /// The last value is incomplete, or the sink fails.
    pub fn finish(mut self) -> Result<W> {
        self.end_value()?;
        self.buffer.push(opcodes::END);
        self.flush_from(0)?;
        self.sink.write_all(&self.digest.finalize().to_le_bytes())?;
        self.sink.flush()?;
        Ok(self.sink)
    }

    fn end_value(&mut self) -> Result<()> {
        let Some(mut value) = self.value.take() else { return Ok(()) };
        if value.encoder.size != value.announced {
            return Err(Error::Invalid("its size is not the one that was announced"));
        }
        if !value.has_count {
            value.encoder.put_count(0, None, &mut self.buffer);
        }
        value.encoder.end(&mut self.buffer)
    }

    /// Hands the buffer to the sink if it has at least this many bytes.
    fn flush_from(&mut self, bytes: usize) -> Result<()> {
        if self.buffer.len() >= bytes {
            self.digest.update(&self.buffer);
            self.sink.write_all(&self.buffer)?;
            self.flushed = self.offset();
            self.buffer.clear();
        }
        Ok(())
    }
}
