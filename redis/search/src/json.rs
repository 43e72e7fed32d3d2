//! Reading the JSON values of a document, without building a tree.
//!
//! A tree takes up to a hundred times the memory of its text, and a document may have 16 MiB.

use std::borrow::Cow;

use bytes::Bytes;
use serde::de::IgnoredAny;

use crate::source::Document;

impl Document {
    /// The matches of a JSONPath.
    pub(crate) fn matches<'d>(&'d self, path: &'d str) -> impl Iterator<Item = &'d [u8]> {
        self.at(path).flat_map(|value| value.bytes.split(|byte| *byte == b'\n'))
    }

    /// The first of them.
    pub(crate) fn first_match(&self, path: &str) -> Option<Bytes> {
        let lines = &self.at(path).next()?.bytes;
        Some(match lines.iter().position(|byte| *byte == b'\n') {
            // A copy, so that it does not keep the others in memory.
            Some(end) => Bytes::copy_from_slice(lines.get(..end)?),
            None => lines.clone(),
        })
    }

    /// All of them, as an array.
    pub(crate) fn all_matches(&self, path: &str) -> Bytes {
        let bytes = self.at(path).map(|value| value.bytes.len() + 1).sum::<usize>();
        let mut array = Vec::with_capacity(bytes + 1);
        for found in self.matches(path) {
            array.push(if array.is_empty() { b'[' } else { b',' });
            array.extend_from_slice(found);
        }
        array.push(b']');
        array.into()
    }
}

/// The elements of an array, or else the value itself.
pub(crate) fn flatten(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    let (single, mut elements) = match value {
        [b'[', elements @ .., b']'] => (None, elements),
        other => (Some(other), &[][..]),
    };
    single.into_iter().chain(std::iter::from_fn(move || take_element(&mut elements)))
}

/// Takes the first element and its comma. Text that is not JSON makes one element.
fn take_element<'a>(elements: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut values = serde_json::Deserializer::from_slice(elements).into_iter::<IgnoredAny>();
    let length = values.next()?.map_or(elements.len(), |_| values.byte_offset());
    let element = elements.split_off(..length)?;
    elements.split_off_first();
    Some(element)
}

/// The content of a string, without its escapes. `None` for any other value.
pub(crate) fn string(value: &[u8]) -> Option<Cow<'_, [u8]>> {
    match value {
        [b'"', content @ .., b'"'] if !content.contains(&b'\\') => Some(content.into()),
        [b'"', ..] => Some(serde_json::from_slice::<String>(value).ok()?.into_bytes().into()),
        _ => None,
    }
}

/// A value as a client gets it, and whether it may be a number. `None` for null.
pub(crate) fn scalar(json: Bytes) -> Option<(Bytes, bool)> {
    match &json[..] {
        b"null" => None,
        b"true" => Some(("1".into(), true)),
        b"false" => Some(("0".into(), true)),
        [b'"', ..] => Some((string(&json)?.into_owned().into(), false)),
        _ => Some((json, true)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_array_is_cut_only_at_its_own_commas() {
        let cut = |text: &'static str| {
            Vec::from_iter(flatten(text.as_bytes()).map(|it| str::from_utf8(it).unwrap()))
        };
        let expected = ["-1.5", r#""a,\"]""#, "[2,3]", r#"{"b":4,"c":5}"#, "null"];
        assert_eq!(cut(r#"[-1.5,"a,\"]",[2,3],{"b":4,"c":5},null]"#), expected);
        assert_eq!(cut("[]"), [""; 0]);
        assert_eq!(cut(r#""[1,2]""#), [r#""[1,2]""#]);
        assert_eq!(cut("[1,?,2]"), ["1", "?,2"]);
    }
}
