//! The hybrid logical clock: 5 bits of era, 43 bits of milliseconds since 1970, then 16 bits of
//! counter, in one u64.
//!
//! ```text
//! hlc  018bcfe568000003
//!      018bcfe56800      = 1 700 000 000 000 ms = 2023-11-14T22:13:20Z
//!                  0003  = third step after the first of that millisecond
//! ```
//!
//! The leader stamps every log entry with `max(last stamp + commands in the entry, now << 16)`. So
//! stamps grow strictly within a Region even if a clock stands still or goes back, they follow real
//! time closely enough for expiry, and they give collections versions that are never used twice.
//! Two stamps compare as plain numbers.
//!
//! # Eras
//!
//! A wrong wall clock can carry a Region years ahead, and stamps cannot go back. So the five
//! highest bits count *eras*, and only the 43 below them are milliseconds. A rewind starts the next
//! era at the right time: stamps still grow, while the time that decides expiry goes back.

/// Bits of the counter.
pub const COUNTER_BITS: u32 = 16;

/// Bits of the milliseconds. Linux cannot set its clock beyond them.
const MS_BITS: u32 = 43;

/// Position of the era in a stamp.
const ERA_SHIFT: u32 = MS_BITS + COUNTER_BITS;

/// The last era, and so the number of times that a clock can be rewound. Peers refuse later stamps.
pub const MAX_ERA: u64 = 7;

/// A clock that is ahead by less is not rewound: it catches up by itself, and eras are few.
pub const MIN_REWIND_MS: u64 = 60_000;

/// The greatest number of milliseconds that a stamp is made from: in the year 2246. The rest of the
/// era has room for more commands than a Region ever sees.
pub const MAX_MS: u64 = (1 << MS_BITS) - (1 << 36);

/// The first stamp of a millisecond. Milliseconds beyond [`MAX_MS`] count as [`MAX_MS`].
pub fn from_ms(ms: u64) -> u64 {
    ms.min(MAX_MS) << COUNTER_BITS
}

/// The milliseconds since 1970 of a stamp.
pub fn ms(hlc: u64) -> u64 {
    (hlc >> COUNTER_BITS) & ((1 << MS_BITS) - 1)
}

/// How often the clock that made a stamp has been rewound.
pub fn era(hlc: u64) -> u64 {
    hlc >> ERA_SHIFT
}

/// The first stamp of a millisecond, in the era of `hlc`.
pub fn in_era_of(hlc: u64, ms: u64) -> u64 {
    (era(hlc) << ERA_SHIFT) | from_ms(ms)
}

/// The stamp that rewinds a clock at `hlc` to `ms`; `None` if no era is left.
pub fn rewind(hlc: u64, ms: u64) -> Option<u64> {
    (era(hlc) < MAX_ERA).then(|| in_era_of(hlc + (1 << ERA_SHIFT), ms))
}

/// The clock of two merged Regions: not behind either of them, as a stamp or as a time.
pub fn merge(one: u64, other: u64) -> u64 {
    let (low, high) = (one.min(other), one.max(other));
    // A stamp of a later era is greater, and its time may still be earlier.
    high.max(in_era_of(high, ms(low)))
}

/// The counter of a stamp.
pub fn counter(hlc: u64) -> u64 {
    hlc & ((1 << COUNTER_BITS) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts() {
        let stamp = from_ms(1_700_000_000_000) + 3;
        assert_eq!(stamp, 0x018b_cfe5_6800_0003);
        assert_eq!((ms(stamp), counter(stamp)), (1_700_000_000_000, 3));
        assert_eq!(from_ms(u64::MAX), from_ms(MAX_MS));
        assert_eq!(ms(from_ms(u64::MAX)), MAX_MS);
        // The counter runs over into the milliseconds: still growing.
        assert_eq!(from_ms(5) + 65536, from_ms(6));
    }

    #[test]
    fn a_rewind_takes_time_back_and_stamps_forward() {
        let mut stamp = from_ms(MAX_MS) + 9;
        for expected in 1..=MAX_ERA {
            let rewound = rewind(stamp, 1_700_000_000_000).unwrap();
            assert!(rewound > stamp);
            assert_eq!((era(rewound), ms(rewound)), (expected, 1_700_000_000_000));
            stamp = in_era_of(rewound, u64::MAX);
        }
        assert_eq!(rewind(stamp, 0), None);
        assert_eq!(rewind(0, 1_700_000_000_000), Some(0x098b_cfe5_6800_0000));
    }

    #[test]
    fn a_merged_clock_has_the_later_era_and_the_later_time() {
        let (plain, rewound) = (from_ms(9000) + 3, rewind(0, 5000).unwrap());
        assert_eq!(merge(plain, from_ms(10)), plain);
        assert_eq!((era(merge(plain, rewound)), ms(merge(plain, rewound))), (1, 9000));
    }
}
