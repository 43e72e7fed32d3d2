//! Vectors: their types and distances, their [`code`]s, and the [`graph`] of an `HNSW` field.

pub(crate) mod code;
pub(crate) mod graph;
pub(crate) mod nodes;

use half::{bf16, f16};

use crate::error::{Result, invalid, unsupported};
use crate::words::{Words, named, upper};

const MAX_DIMENSIONS: usize = 32_768;

/// How the numbers of a vector are stored in a hash or sent in a query. All are little-endian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Element {
    Float16,
    BFloat16,
    Float32,
    Float64,
    Int8,
    Uint8,
}

pub(crate) const ELEMENTS: [(&str, Element); 6] = [
    ("FLOAT16", Element::Float16),
    ("BFLOAT16", Element::BFloat16),
    ("FLOAT32", Element::Float32),
    ("FLOAT64", Element::Float64),
    ("INT8", Element::Int8),
    ("UINT8", Element::Uint8),
];

/// The distance between two vectors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    /// One minus the cosine.
    Cosine,
    /// One minus the inner product.
    InnerProduct,
    /// The square of the Euclidean distance.
    L2,
}

pub(crate) const METRICS: [(&str, Metric); 3] =
    [("COSINE", Metric::Cosine), ("IP", Metric::InnerProduct), ("L2", Metric::L2)];

/// The options that only tune Redis, as FT.INFO names them.
pub(crate) const TUNING: [&str; 3] = ["initial_cap", "block_size", "epsilon"];

/// The options of a vector field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Space {
    pub(crate) element: Element,
    pub(crate) dimensions: usize,
    pub(crate) metric: Metric,
    pub(crate) has_graph: bool,
    /// `M`: the neighbours of a vector in the upper layers. The lowest has twice as many.
    pub(crate) degree: usize,
    pub(crate) ef_construction: usize,
    pub(crate) ef_runtime: usize,
    /// The values of [`TUNING`].
    pub(crate) tuning: [Option<f64>; 3],
}

impl Space {
    /// Parses what follows the word VECTOR.
    pub(crate) fn parse(words: &mut Words<'_>) -> Result<Space> {
        let has_graph = match upper(words.word("VECTOR")?).as_str() {
            "FLAT" => false,
            "HNSW" => true,
            other => return unsupported(other),
        };
        let mut options = words.counted("VECTOR")?;
        let (mut element, mut dimensions, mut metric) = (None, None, None);
        let (mut degree, mut ef_construction, mut ef_runtime) = (16, 200, 10);
        let mut tuning = [None; 3];
        while let Some(option) = options.keyword() {
            let mut up_to = |low: usize, high: usize| match options.number(&option)? {
                number if (low..=high).contains(&number) => Ok(number),
                _ => invalid(format!("{option} must be {low} to {high}")),
            };
            match option.as_str() {
                "DIM" => dimensions = Some(up_to(1, MAX_DIMENSIONS)?),
                "M" if has_graph => degree = up_to(2, 256)?,
                "EF_CONSTRUCTION" if has_graph => ef_construction = up_to(1, 4096)?,
                "EF_RUNTIME" if has_graph => ef_runtime = up_to(1, crate::limits::MAX_RESULTS)?,
                "TYPE" => element = Some(one_of(&ELEMENTS, options.text(&option)?)?),
                "DISTANCE_METRIC" => metric = Some(one_of(&METRICS, options.text(&option)?)?),
                // Nothing is allocated in advance, and a range query is exact.
                "INITIAL_CAP" => tuning[0] = Some(options.number(&option)?),
                "BLOCK_SIZE" => tuning[1] = Some(options.number(&option)?),
                "EPSILON" => tuning[2] = Some(options.number(&option)?),
                other => return unsupported(other),
            }
        }
        let (Some(element), Some(dimensions), Some(metric)) = (element, dimensions, metric) else {
            return invalid("a vector field needs TYPE, DIM and DISTANCE_METRIC");
        };
        Ok(Space {
            element,
            dimensions,
            metric,
            has_graph,
            degree,
            ef_construction,
            ef_runtime,
            tuning,
        })
    }

    /// Decodes a vector from its bytes.
    pub(crate) fn decode(&self, blob: &[u8]) -> Result<Vec<f64>> {
        match self.element {
            Element::Float16 => self.elements(blob, |it| f16::from_le_bytes(it).to_f64()),
            Element::BFloat16 => self.elements(blob, |it| bf16::from_le_bytes(it).to_f64()),
            Element::Float32 => self.elements(blob, |it| f32::from_le_bytes(it).into()),
            Element::Float64 => self.elements(blob, f64::from_le_bytes),
            Element::Int8 => self.elements(blob, |it| i8::from_le_bytes(it).into()),
            Element::Uint8 => self.elements(blob, |[it]| it.into()),
        }
    }

    fn elements<const N: usize>(
        &self,
        blob: &[u8],
        one: impl Fn([u8; N]) -> f64,
    ) -> Result<Vec<f64>> {
        let (found, expected) = (blob.len(), self.dimensions * N);
        if found != expected {
            return invalid(format!("the vector has a blob size of {found}, expected {expected}"));
        }
        finite(blob.as_chunks().0.iter().map(|it| one(*it)).collect())
    }

    /// Decodes a JSON array. Its numbers are rounded to the field's type, as those of a query are.
    #[expect(clippy::cast_possible_truncation, reason = "rounding is the purpose")]
    pub(crate) fn decode_json(&self, text: &[u8]) -> Result<Vec<f64>> {
        // Counted first, because a number takes four times the memory of its shortest text.
        let has_length = text.iter().filter(|byte| **byte == b',').count() + 1 == self.dimensions;
        let parsed = has_length.then(|| serde_json::from_slice::<Vec<f64>>(text).ok()).flatten();
        let Some(numbers) = parsed.filter(|numbers| !numbers.is_empty()) else {
            return invalid(format!("the vector is no array of {} numbers", self.dimensions));
        };
        let integer = |number: f64, low: f64| match (low..low + 256.0).contains(&number) {
            true => number.trunc(),
            false => f64::NAN,
        };
        let round = |number: f64| match self.element {
            Element::Float16 => f16::from_f64(number).to_f64(),
            Element::BFloat16 => bf16::from_f64(number).to_f64(),
            Element::Float32 => (number as f32).into(),
            Element::Float64 => number,
            Element::Int8 => integer(number, -128.0),
            Element::Uint8 => integer(number, 0.0),
        };
        finite(numbers.into_iter().map(round).collect())
    }

    /// The exact distance. That of equal vectors is exactly 0, except for the inner product.
    pub(crate) fn distance(&self, left: &[f64], right: &[f64]) -> f64 {
        match self.metric {
            Metric::L2 => left.iter().zip(right).map(|(a, b)| (a - b) * (a - b)).sum(),
            Metric::InnerProduct => 1.0 - dot(left, right),
            Metric::Cosine => match (dot(left, left) * dot(right, right)).sqrt() {
                0.0 => 1.0,
                norms => (1.0 - dot(left, right) / norms).clamp(0.0, 2.0),
            },
        }
    }
}

fn one_of<T: Copy>(table: &[(&str, T)], name: &str) -> Result<T> {
    named(table, name).map_or_else(|| unsupported(name), Ok)
}

pub(crate) fn dot(left: &[f64], right: &[f64]) -> f64 {
    left.iter().zip(right).map(|(a, b)| a * b).sum()
}

/// Below this bound, no product of two squared norms overflows.
const MAX_ELEMENT: f64 = 1e70;

fn finite(vector: Vec<f64>) -> Result<Vec<f64>> {
    match vector.iter().all(|number| number.abs() <= MAX_ELEMENT) {
        true => Ok(vector),
        false => invalid("the vector has a number that is NaN, infinite or out of range"),
    }
}
