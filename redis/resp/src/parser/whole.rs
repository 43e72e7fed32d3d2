//! The usual case in one pass: a short array in canonical form that has arrived whole.
//!
//! It consumes nothing and reports no error unless all of that holds. Everything else is left to
//! the incremental parser, which defines what a command is.
//!
//! Without it, the pipelined row `get` of `make bench-cost` takes 7% more instructions.

use bytes::{Bytes, BytesMut};

use super::Parser;

/// Maximum arguments. It bounds the scratch space that an idle connection keeps.
const MAX_ARGS: usize = 32;

/// Maximum digits of a length.
const MAX_DIGITS: usize = 6;

impl Parser {
    /// Cuts a command off the front of `input`, into the empty `args`. False: nothing has changed.
    #[inline]
    pub(super) fn take_whole(&mut self, input: &mut BytesMut, args: &mut Vec<Bytes>) -> bool {
        let Some(length) = self.find_spans(input) else { return false };
        let command = input.split_to(length).freeze();
        args.extend(self.spans.iter().map(|span| command.slice(span.clone())));
        self.scanned = 0;
        true
    }

    /// Notes where the arguments are, and returns the length of the command.
    #[inline]
    fn find_spans(&mut self, input: &[u8]) -> Option<usize> {
        let (count, mut rest) = header(b'*', input)?;
        if self.unauthenticated || count == 0 || count > MAX_ARGS.min(self.limits.max_args) {
            return None;
        }
        self.spans.clear();
        for _ in 0..count {
            let (length, body) = header(b'$', rest)?;
            let start = input.len() - body.len();
            self.spans.push(start..start + length);
            rest = body.get(length + 2..)?;
        }
        // No part of a command is longer than all of it.
        let (length, limits) = (input.len() - rest.len(), &self.limits);
        let fits = length <= limits.max_bulk.min(limits.max_command);
        (fits && limits.max_inline > MAX_DIGITS + 2).then_some(length)
    }
}

/// Reads a line such as `$17`, and returns its number and what follows it.
#[inline]
fn header(kind: u8, input: &[u8]) -> Option<(usize, &[u8])> {
    let [first, digit @ b'0'..=b'9', rest @ ..] = input else { return None };
    let (mut number, mut rest) = (usize::from(digit - b'0'), rest);
    for _ in 0..MAX_DIGITS {
        match rest {
            [b'\r', b'\n', after @ ..] if *first == kind => return Some((number, after)),
            // A leading zero is an error.
            [digit @ b'0'..=b'9', after @ ..] if number > 0 => {
                (number, rest) = (number * 10 + usize::from(digit - b'0'), after);
            }
            _ => break,
        }
    }
    None
}
