//! Reading a file, record by record.

use std::io::Read;

use crate::checksum::Checksummed;
use crate::decode::{self, Encoding, Templates, unsupported};
use crate::error::Error;
use crate::format::{
    CHECKSUM_VERSION, INDEXES_FIELD, REDIS_8_6_VERSION, REDIS_8_10_VERSION, VALKEY_VERSION,
    check_version, is_since, opcodes,
};
use crate::input::Input;
use crate::module::{self, ModuleData};
use crate::value::{Difference, Element, KeyHead, Unsupported};

/// Length of the random mark that ends a transfer to a replica.
const MARK_BYTES: usize = 40;

/// The next thing in a file that is data. Hints, statistics and cached scripts are skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Item {
    /// A key. [`Reader::elements`] reads its value.
    Key(KeyHead),
    /// NeoKV's search indexes, as [`Writer::indexes`](crate::Writer::indexes) got them.
    Indexes(Vec<u8>),
    /// Something that was skipped.
    Unsupported {
        /// What it is.
        what: Unsupported,
        /// The database and the name of its key, if it has one.
        key: Option<(u64, Vec<u8>)>,
    },
}

/// A reader of an RDB file. It buffers, and waits for no byte after the checksum, so it can read
/// from a connection that stays open.
pub struct Reader<R> {
    input: Input<Checksummed<R>>,
    version: u16,
    database: u64,
    /// The encoding of the value that comes next, if one does, and the metadata of its key.
    value: Option<(Encoding, Vec<Difference>)>,
    /// The source behind the latest record, if that is a function library.
    library: Option<Vec<u8>>,
    /// The data behind the latest record, if that is auxiliary data of a module.
    module_data: Option<ModuleData>,
    templates: Templates,
    is_aof_base: bool,
    redis_major: Option<u8>,
    has_ended: bool,
}

impl<R: Read> Reader<R> {
    /// Reads the header. `limit` bounds memory, in bytes: see the [crate](crate#limits).
    ///
    /// # Errors
    /// The input is not an RDB file of a supported version.
    pub fn new(source: R, limit: usize) -> Result<Reader<R>, Error> {
        let mut input = Input { source: Checksummed::new(source), limit };
        let header: [u8; 9] = input.array()?;
        let valkey = header.strip_prefix(b"VALKEY");
        let digits = valkey.or(header.strip_prefix(b"REDIS")).ok_or(Error::NotRdb)?;
        let version = str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
        let version = check_version(version.ok_or(Error::NotRdb)?)?;
        if valkey.is_some() != (version == VALKEY_VERSION) {
            return Err(Error::NotRdb);
        }
        Ok(Reader {
            input,
            version,
            database: 0,
            value: None,
            library: None,
            module_data: None,
            templates: Templates::default(),
            is_aof_base: false,
            redis_major: None,
            has_ended: false,
        })
    }

    /// The RDB version of the file.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// Whether the file says that it is the base or preamble of an append-only file, whose later
    /// writes it lacks. Known once [`Reader::next_item`] has been called.
    pub fn is_aof_base(&self) -> bool {
        self.is_aof_base
    }

    /// The major version of Redis that the file names as its writer. Known once
    /// [`Reader::next_item`] has been called.
    pub fn redis_major(&self) -> Option<u8> {
        self.redis_major
    }

    /// The source of the library that the latest record has reported as
    /// [`Unsupported::Functions`]. `None` if it exceeds the limit, and after any other record.
    pub fn library(&self) -> Option<&[u8]> {
        self.library.as_deref()
    }

    /// The data that the latest record has reported as [`Unsupported::ModuleData`]. `None` if it
    /// exceeds the limit, and after any other record.
    pub fn module_data(&self) -> Option<&ModuleData> {
        self.module_data.as_ref()
    }

    /// How many bytes have been decoded.
    pub fn offset(&self) -> u64 {
        self.input.source.offset()
    }

    /// The next record, or `None` at the end of a file whose checksum matches or is zero. A value
    /// that the caller has not read is checked and skipped.
    ///
    /// # Errors
    /// The input is corrupt, truncated or unreadable.
    pub fn next_item(&mut self) -> Result<Option<Item>, Error> {
        self.elements_lossy(|_| Ok::<(), Error>(()))?;
        self.library = None;
        self.module_data = None;
        let (mut expire_ms, mut metadata) = (None, Vec::new());
        while !self.has_ended {
            let input = &mut self.input;
            match input.byte()? {
                opcodes::END => self.end()?,
                opcodes::SELECT => self.database = input.length()?,
                opcodes::EXPIRE_MS => expire_ms = Some(input.time()?),
                opcodes::EXPIRE_SECONDS => {
                    let seconds = u64::try_from(i32::from_le_bytes(input.array()?)).unwrap_or(0);
                    expire_ms = Some(seconds.saturating_mul(1000));
                }
                opcodes::AUX => {
                    if let Some(item) = self.aux()? {
                        return Ok(Some(item));
                    }
                }
                opcodes::HASH_TEMPLATE if is_since(self.version, REDIS_8_10_VERSION) => {
                    self.templates.read(input)?;
                }
                opcodes::KEY_METADATA if is_since(self.version, REDIS_8_6_VERSION) => {
                    metadata = unsupported::key_metadata(input)?;
                }
                opcodes::RESIZE => (0..2).try_for_each(|_| input.length().map(drop))?,
                opcodes::SLOT_INFO => (0..3).try_for_each(|_| input.length().map(drop))?,
                opcodes::IDLE => input.length().map(drop)?,
                opcodes::FREQUENCY => input.byte().map(drop)?,
                opcodes::MODULE_AUX => {
                    let name;
                    (name, self.module_data) = module::read(input)?;
                    let what = Unsupported::ModuleData(name);
                    return Ok(Some(Item::Unsupported { what, key: None }));
                }
                opcodes::FUNCTIONS => {
                    let what;
                    (what, self.library) = unsupported::functions(input)?;
                    return Ok(Some(Item::Unsupported { what, key: None }));
                }
                opcode @ 0x80.. => return Err(Error::UnknownType(opcode)),
                type_byte => return self.key(type_byte, expire_ms, metadata).map(Some),
            }
        }
        Ok(None)
    }

    /// Hands `visit` the elements of the key that was returned last. A collection may have none.
    ///
    /// # Errors
    /// The input is corrupt, truncated or unreadable, a part of the value is
    /// [unsupported](Error::Unsupported), or `visit` fails.
    pub fn elements<E: From<Error>>(
        &mut self,
        visit: impl FnMut(Element<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        Ok(decode::require_whole(self.elements_lossy(visit)?)?)
    }

    /// Like [`Reader::elements`], but returns how the elements differ from the stored value, so an
    /// unsupported part is no error.
    ///
    /// # Errors
    /// The input is corrupt, truncated or unreadable, or `visit` fails.
    pub fn elements_lossy<E: From<Error>>(
        &mut self,
        mut visit: impl FnMut(Element<'_>) -> Result<(), E>,
    ) -> Result<Vec<Difference>, E> {
        decode::without_expiry(&mut visit, |visit| self.elements_with_expiry(visit))
    }

    /// Like [`Reader::elements_lossy`], but `visit` also gets the expiry of each hash field that
    /// has one, in milliseconds since 1970.
    ///
    /// # Errors
    /// The input is corrupt, truncated or unreadable, or `visit` fails.
    pub fn elements_with_expiry<E: From<Error>>(
        &mut self,
        mut visit: impl FnMut(Element<'_>, Option<u64>) -> Result<(), E>,
    ) -> Result<Vec<Difference>, E> {
        let Some((encoding, mut differences)) = self.value.take() else { return Ok(Vec::new()) };
        decode::elements(&mut self.input, &encoding, &mut differences, &mut visit)?;
        Ok(differences)
    }

    /// Checks that the input ends after the last record. Only the mark that `redis-cli --rdb -`
    /// leaves there may follow.
    ///
    /// # Errors
    /// Something else follows, such as the commands of an append-only file.
    pub fn expect_end(&mut self) -> Result<(), Error> {
        let mut rest = Vec::new();
        (&mut self.input.source).take((MARK_BYTES + 1) as u64).read_to_end(&mut rest)?;
        let is_mark = rest.len() == MARK_BYTES && rest.iter().all(u8::is_ascii_hexdigit);
        if rest.is_empty() || is_mark {
            return Ok(());
        }
        Err(Error::Corrupt("more data follows the checksum, as in an append-only file"))
    }

    /// Reads a name and a value, and returns them if they are data. Either may have any length.
    fn aux(&mut self) -> Result<Option<Item>, Error> {
        let name = self.short_string()?;
        if name == INDEXES_FIELD {
            return Ok(Some(Item::Indexes(self.input.string()?)));
        }
        let value = self.short_string()?;
        match name.as_str() {
            // Redis 7.0 renamed the field.
            "aof-base" | "aof-preamble" => self.is_aof_base |= value == "1",
            "redis-ver" => {
                self.redis_major = value.split('.').next().and_then(|it| it.parse().ok())
            }
            _ => {}
        }
        Ok(None)
    }

    /// Skips a string, and returns its first 32 bytes.
    fn short_string(&mut self) -> Result<String, Error> {
        let mut start = Vec::<u8>::new();
        self.input.string_parts(|part| {
            start.extend(part.iter().take(32usize.saturating_sub(start.len())));
            Ok::<(), Error>(())
        })?;
        Ok(String::from_utf8_lossy(&start).into_owned())
    }

    fn key(
        &mut self,
        type_byte: u8,
        expire_ms: Option<u64>,
        metadata: Vec<Difference>,
    ) -> Result<Item, Error> {
        let (database, name) = (self.database, self.input.string()?);
        Ok(match decode::begin(&mut self.input, type_byte, self.version, true, &self.templates)? {
            Ok(encoding) => {
                let kind = encoding.kind;
                self.value = Some((encoding, metadata));
                Item::Key(KeyHead { database, name, expire_ms, kind })
            }
            Err(what) => Item::Unsupported { what, key: Some((database, name)) },
        })
    }

    fn end(&mut self) -> Result<(), Error> {
        if self.version >= CHECKSUM_VERSION {
            let computed = self.input.source.checksum();
            // A server with `rdbchecksum no` stores zero.
            if ![0, computed].contains(&u64::from_le_bytes(self.input.array()?)) {
                return Err(Error::Checksum);
            }
        }
        self.has_ended = true;
        Ok(())
    }
}
