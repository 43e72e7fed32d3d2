//! The settings of a new filter, from the words of BF.RESERVE and BF.INSERT.

use neokv_encoding::bloom::{CAPACITIES, ERROR_RATES, Filter, MAX_EXPANSION};

use crate::command::{Args, args};
use crate::error::{CommandError, shown};
use crate::number;

#[derive(Clone, Copy)]
pub(super) struct Settings {
    error_rate: f64,
    capacity: u64,
    /// 0 if the filter does not scale.
    expansion: u16,
}

impl Settings {
    /// Those of Redis. Apply uses them, so changing one needs a format level.
    pub(super) const DEFAULT: Settings = Settings { error_rate: 0.01, capacity: 100, expansion: 2 };

    pub(super) fn of_reserve(args: &Args) -> Result<Settings, CommandError> {
        let error_rate = error_rate(args::get(args, 2)?)?;
        let capacity = capacity(args::get(args, 3)?)?;
        let mut factor = None;
        let mut scales = true;
        let mut words = args::rest(args, 4).iter();
        while let Some(word) = words.next() {
            if args::is(word, "EXPANSION") {
                let value = words.next().ok_or_else(|| CommandError::custom("ERR no expansion"))?;
                factor = Some(expansion(value)?);
            } else if args::is(word, "NONSCALING") {
                scales = false;
            } else {
                return Err(unknown(word));
            }
        }
        let expansion = match factor {
            _ if scales => factor.unwrap_or(Settings::DEFAULT.expansion),
            None | Some(0) => 0,
            Some(_) => return Err(CommandError::custom("ERR Nonscaling filters cannot expand")),
        };
        Ok(Settings { error_rate, capacity, expansion })
    }

    /// An empty filter with these settings.
    pub(super) fn filter(self) -> Filter {
        let filter = Filter::new(self.error_rate, self.capacity, self.expansion);
        filter.expect("each setting was checked when it was parsed")
    }
}

/// A call of BF.INSERT.
pub(super) struct Insert<'a> {
    /// `None` if the filter must exist.
    pub(super) settings: Option<Settings>,
    pub(super) items: &'a Args,
}

impl<'a> Insert<'a> {
    pub(super) fn parse(args: &'a Args) -> Result<Insert<'a>, CommandError> {
        let too_few = || CommandError::WrongArity("bf.insert");
        let mut settings = Settings::DEFAULT;
        let mut is_sized = false;
        let mut creates = true;
        let mut scales = true;
        let mut words = args::rest(args, 2).iter();
        loop {
            let word = words.next().ok_or_else(too_few)?;
            if args::is(word, "ITEMS") {
                break;
            } else if args::is(word, "ERROR") {
                settings.error_rate = error_rate(words.next().ok_or_else(too_few)?)?;
                is_sized = true;
            } else if args::is(word, "CAPACITY") {
                settings.capacity = capacity(words.next().ok_or_else(too_few)?)?;
                is_sized = true;
            } else if args::is(word, "EXPANSION") {
                settings.expansion = expansion(words.next().ok_or_else(too_few)?)?;
            } else if args::is(word, "NOCREATE") {
                creates = false;
            } else if args::is(word, "NONSCALING") {
                scales = false;
            } else {
                return Err(unknown(word));
            }
        }
        let items = words.as_slice();
        if items.is_empty() {
            return Err(too_few());
        }
        if is_sized && !creates {
            let text = "ERR NOCREATE cannot be combined with CAPACITY or ERROR";
            return Err(CommandError::custom(text));
        }
        if !scales {
            settings.expansion = 0;
        }
        Ok(Insert { settings: creates.then_some(settings), items })
    }
}

fn unknown(word: &[u8]) -> CommandError {
    CommandError::custom(format!("ERR unknown argument '{}'", shown(word)))
}

fn error_rate(word: &[u8]) -> Result<f64, CommandError> {
    let rate = number::float(word).map_err(|_| CommandError::custom("ERR bad error rate"))?;
    let least = *ERROR_RATES.start();
    if !(least..1.0).contains(&rate) {
        let text = format!("ERR error rate must be in the range [{least:e}, 1)");
        return Err(CommandError::custom(text));
    }
    // As in Redis, a higher rate is accepted, and the filter is better than it has to be.
    Ok(rate.min(*ERROR_RATES.end()))
}

fn capacity(word: &[u8]) -> Result<u64, CommandError> {
    let number = number::integer(word).map_err(|_| CommandError::custom("ERR bad capacity"))?;
    u64::try_from(number).ok().filter(|it| CAPACITIES.contains(it)).ok_or_else(|| {
        let most = CAPACITIES.end();
        CommandError::custom(format!("ERR capacity must be in the range [1, {most}]"))
    })
}

fn expansion(word: &[u8]) -> Result<u16, CommandError> {
    let number = number::integer(word).map_err(|_| CommandError::custom("ERR bad expansion"))?;
    u16::try_from(number).ok().filter(|it| *it <= MAX_EXPANSION).ok_or_else(|| {
        CommandError::custom(format!("ERR expansion must be in the range [0, {MAX_EXPANSION}]"))
    })
}
