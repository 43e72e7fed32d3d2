//! Vectors in one byte per dimension.
//!
//! A code keeps the norm of its rounding error. By the Cauchy–Schwarz inequality, that bounds how
//! far an estimated distance is from the true one. So a scan of the codes knows which few original
//! vectors it must read for an exact result.
//!
//! Products are summed as integers, so every processor computes the same estimate.

use fearless_simd::{Level, dispatch};

use super::{Metric, Space, dot};

/// The scale, the norm and the error, before the dimensions.
const HEAD_BYTES: usize = 3 * size_of::<f64>();

/// The size of a row of codes, unless one code is larger.
const BLOCK_BYTES: usize = 32 << 10;

/// The same for a graph, which reads a whole row for each code that is not in its cache.
const GRAPH_BLOCK_BYTES: usize = 8 << 10;

/// Covers the rounding of doubles, as a share of the product of two norms.
const SLACK: f64 = 1e-9;

/// Fills the place of a document that has no vector. As a scale it is NaN.
pub(crate) const ABSENT: u8 = 0xff;

/// What is known about a vector besides its rounded dimensions.
#[derive(Clone, Copy)]
struct Head {
    /// What a rounded dimension is multiplied by.
    scale: f64,
    norm: f64,
    error: f64,
}

/// A stored vector.
#[derive(Clone, Copy)]
pub(crate) struct Code<'a> {
    head: Head,
    dimensions: &'a [u8],
}

/// A vector that is compared with many codes.
pub(crate) struct Probe {
    metric: Metric,
    head: Head,
    dimensions: Vec<i16>,
    level: Level,
}

/// A distance lies between these.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) low: f64,
    pub(crate) high: f64,
}

impl Bounds {
    /// The bounds on the smaller of two distances.
    pub(crate) fn nearer(self, other: Bounds) -> Bounds {
        Bounds { low: self.low.min(other.low), high: self.high.min(other.high) }
    }
}

impl Space {
    pub(crate) fn code_bytes(&self) -> usize {
        HEAD_BYTES + self.dimensions
    }

    pub(crate) fn codes_per_block(&self) -> u32 {
        let bytes = if self.has_graph { GRAPH_BLOCK_BYTES } else { BLOCK_BYTES };
        u32::try_from(bytes / self.code_bytes()).unwrap_or(1).max(1)
    }

    pub(crate) fn encode(&self, vector: &[f64]) -> Vec<u8> {
        let (Head { scale, norm, error }, dimensions) = self.round(vector, i8::MAX.into());
        let head = [scale, norm, error].into_iter().flat_map(f64::to_be_bytes);
        head.chain(dimensions.into_iter().map(|it| it.to_be_bytes()[1])).collect()
    }

    pub(crate) fn probe(&self, vector: &[f64]) -> Probe {
        // As fine as it can be without an overflow of the sum.
        let room = (i32::MAX as usize) / (i8::MAX as usize * self.dimensions);
        let (head, dimensions) = self.round(vector, i16::try_from(room).unwrap_or(i16::MAX));
        Probe { metric: self.metric, head, dimensions, level: Level::new() }
    }

    /// Rounds a vector to integers of at most `top`. For the cosine it is normalised first.
    #[expect(clippy::cast_possible_truncation, reason = "the quotients are at most `top`")]
    fn round(&self, vector: &[f64], top: i16) -> (Head, Vec<i16>) {
        let length = dot(vector, vector).sqrt();
        let unit = if self.metric == Metric::Cosine && length > 0.0 { length } else { 1.0 };
        let largest = vector.iter().fold(0.0, |most: f64, it| most.max(it.abs()));
        let (step, top) = ((largest / f64::from(top)).max(f64::MIN_POSITIVE), f64::from(top));
        let nearest = |it: &f64| (it / step + 0.5_f64.copysign(*it)).clamp(-top, top) as i16;
        let rounded = Vec::from_iter(vector.iter().map(nearest));
        let errors = vector.iter().zip(&rounded).map(|(it, near)| it - f64::from(*near) * step);
        let error = errors.map(|it| it * it).sum::<f64>().sqrt();
        (Head { scale: step / unit, norm: length / unit, error: error / unit }, rounded)
    }
}

impl<'a> Code<'a> {
    /// `None` if the place holds no vector.
    #[inline]
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Code<'a>> {
        let (head, dimensions) = bytes.split_first_chunk::<HEAD_BYTES>()?;
        let [scale, norm, error] = head.as_chunks().0.first_chunk()?.map(f64::from_be_bytes);
        (!scale.is_nan()).then_some(Code { head: Head { scale, norm, error }, dimensions })
    }

    pub(crate) fn to_probe(self, metric: Metric) -> Probe {
        let dimensions = self.dimensions.iter().map(|it| it.cast_signed().into()).collect();
        Probe { metric, head: self.head, dimensions, level: Level::new() }
    }
}

impl Probe {
    /// The estimated distance to a code.
    #[inline]
    pub(crate) fn estimate(&self, code: Code<'_>) -> f64 {
        let sum = dispatch!(self.level, _ => products(&self.dimensions, code.dimensions));
        let (ours, theirs) = (self.head, code.head);
        let product = f64::from(sum) * ours.scale * theirs.scale;
        match self.metric {
            Metric::L2 => ours.norm * ours.norm + theirs.norm * theirs.norm - 2.0 * product,
            Metric::Cosine | Metric::InnerProduct => 1.0 - product,
        }
    }

    /// The bounds on the true distance to a code.
    #[inline]
    pub(crate) fn bounds(&self, code: Code<'_>) -> Bounds {
        let (estimate, ours, theirs) = (self.estimate(code), self.head, code.head);
        let error = ours.norm * theirs.error + ours.error * (theirs.norm + theirs.error);
        let margin = match self.metric {
            Metric::L2 => 2.0 * error + SLACK * (ours.norm + theirs.norm).powi(2),
            Metric::Cosine | Metric::InnerProduct => {
                error + SLACK * (1.0 + ours.norm * theirs.norm)
            }
        };
        Bounds { low: estimate - margin, high: estimate + margin }
    }
}

/// The inner product. The compiler vectorises it for each instruction set of `dispatch!`.
#[inline(always)]
fn products(left: &[i16], right: &[u8]) -> i32 {
    let product = |(a, b): (&i16, &u8)| i32::from(*a).wrapping_mul(b.cast_signed().into());
    left.iter().zip(right).map(product).fold(0, i32::wrapping_add)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vector::{Element, METRICS};

    #[test]
    fn the_true_distance_is_within_the_bounds() {
        let mut random = fastrand::Rng::with_seed(1);
        for round in 0..3000 {
            let (metric, dimensions) = (METRICS[round % 3].1, [1, 2, 33, 700][round % 4]);
            let (element, has_graph) = (Element::Float64, false);
            let (degree, ef_construction, ef_runtime) = (0, 0, 0);
            let space = Space {
                element,
                dimensions,
                metric,
                has_graph,
                degree,
                ef_construction,
                ef_runtime,
                tuning: [None; 3],
            };
            let [query, stored] = [(); 2].map(|()| {
                let size = [0.0, 1e-20, 1.0, 1e20][random.usize(..4)];
                // Equal dimensions make the largest sums.
                let spread = f64::from(random.u8(..2));
                Vec::from_iter((0..dimensions).map(|_| size * (1.0 - spread * 2.0 * random.f64())))
            });
            let code = space.encode(&stored);
            let Bounds { low, high } = space.probe(&query).bounds(Code::decode(&code).unwrap());
            let exact = space.distance(&query, &stored);
            assert!(low <= exact && exact <= high, "{round}: {low} {exact} {high}");
        }
    }
}
