//! The arithmetic of HyperLogLog: Austin Appleby's MurmurHash64A, and Otmar Ertl's estimator, which
//! works on the histogram of the registers.
//!
//! Only operations that IEEE 754 defines exactly are used, so every platform gets the same count.

use super::{REGISTERS, Registers};

/// The bits of a hash that select the register.
const INDEX_BITS: u32 = REGISTERS.ilog2();
/// The value of a register when all other bits of a hash are zero.
const MAX_VALUE: u8 = 51;
/// Redis's seed. With another one, sketches of the two servers could not be merged.
const SEED: u64 = 0xadc8_3b19;

/// The register of an element, and the value to which the element raises it.
pub(super) fn observe(element: &[u8]) -> (usize, u8) {
    let hash = murmur(element);
    let register = usize::try_from(hash % (1 << INDEX_BITS)).unwrap_or(0);
    let value = u8::try_from((hash >> INDEX_BITS).trailing_zeros() + 1).unwrap_or(MAX_VALUE);
    (register, value.min(MAX_VALUE))
}

fn murmur(bytes: &[u8]) -> u64 {
    let multiply = |number: u64| number.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |number: u64| number ^ (number >> 47);
    let mut hash = SEED ^ multiply(bytes.len() as u64);
    for block in bytes.chunks(8) {
        let word = block.iter().rev().fold(0, |word, byte| (word << 8) | u64::from(*byte));
        let word = if block.len() == 8 { multiply(fold(multiply(word))) } else { word };
        hash = multiply(hash ^ word);
    }
    fold(multiply(fold(hash)))
}

/// The estimated number of distinct elements.
pub(super) fn count(registers: &Registers) -> i64 {
    // Neighbours often have the same value. With one histogram each would wait for the one before.
    let mut histograms = [[0u32; 64]; 4];
    for four in registers.as_chunks::<4>().0 {
        for (histogram, value) in histograms.iter_mut().zip(four) {
            if let Some(count) = histogram.get_mut(usize::from(*value)) {
                *count += 1;
            }
        }
    }
    let with = |value: u8| {
        f64::from(histograms.iter().filter_map(|it| it.get(usize::from(value))).sum::<u32>())
    };
    let all = f64::from(1u32 << INDEX_BITS);
    let saturated = all * tau((all - with(MAX_VALUE)) / all);
    let sum = (1..MAX_VALUE).rev().fold(saturated, |sum, value| (sum + with(value)) * 0.5);
    let sum = sum + all * sigma(with(0) / all);
    let estimate = (0.5 / std::f64::consts::LN_2 * all * all / sum).round();
    // Only forged registers are out of range. They get the answer of Redis on x86.
    #[expect(clippy::cast_possible_truncation, reason = "a whole number within the range")]
    let count = if estimate < i64::MAX as f64 { estimate as i64 } else { i64::MIN };
    count
}

/// The correction for the share `x` of registers that are zero.
fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut sum, mut weight) = (x, 1.0);
    loop {
        x *= x;
        let next = sum + x * weight;
        if next == sum {
            return sum;
        }
        (sum, weight) = (next, weight * 2.0);
    }
}

/// The correction for the share `x` of registers that are not saturated.
fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut sum, mut weight) = (1.0 - x, 0.5);
    loop {
        x = x.sqrt();
        let next = sum - (1.0 - x) * (1.0 - x) * weight;
        if next == sum {
            return sum / 3.0;
        }
        (sum, weight) = (next, weight * 0.5);
    }
}
