//! From a document to what an index holds of it.
//!
//! Limits bound the time and memory that one document takes, but leave no document out. A field
//! that does not fit is **oversized**: the index has a part of it or nothing, and lists the
//! document as such, so that a search knows what it cannot tell from the index.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use neokv_encoding::double::encode_key;
use neokv_encoding::search::{HIDDEN, Kind, SCORE, Size, SortValue, Summary, WHOLE_KEY};
use neokv_encoding::slot::slot_of;

use crate::definition::{Definition, Field, Flag, Type};
use crate::error::{Error, Result, invalid, shown};
use crate::geo::Place;
use crate::json;
use crate::keys::{entry, oversized_entry, term_entry, vector_entry};
use crate::source::{Document, KeyType};
use crate::text;
use crate::vector::Space;
use crate::words::parse_double;

/// The limit on the indexed values of one document together.
pub(crate) const MAX_DOCUMENT_BYTES: usize = 16 << 20;

/// The limit on the JSON whose vectors are checked. A thousand fields may have the same path.
const MAX_CHECKED_BYTES: usize = 4 * MAX_DOCUMENT_BYTES;

/// The limit on its different words, stems, tags and numbers.
pub(crate) const MAX_ENTRIES: usize = 500_000;

/// The limit on its vectors. The indexer links all of them in one step.
const MAX_VECTORS: usize = 4096;

/// Longer values are kept for sorting only if their field is SORTABLE.
const MAX_SORT_BYTES: usize = 256;

/// All that is indexed of a document.
pub(crate) struct Extracted {
    /// With their frequencies.
    pub(crate) entries: BTreeMap<Vec<u8>, u8>,
    /// The codes of its vectors, by field and position.
    pub(crate) codes: BTreeMap<(u16, u16), Vec<u8>>,
    pub(crate) size: Size,
    /// Encoded.
    pub(crate) summary: Vec<u8>,
    /// Why searches leave the document out until some of its fields have expired.
    pub(crate) failure: Option<String>,
}

impl Definition {
    /// `None` if the filter refuses the document. Fails with [`Error::Invalid`] if a value that
    /// never expires does not suit its field.
    ///
    /// No write marks the time at which a field expires. So a document that is refused or invalid
    /// only until then is indexed now, and hidden meanwhile.
    pub(crate) fn extract(&self, key: &[u8], document: &Document) -> Result<Option<Extracted>> {
        let mut filtered = self.filter.iter().flat_map(|filter| &filter.paths);
        let has_verdict = !filtered.any(|path| document.at(path).any(|value| value.is_unread));
        let mut changes = if has_verdict { self.verdict_changes(key, document) } else { vec![0] };
        let Some(from_ms) = changes.first() else { return Ok(None) };
        let (mut found, valid_ms) = self.extract_once_valid(key, &document.remainder(*from_ms))?;
        if !has_verdict {
            found.add(oversized_entry(WHOLE_KEY));
        }
        if changes.len().is_multiple_of(2) {
            // The last change is a refusal, so the document is gone for good then.
            found.add_deadline(changes.pop().unwrap_or(0), WHOLE_KEY);
        }
        // Changes before it is valid all happen then, and each two of them cancel out.
        let early = changes.partition_point(|time_ms| *time_ms <= valid_ms);
        changes.splice(..early, (!early.is_multiple_of(2)).then_some(valid_ms));
        if changes != [0] {
            // It starts hidden, and each deadline that passes shows or hides it.
            found.add(term_entry(Kind::Missing, HIDDEN, b""));
            for time_ms in changes {
                found.add_deadline(time_ms.max(1), HIDDEN);
            }
        }
        Ok(Some(found))
    }

    /// The times at which the filter changes its verdict, as the document's fields expire. The
    /// first change is an acceptance, at time 0 if it holds from the start.
    fn verdict_changes(&self, key: &[u8], document: &Document) -> Vec<u64> {
        let Some(filter) = &self.filter else { return vec![0] };
        let values = filter.paths.iter().flat_map(|path| document.at(path));
        let mut times = BTreeSet::from_iter(values.map(|value| value.expire_ms).chain([0]));
        let mut was_accepted = false;
        times.retain(|time_ms| {
            let is_accepted = (filter.accepts)(key, &document.remainder(*time_ms));
            std::mem::replace(&mut was_accepted, is_accepted) != is_accepted
        });
        Vec::from_iter(times)
    }

    /// What is left when the invalid fields have expired, and that time. It is 0 if all are valid.
    fn extract_once_valid(&self, key: &[u8], document: &Document) -> Result<(Extracted, u64)> {
        let why = match self.extract_valid(key, document) {
            Err(Error::Invalid(why)) => why,
            other => return Ok((other?, 0)),
        };
        let extract_at = |time_ms: u64| self.extract_valid(key, &document.remainder(time_ms));
        let mut deadlines = Vec::from_iter(document.values.iter().map(|value| value.expire_ms));
        deadlines.retain(|time_ms| *time_ms != 0);
        deadlines.sort_unstable();
        let first_valid = deadlines.partition_point(|time_ms| extract_at(*time_ms).is_err());
        let Some(time_ms) = deadlines.get(first_valid) else { return invalid(why) };
        Ok((Extracted { failure: Some(why), ..extract_at(*time_ms)? }, *time_ms))
    }

    fn extract_valid(&self, key: &[u8], document: &Document) -> Result<Extracted> {
        let size = Size { slot: slot_of(key), words: 0, top_frequency: 0 };
        let (entries, codes, summary) = Default::default();
        let mut found = Extracted { entries, codes, size, summary, failure: None };
        found.add_deadline(document.expire_ms, WHOLE_KEY);
        // The shortest first, so that a large field does not take the room of the others.
        let mut fields = Vec::from_iter(self.fields.iter().map(|it| (bytes_of(it, document), it)));
        fields.sort_by_key(|(bytes, _)| *bytes);
        let mut total_bytes = 0usize;
        let mut sorted_by = Vec::new();
        let mut values = Vec::new();
        for (bytes, field) in fields {
            found.add_presence(field, document);
            total_bytes = total_bytes.saturating_add(bytes);
            if total_bytes > MAX_DOCUMENT_BYTES {
                if self.on == KeyType::Hash || total_bytes <= MAX_CHECKED_BYTES {
                    self.check_vectors(field, document).map_err(|error| in_field(field, error))?;
                }
                if !field.has(Flag::NoIndex) {
                    found.add(oversized_entry(field.number));
                }
                let can_sort = !matches!(field.kind, Type::Vector(_));
                values.extend(can_sort.then_some((field.number, SortValue::TooLong)));
                continue;
            }
            let first =
                found.add_field(self, field, document).map_err(|error| in_field(field, error))?;
            sorted_by.extend(first.map(|first| (field, first)));
        }
        values.extend(sorted_by.iter().filter_map(|(field, first)| {
            let value = match field.kind {
                Type::Numeric => SortValue::Number(parse_double(first)?),
                _ if first.len() > MAX_SORT_BYTES && !field.has(Flag::Sortable) => {
                    SortValue::TooLong
                }
                _ => SortValue::Text(first),
            };
            Some((field.number, value))
        }));
        values.sort_by_key(|(number, _)| *number);
        if let Some((score, expire_ms)) = self.own_score(document) {
            values.push((SCORE, SortValue::Number(score)));
            found.add_deadline(expire_ms, SCORE);
        }
        found.summary = Summary { key, values }.encode();
        Ok(found)
    }

    /// Fails if a field has a vector that does not suit it. Every vector search of an oversized
    /// field would read that one.
    fn check_vectors(&self, field: &Field, document: &Document) -> Result<()> {
        let Type::Vector(space) = &field.kind else { return Ok(()) };
        self.vectors(field, space, document).try_for_each(|vector| vector.map(drop))
    }

    /// The value of SCORE_FIELD if that is a finite number, and when it expires.
    fn own_score(&self, document: &Document) -> Option<(f64, u64)> {
        let path = self.score_field.as_ref()?;
        let value = document.at(path).next()?;
        let score = match self.on {
            KeyType::Hash => parse_double(&value.bytes)?,
            KeyType::Json => parse_double(document.matches(path).next()?)?,
        };
        score.is_finite().then_some((score, value.expire_ms))
    }

    /// The strings or numbers of a field, as text. JSON arrays are flattened, without their nulls.
    pub(crate) fn scalars<'d>(
        &self,
        field: &'d Field,
        document: &'d Document,
    ) -> Box<dyn Iterator<Item = Result<Cow<'d, [u8]>>> + 'd> {
        if self.on == KeyType::Hash {
            return Box::new(document.at(&field.path).map(|value| Ok(value.bytes[..].into())));
        }
        let items = document.matches(&field.path).flat_map(json::flatten);
        Box::new(items.filter(|item| *item != b"null").map(|item| json_text(field, item)))
    }

    /// The vectors of a field. In JSON, each match is null, a vector, or an array of those.
    pub(crate) fn vectors<'d>(
        &self,
        field: &'d Field,
        space: &'d Space,
        document: &'d Document,
    ) -> Box<dyn Iterator<Item = Result<Vec<f64>>> + 'd> {
        if self.on == KeyType::Hash {
            return Box::new(document.at(&field.path).map(|value| space.decode(&value.bytes)));
        }
        let texts = document.matches(&field.path).flat_map(|found| {
            let is_list = found.starts_with(b"[[") || found.starts_with(b"[null");
            let listed = is_list.then(|| json::flatten(found)).into_iter().flatten();
            listed.chain((!is_list).then_some(found))
        });
        Box::new(texts.filter(|text| *text != b"null").map(|text| space.decode_json(text)))
    }

    /// The words of a text that are indexed.
    pub(crate) fn words(&self, text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        text::words(text).filter(|word| !self.is_stop_word(word))
    }
}

/// Names the field whose value is invalid.
fn in_field(field: &Field, error: Error) -> Error {
    match error {
        Error::Invalid(why) => Error::Invalid(format!("{}: {why}", shown(&field.name))),
        other => other,
    }
}

/// The bytes of a field's values. One that was not read exceeds every limit.
fn bytes_of(field: &Field, document: &Document) -> usize {
    let values = document.at(&field.path);
    let sizes = values.map(|value| if value.is_unread { usize::MAX } else { value.bytes.len() });
    sizes.fold(0, usize::saturating_add)
}

/// The text of a JSON value that suits a field.
fn json_text<'d>(field: &Field, value: &'d [u8]) -> Result<Cow<'d, [u8]>> {
    let text = match (value, field.kind) {
        ([b'"', ..], Type::Tag { .. } | Type::Text { .. } | Type::Geo) => json::string(value),
        ([b'-' | b'0'..=b'9', ..], Type::Tag { .. } | Type::Numeric) => Some(value.into()),
        (b"true" | b"false", Type::Tag { .. }) => Some(value.into()),
        _ => None,
    };
    text.map_or_else(|| invalid(format!("{} is no {}", shown(value), field.kind.name())), Ok)
}

/// What a value is sorted by.
pub(crate) fn sort_text(field: &Field, value: &[u8]) -> Vec<u8> {
    let keeps_case = field.has(Flag::Unnormalised) || field.has(Flag::CaseSensitive);
    if field.has(Flag::Sortable) && !keeps_case {
        text::lower(value.to_vec())
    } else {
        value.to_vec()
    }
}

impl Extracted {
    /// Adds when a field expires, or that it is missing.
    fn add_presence(&mut self, field: &Field, document: &Document) {
        match document.at(&field.path).next() {
            Some(value) => self.add_deadline(value.expire_ms, field.number),
            None if field.has(Flag::IndexMissing) => {
                self.add(term_entry(Kind::Missing, field.number, b""));
            }
            None => {}
        }
    }

    /// Returns what the field is sorted by.
    fn add_field(
        &mut self,
        definition: &Definition,
        field: &Field,
        document: &Document,
    ) -> Result<Option<Vec<u8>>> {
        if let Type::Vector(space) = &field.kind {
            for (position, vector) in definition.vectors(field, space, document).enumerate() {
                self.add_vector(field, space, position, &vector?);
            }
            return Ok(None);
        }
        let mut sorted_by = None;
        for value in definition.scalars(field, document) {
            let value = value?;
            sorted_by.get_or_insert_with(|| sort_text(field, &value));
            if !field.has(Flag::NoIndex) {
                self.add_value(definition, field, &value)?;
            }
        }
        Ok(sorted_by)
    }

    fn add_value(&mut self, definition: &Definition, field: &Field, value: &[u8]) -> Result<()> {
        let wrong = || Error::Invalid(format!("{} is no {}", shown(value), field.kind.name()));
        match field.kind {
            Type::Tag { separator } => {
                let tags = value.split(|byte| Some(*byte) == separator).map(<[u8]>::trim_ascii);
                for tag in tags.filter(|tag| !tag.is_empty() || field.has(Flag::IndexEmpty)) {
                    match field.has(Flag::CaseSensitive) {
                        true => self.add_term(Kind::Term, field, tag),
                        false => self.add_term(Kind::Term, field, &text::lower(tag.to_vec())),
                    }
                }
            }
            Type::Text { .. } if value.is_empty() && field.has(Flag::IndexEmpty) => {
                self.add_term(Kind::Term, field, b"");
            }
            Type::Text { .. } => self.add_text(definition, field, value),
            Type::Numeric => {
                let number = parse_double(value).ok_or_else(wrong)?;
                self.add_if_room(field, entry(Kind::Number, field.number, &encode_key(number)));
            }
            Type::Geo => {
                let Place { longitude, latitude } = Place::parse(value).ok_or_else(wrong)?;
                let body = [latitude, longitude].map(encode_key).concat();
                self.add_if_room(field, entry(Kind::Place, field.number, &body));
            }
            Type::Vector(_) => {}
        }
        Ok(())
    }

    fn add_text(&mut self, definition: &Definition, field: &Field, value: &[u8]) {
        let stemmer = (!field.has(Flag::NoStem)).then(|| definition.stemmer());
        for word in definition.words(value) {
            self.size.words = self.size.words.saturating_add(1);
            let entry = term_entry(Kind::Term, field.number, &word);
            let Some(frequency) = self.add_if_room(field, entry) else { continue };
            self.size.top_frequency = self.size.top_frequency.max(frequency);
            if let Some(stem) = stemmer.map(|it| text::stem(it, &word)).filter(|it| **it != word) {
                self.add_term(Kind::Stem, field, &stem);
            }
        }
    }

    fn add_vector(&mut self, field: &Field, space: &Space, position: usize, vector: &[f64]) {
        let position = u16::try_from(position).ok().filter(|_| self.codes.len() < MAX_VECTORS);
        let Some(position) = position else {
            self.add(oversized_entry(field.number));
            return;
        };
        let code = space.encode(vector);
        self.add(vector_entry(field.number, position, &code));
        self.codes.insert((field.number, position), code);
    }

    fn add_term(&mut self, kind: Kind, field: &Field, term: &[u8]) {
        self.add_if_room(field, term_entry(kind, field.number, term));
    }

    fn add_deadline(&mut self, expire_ms: u64, field: u16) {
        if expire_ms != 0 {
            let (time, slot) = (expire_ms.to_be_bytes(), self.size.slot.to_be_bytes());
            self.add([&[Kind::Deadline as u8][..], &time, &field.to_be_bytes(), &slot].concat());
        }
    }

    /// Like [`Extracted::add`], for a value of a field. Without room, the field is oversized.
    fn add_if_room(&mut self, field: &Field, entry: Vec<u8>) -> Option<u8> {
        if self.entries.len() < MAX_ENTRIES || self.entries.contains_key(&entry) {
            return Some(self.add(entry));
        }
        self.add(oversized_entry(field.number));
        None
    }

    /// Returns how often the document has the entry now.
    fn add(&mut self, entry: Vec<u8>) -> u8 {
        let frequency = self.entries.entry(entry).or_default();
        *frequency = frequency.saturating_add(1);
        *frequency
    }
}
