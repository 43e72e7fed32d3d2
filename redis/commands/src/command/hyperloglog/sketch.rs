//! The bytes of a HyperLogLog.
//!
//! ```text
//! "HYLL" · encoding (0 dense, 1 sparse) · 3 unused bytes · cached count · registers
//! ```
//!
//! The cached count has 8 bytes, little-endian, and is out of date if its top bit is set. Dense
//! registers have 6 bits each, and fill the bytes from the lowest bit up.

use super::sparse::{self, Raised};
use super::{REGISTERS, Registers, corrupt};
use crate::error::CommandError;

const HEADER_BYTES: usize = 16;
const DENSE_BYTES: usize = REGISTERS * 6 / 8;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;

/// The longest well-formed sketch: sparse, with a run of two bytes for every register.
pub(super) const MAX_BYTES: usize = HEADER_BYTES + 2 * REGISTERS;

/// A sparse sketch that would grow beyond this becomes dense. It is the default of Redis's
/// `hll-sparse-max-bytes`, and no setting here, because all replicas must agree.
const MAX_SPARSE_BYTES: usize = 3000;

/// Scanning this many bytes of a sparse sketch counts as one step of work.
const SPARSE_BYTES_PER_STEP: usize = 128;

/// A string with a valid header. Sparse registers are checked when they are used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sketch {
    header: [u8; HEADER_BYTES],
    body: Vec<u8>,
}

impl Sketch {
    pub fn empty() -> Sketch {
        Sketch { header: *b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0", body: sparse::empty() }
    }

    pub fn parse(bytes: &[u8]) -> Result<Sketch, CommandError> {
        match bytes.split_first_chunk::<HEADER_BYTES>() {
            Some((header @ [b'H', b'Y', b'L', b'L', encoding, ..], body))
                if *encoding == SPARSE || (*encoding == DENSE && body.len() == DENSE_BYTES) =>
            {
                if bytes.len() > MAX_BYTES {
                    return Err(corrupt());
                }
                Ok(Sketch { header: *header, body: body.to_vec() })
            }
            _ => {
                Err(CommandError::custom("WRONGTYPE Key is not a valid HyperLogLog string value."))
            }
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        [self.header.as_slice(), &self.body].concat()
    }

    /// The steps of work that it takes to find a register. A sparse sketch is scanned for it.
    pub fn steps_per_raise(&self) -> u64 {
        if self.is_dense() { 0 } else { (self.body.len() / SPARSE_BYTES_PER_STEP) as u64 }
    }

    pub fn is_dense(&self) -> bool {
        self.header[4] == DENSE
    }

    pub fn cached_count(&self) -> Option<i64> {
        Some(i64::from_le_bytes(*self.header.last_chunk()?)).filter(|count| *count >= 0)
    }

    pub fn forget_count(&mut self) {
        self.header[HEADER_BYTES - 1] |= 0x80;
    }

    /// Raises each of `registers` to this sketch's value.
    pub fn merge_into(&self, registers: &mut Registers) -> Result<(), CommandError> {
        if !self.is_dense() {
            return sparse::merge_into(&self.body, registers);
        }
        // Three bytes hold four registers.
        for (four, [a, b, c]) in registers.as_chunks_mut().0.iter_mut().zip(self.body.as_chunks().0)
        {
            let bits = u32::from_le_bytes([*a, *b, *c, 0]);
            let stored = [0, 6, 12, 18].map(|shift| (bits >> shift).to_le_bytes()[0] & 0x3f);
            let four: &mut [u8; 4] = four;
            four.iter_mut().zip(stored).for_each(|(value, stored)| *value = stored.max(*value));
        }
        Ok(())
    }

    pub fn make_dense(&mut self) -> Result<(), CommandError> {
        if !self.is_dense() {
            let mut registers = [0; REGISTERS];
            self.merge_into(&mut registers)?;
            self.header[4] = DENSE;
            self.body = vec![0; DENSE_BYTES];
            for (register, value) in registers.into_iter().enumerate() {
                dense_raise(&mut self.body, register, value);
            }
        }
        Ok(())
    }

    /// Raises a register to `value`. False if it was that high already.
    pub fn raise(&mut self, register: usize, value: u8) -> Result<bool, CommandError> {
        if !self.is_dense() {
            match sparse::raise(&mut self.body, register, value, MAX_SPARSE_BYTES - HEADER_BYTES)? {
                Raised::Done(is_changed) => return Ok(is_changed),
                Raised::NeedsDense => self.make_dense()?,
            }
        }
        Ok(dense_raise(&mut self.body, register, value))
    }
}

fn dense_get(body: &[u8], register: usize) -> u8 {
    let (at, shift) = (register * 6 / 8, register * 6 % 8);
    let byte = |at: usize| body.get(at).copied().unwrap_or(0);
    let [low, _] = (u16::from_le_bytes([byte(at), byte(at + 1)]) >> shift).to_le_bytes();
    low & 0x3f
}

fn dense_raise(body: &mut [u8], register: usize, value: u8) -> bool {
    let old = dense_get(body, register);
    if value > old {
        let flips = u16::from(old ^ value) << (register * 6 % 8);
        for (byte, flips) in body.iter_mut().skip(register * 6 / 8).zip(flips.to_le_bytes()) {
            *byte ^= flips;
        }
    }
    value > old
}
