//! The payloads of DUMP and RESTORE: one value, without its key and expiry.

use crate::checksum::CRC;
use crate::decode::{self, Encoding, Templates, unsupported};
use crate::encode::Encoder;
use crate::error::Error;
use crate::format::{
    REDIS_8_6_VERSION, REDIS_8_8_VERSION, REDIS_8_10_VERSION, VALKEY_VERSION, VERSION,
    check_version, is_since, module, opcodes, types,
};
use crate::input::Input;
use crate::value::{Difference, Element, StreamInfo, Unsupported, ValueType};

/// A payload whose version, checksum and type are good.
pub struct Dump<'a> {
    encoding: Encoding,
    input: Input<&'a [u8]>,
    differences: Vec<Difference>,
}

impl<'a> Dump<'a> {
    /// Checks a payload, but not yet its value. `limit` bounds memory, in bytes: see the
    /// [crate](crate#limits).
    ///
    /// # Errors
    /// [`Error::Checksum`] or [`Error::Version`] for a wrong footer, others for a wrong type.
    pub fn open(payload: &'a [u8], limit: usize) -> Result<Dump<'a>, Error> {
        Dump::open_at(payload, limit, u32::MAX)
    }

    /// Like [`Dump::open`], but accepts only what RESTORE does at format level 4: no version of
    /// Redis above 12, no stream with a wrong length, and no field expiry.
    pub fn parse_at_level_4(payload: &'a [u8], limit: usize) -> Result<Dump<'a>, Error> {
        Dump::open_at(payload, limit, 4)
    }

    /// Like [`Dump::open`], but no value of a module is read, as for RESTORE at format level 5.
    pub fn parse_at_level_5(payload: &'a [u8], limit: usize) -> Result<Dump<'a>, Error> {
        Dump::open_at(payload, limit, 5)
    }

    /// Whether an unchecked payload begins like the value of a module, such as JSON.
    pub fn is_module_value(payload: &[u8]) -> bool {
        payload.first() == Some(&types::MODULE)
    }

    /// Whether an unchecked payload has the version of Redis 8.10, which RESTORE refuses below
    /// format level 10.
    pub fn is_of_redis_8_10(payload: &[u8]) -> bool {
        let footer = payload.last_chunk::<10>();
        footer.is_some_and(|footer| footer.starts_with(&REDIS_8_10_VERSION.to_le_bytes()))
    }

    /// The type's id, if an unchecked payload begins like an [opaque](ValueType::Opaque) value.
    pub fn opaque_id(payload: &[u8]) -> Option<u64> {
        let Some((&types::MODULE, rest)) = payload.split_first() else { return None };
        let id = Input { source: rest, limit: 0 }.length().ok()?;
        module::OPAQUE.contains(&id).then_some(id)
    }

    fn open_at(payload: &'a [u8], limit: usize, level: u32) -> Result<Dump<'a>, Error> {
        let is_level_4 = level == 4;
        let (covered, checksum) = payload.split_last_chunk().ok_or(Error::Checksum)?;
        let (body, version) = covered.split_last_chunk().ok_or(Error::Checksum)?;
        let checksum = u64::from_le_bytes(*checksum);
        // Redis 8.10 replicates HIMPORT as the RESTORE of a payload without one.
        let has_checksum = checksum != 0 || !Dump::is_of_redis_8_10(payload);
        if has_checksum && CRC.checksum(covered) != checksum {
            return Err(Error::Checksum);
        }
        let version = check_version(u16::from_le_bytes(*version))?;
        if is_level_4 && is_since(version, REDIS_8_6_VERSION) {
            return Err(Error::Version(version));
        }
        let mut input = Input { source: body, limit };
        let (mut type_byte, mut differences) = (input.byte()?, Vec::new());
        if type_byte == opcodes::KEY_METADATA && is_since(version, REDIS_8_6_VERSION) {
            differences = unsupported::key_metadata(&mut input)?;
            type_byte = input.byte()?;
        }
        let encoding =
            decode::begin(&mut input, type_byte, version, level > 5, &Templates::default())?;
        let mut encoding = encoding.map_err(Error::Unsupported)?;
        if is_level_4 && encoding.skip_field_expiry(&mut input)? {
            return Err(Error::Unsupported(Unsupported::FieldExpiry));
        }
        encoding.checks_length = is_level_4;
        Ok(Dump { encoding, input, differences })
    }

    /// The type of the value.
    #[must_use]
    pub fn value_type(&self) -> ValueType {
        self.encoding.kind
    }

    /// Whether the value is a hash in an encoding that has room for the expiry of its fields.
    #[must_use]
    pub fn has_field_expiry(&self) -> bool {
        self.encoding.has_field_expiry()
    }

    /// Hands `visit` the elements.
    ///
    /// # Errors
    /// The value is corrupt, a part of it is [unsupported](Error::Unsupported), or `visit` fails.
    pub fn elements<E: From<Error>>(
        self,
        visit: impl FnMut(Element<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        Ok(decode::require_whole(self.elements_lossy(visit)?)?)
    }

    /// Hands `visit` the elements, and returns how they differ from the stored value.
    ///
    /// # Errors
    /// The value is corrupt, or `visit` fails.
    pub fn elements_lossy<E: From<Error>>(
        self,
        mut visit: impl FnMut(Element<'_>) -> Result<(), E>,
    ) -> Result<Vec<Difference>, E> {
        decode::without_expiry(&mut visit, |visit| self.elements_with_expiry(visit))
    }

    /// Like [`Dump::elements_lossy`], but `visit` also gets the expiry of each hash field that has
    /// one, in milliseconds since 1970.
    ///
    /// # Errors
    /// The value is corrupt, or `visit` fails.
    pub fn elements_with_expiry<E: From<Error>>(
        mut self,
        mut visit: impl FnMut(Element<'_>, Option<u64>) -> Result<(), E>,
    ) -> Result<Vec<Difference>, E> {
        decode::elements(&mut self.input, &self.encoding, &mut self.differences, &mut visit)?;
        if self.input.source.is_empty() {
            return Ok(self.differences);
        }
        Err(Error::Corrupt("more data follows the value").into())
    }
}

/// Builds a payload from elements, or several payloads that each hold a piece of one value.
pub struct DumpBuilder {
    encoder: Encoder,
    body: Vec<u8>,
    /// The size of the pieces that were cut off.
    offset: u64,
    /// The fields of the current piece that expire.
    expiring: u64,
}

impl DumpBuilder {
    /// Begins a value.
    #[must_use]
    pub fn of(kind: ValueType) -> DumpBuilder {
        DumpBuilder { encoder: Encoder::new(kind), body: Vec::new(), offset: 0, expiring: 0 }
    }

    /// Adds an element.
    ///
    /// # Errors
    /// The element does not fit the type, or is out of order.
    pub fn push(&mut self, element: Element<'_>) -> Result<(), Error> {
        self.encoder.push(element, &mut self.body)
    }

    /// Adds an element that may be a hash field with an expiry, in milliseconds since 1970. From
    /// the first such field on, payloads have the encoding and the version of Valkey 9.
    ///
    /// # Errors
    /// The element does not fit the type, or is out of order.
    pub fn push_with_expiry(
        &mut self,
        element: Element<'_>,
        expire_ms: Option<u64>,
    ) -> Result<(), Error> {
        if expire_ms.is_some() && !self.encoder.has_field_expiry {
            self.make_room_for_expiry()?;
        }
        self.expiring = self.expiring.saturating_add(expire_ms.is_some().into());
        self.encoder.push_with_expiry(element, expire_ms, &mut self.body)
    }

    /// Encodes the fields so far again, each with room for an expiry.
    fn make_room_for_expiry(&mut self) -> Result<(), Error> {
        let encoder = Encoder::with_field_expiry(self.encoder.kind)?;
        let plain = std::mem::replace(&mut self.encoder, encoder);
        let body = std::mem::take(&mut self.body);
        let mut input = Input { source: &body[..], limit: usize::MAX };
        (0..plain.size).try_for_each(|_| {
            let (field, value) = (input.string()?, input.string()?);
            self.push(Element::Field(&field, &value))
        })
    }

    /// The sum of [`Element::size`] in the current piece.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.encoder.size
    }

    /// The same sum for all earlier pieces, without the fields that expire: those may be gone.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Ends the current piece, and returns it as a payload. A stream can be cut only between its
    /// entries, and the piece gets the counters that the stream had at that point.
    ///
    /// # Errors
    /// The piece is not a valid value.
    pub fn cut(&mut self) -> Result<Vec<u8>, Error> {
        let offset = self.offset.saturating_add(self.size().saturating_sub(self.expiring));
        if self.encoder.kind == ValueType::Stream {
            let last_id = self.encoder.stream.last_id;
            let info = StreamInfo { last_id, entries_added: offset, ..StreamInfo::default() };
            self.push(Element::Stream(info))?;
        }
        let mut next = DumpBuilder { offset, ..DumpBuilder::of(self.encoder.kind) };
        next.encoder.has_field_expiry = self.encoder.has_field_expiry;
        std::mem::replace(self, next).finish()
    }

    /// Returns the payload of the value, or of its last piece.
    ///
    /// # Errors
    /// A collection is empty, or a stream is incomplete.
    pub fn finish(self) -> Result<Vec<u8>, Error> {
        let DumpBuilder { mut encoder, body: mut payload, .. } = self;
        encoder.end(&mut payload)?;
        let mut head = vec![encoder.type_byte()];
        encoder.put_count(encoder.size, None, &mut head);
        payload.splice(..0, head);
        let version = if encoder.stream.needs_redis_8_8 {
            REDIS_8_8_VERSION
        } else if encoder.has_field_expiry {
            VALKEY_VERSION
        } else {
            VERSION
        };
        payload.extend_from_slice(&version.to_le_bytes());
        let checksum = CRC.checksum(&payload);
        payload.extend_from_slice(&checksum.to_le_bytes());
        Ok(payload)
    }
}
