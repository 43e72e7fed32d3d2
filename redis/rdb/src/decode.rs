//! One value, from any of its encodings to elements.

mod expiring;
mod module;
mod stream;
mod template;
pub(crate) mod unsupported;

use std::io::BufRead;

use self::expiring::Form;
pub(crate) use self::template::Templates;
use crate::error::Error;
use crate::format::{
    REDIS_8_6_VERSION, REDIS_8_8_VERSION, REDIS_8_10_VERSION, VALKEY_VERSION, is_since, types,
};
use crate::input::Input;
use crate::packed::{Items, Layout};
use crate::value::{Difference, Element, Unsupported, ValueType};

/// The receiver of elements.
pub(crate) type Visit<'v, E> = &'v mut dyn FnMut(Element<'_>) -> Result<(), E>;

/// The same, with the expiry of each hash field that has one.
pub(crate) type VisitExpiring<'v, E> = &'v mut dyn FnMut(Element<'_>, Option<u64>) -> Result<(), E>;

/// How the value that comes next is stored.
pub(crate) struct Encoding {
    pub kind: ValueType,
    /// Whether a stream with a wrong length is corrupt, instead of being recounted.
    pub checks_length: bool,
    container: Container,
}

enum Container {
    String,
    /// Tagged fields, as modules write them.
    Module,
    /// A count, then each element.
    Plain,
    /// The same, with scores as text.
    TextScores,
    Packed(Layout),
    /// A hash that has room for the expiry of each field.
    Expiring(Form),
    /// A hash whose values are apart from the names of its fields.
    Template(template::Hash),
    /// A count, then nodes in this layout.
    Quicklist(Layout),
    /// A stream with this type byte.
    Stream(u8),
}

impl Encoding {
    /// Whether the fields of the value may have an expiry.
    pub fn has_field_expiry(&self) -> bool {
        matches!(self.container, Container::Expiring(_))
    }

    /// Consumes a hash with field expiry, and returns whether it is one.
    pub fn skip_field_expiry(&self, input: &mut Input<impl BufRead>) -> Result<bool, Error> {
        match &self.container {
            Container::Expiring(form) => form.skip(input),
            _ => Ok(false),
        }
    }
}

/// Finds the encoding of a type byte. An unsupported value is consumed.
pub(crate) fn begin(
    input: &mut Input<impl BufRead>,
    type_byte: u8,
    version: u16,
    reads_modules: bool,
    templates: &Templates,
) -> Result<Result<Encoding, Unsupported>, Error> {
    let (kind, container) = match type_byte {
        types::STRING => (ValueType::String, Container::String),
        types::LIST => (ValueType::List, Container::Plain),
        types::LIST_ZIPLIST => (ValueType::List, Container::Packed(Layout::Ziplist)),
        types::LIST_ZIPLISTS => (ValueType::List, Container::Quicklist(Layout::Ziplist)),
        types::LIST_LISTPACKS => (ValueType::List, Container::Quicklist(Layout::Listpack)),
        types::SET => (ValueType::Set, Container::Plain),
        types::SET_INTSET => (ValueType::Set, Container::Packed(Layout::Intset)),
        types::SET_LISTPACK => (ValueType::Set, Container::Packed(Layout::Listpack)),
        types::ZSET => (ValueType::Zset, Container::Plain),
        types::ZSET_TEXT => (ValueType::Zset, Container::TextScores),
        types::ZSET_ZIPLIST => (ValueType::Zset, Container::Packed(Layout::Ziplist)),
        types::ZSET_LISTPACK => (ValueType::Zset, Container::Packed(Layout::Listpack)),
        types::HASH => (ValueType::Hash, Container::Plain),
        types::HASH_ZIPMAP => (ValueType::Hash, Container::Packed(Layout::Zipmap)),
        types::HASH_ZIPLIST => (ValueType::Hash, Container::Packed(Layout::Ziplist)),
        types::HASH_LISTPACK => (ValueType::Hash, Container::Packed(Layout::Listpack)),
        types::STREAM_1 | types::STREAM_2 | types::STREAM_3 => {
            (ValueType::Stream, Container::Stream(type_byte))
        }
        types::STREAM_4 if is_since(version, REDIS_8_6_VERSION) => {
            (ValueType::Stream, Container::Stream(type_byte))
        }
        types::STREAM_5 if is_since(version, REDIS_8_8_VERSION) => {
            (ValueType::Stream, Container::Stream(type_byte))
        }
        types::ARRAY if is_since(version, REDIS_8_8_VERSION) => {
            return unsupported::array(input).map(Err);
        }
        types::TEMPLATE_LISTPACK..=types::TEMPLATE_PLAIN_BY_ID
            if is_since(version, REDIS_8_10_VERSION) =>
        {
            let hash = template::Hash::begin(input, type_byte, templates)?;
            (ValueType::Hash, Container::Template(hash))
        }
        types::MODULE if reads_modules => match module::begin(input)? {
            Ok(kind) => (kind, Container::Module),
            Err(other) => return Ok(Err(other)),
        },
        types::MODULE => return Ok(Err(Unsupported::ModuleValue(unsupported::module(input)?))),
        types::HASH_EXPIRING_EARLY if version == VALKEY_VERSION => {
            (ValueType::Hash, Container::Expiring(Form::Valkey))
        }
        _ if version == VALKEY_VERSION => return Err(Error::UnknownType(type_byte)),
        types::HASH_LISTPACK_EXPIRING | types::HASH_LISTPACK_EXPIRING_EARLY => {
            if type_byte == types::HASH_LISTPACK_EXPIRING {
                input.time()?;
            }
            (ValueType::Hash, Container::Expiring(Form::Triples(input.string()?)))
        }
        types::HASH_EXPIRING => (ValueType::Hash, Container::Expiring(Form::Redis(input.time()?))),
        // Its times are absolute, which is the same as counting from 1.
        types::HASH_EXPIRING_EARLY => (ValueType::Hash, Container::Expiring(Form::Redis(1))),
        _ => return Err(Error::UnknownType(type_byte)),
    };
    Ok(Ok(Encoding { kind, checks_length: false, container }))
}

/// Fails if a part of a value was left out.
pub(crate) fn require_whole(differences: Vec<Difference>) -> Result<(), Error> {
    differences.into_iter().try_for_each(|difference| match difference {
        Difference::LeftOut(what) => Err(Error::Unsupported(what)),
        _ => Ok(()),
    })
}

/// Lets `visit` receive what `read` produces, and reports field expiry as left out.
pub(crate) fn without_expiry<E>(
    visit: Visit<'_, E>,
    read: impl FnOnce(VisitExpiring<'_, E>) -> Result<Vec<Difference>, E>,
) -> Result<Vec<Difference>, E> {
    let mut has_expiry = false;
    let mut differences = read(&mut |element, expire_ms| {
        has_expiry |= expire_ms.is_some();
        visit(element)
    })?;
    differences.extend(has_expiry.then_some(Difference::LeftOut(Unsupported::FieldExpiry)));
    Ok(differences)
}

/// Reads a value to its end, and adds to `differences`.
pub(crate) fn elements<E: From<Error>>(
    input: &mut Input<impl BufRead>,
    encoding: &Encoding,
    differences: &mut Vec<Difference>,
    visit_expiring: VisitExpiring<'_, E>,
) -> Result<(), E> {
    let visit: Visit<'_, E> = &mut |element| visit_expiring(element, None);
    let (mut first, mut second) = (Vec::new(), Vec::new());
    let kind = encoding.kind;
    match encoding.container {
        Container::String => input.string_parts(|part| visit(Element::Bytes(part))),
        Container::Module if matches!(kind, ValueType::Opaque(_)) => {
            module::opaque_rows(input, visit)
        }
        Container::Module => visit(Element::Bytes(&module::json_text(input)?)),
        Container::Plain | Container::TextScores => (0..input.length()?).try_for_each(|_| {
            let name = input.string_in(&mut first)?;
            visit(match (kind, &encoding.container) {
                (_, Container::TextScores) => Element::Scored(name, text_score(input)?),
                (ValueType::Zset, _) => {
                    Element::Scored(name, score(f64::from_le_bytes(input.array()?))?)
                }
                (ValueType::Hash, _) => Element::Field(name, input.string_in(&mut second)?),
                _ => Element::Member(name),
            })
        }),
        Container::Packed(layout) => packed(kind, layout, input.string_in(&mut first)?, visit),
        Container::Expiring(ref form) => form.elements(input, visit_expiring),
        Container::Template(ref hash) => hash.elements(input, visit),
        Container::Quicklist(layout) => (0..input.length()?).try_for_each(|_| {
            // A node of the newer format may be one large element instead of a listpack.
            let node_type = if layout == Layout::Listpack { input.length()? } else { 2 };
            match node_type {
                1 => visit(Element::Member(input.string_in(&mut first)?)),
                2 => packed(kind, layout, input.string_in(&mut first)?, visit),
                _ => Err(Error::Corrupt("unknown type of quicklist node").into()),
            }
        }),
        Container::Stream(type_byte) => {
            stream::elements(input, type_byte, encoding.checks_length, differences, visit)
        }
    }
}

fn packed<E: From<Error>>(
    kind: ValueType,
    layout: Layout,
    bytes: &[u8],
    visit: Visit<'_, E>,
) -> Result<(), E> {
    let mut items = Items::new(layout, bytes)?;
    while let Some(item) = items.next()? {
        let name = item.bytes();
        match kind {
            ValueType::Hash => visit(Element::Field(&name, &items.required()?.bytes())),
            ValueType::Zset => {
                visit(Element::Scored(&name, parse_score(&items.required()?.bytes())?))
            }
            _ => visit(Element::Member(&name)),
        }?;
    }
    Ok(())
}

fn text_score(input: &mut Input<impl BufRead>) -> Result<f64, Error> {
    let mut text = Vec::new();
    match input.byte()? {
        253 => score(f64::NAN),
        254 => Ok(f64::INFINITY),
        255 => Ok(f64::NEG_INFINITY),
        length => input.append(length.into(), &mut text).and_then(|()| parse_score(&text)),
    }
}

fn parse_score(text: &[u8]) -> Result<f64, Error> {
    score(str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN))
}

fn score(score: f64) -> Result<f64, Error> {
    if score.is_nan() { Err(Error::Corrupt("a score is not a number")) } else { Ok(score) }
}
