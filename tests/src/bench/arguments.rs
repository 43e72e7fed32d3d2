//! The command lines of the benchmarks and of `chaos`: values, and errors that name the option.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

/// The longest time that an option accepts.
const MAX_TIME: Duration = Duration::from_secs(7 * 86_400);

/// Parses the word that follows an option.
pub fn value<T, E: Display>(
    option: &str,
    words: &mut impl Iterator<Item = String>,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<T, String> {
    let text = words.next().ok_or_else(|| format!("{option} needs a value"))?;
    parse(&text).map_err(|error| format!("invalid {option} `{text}`: {error}"))
}

/// A number above zero.
pub fn positive<T: FromStr + Default + PartialOrd>(text: &str) -> Result<T, &'static str> {
    text.parse().ok().filter(|it| *it > T::default()).ok_or("expected a number above 0")
}

/// A factor for the sizes and times of a benchmark.
pub fn scale(text: &str) -> Result<f64, &'static str> {
    positive(text).ok().filter(|it| *it <= 1000.0).ok_or("expected a number above 0, up to 1000")
}

/// A time above zero. `unit` is that of a bare number.
pub fn time(text: &str, unit: Duration) -> Result<Duration, String> {
    match neokv_options::parse_duration(text, unit).map_err(|error| error.to_string())? {
        time if time.is_zero() || time > MAX_TIME => {
            Err("expected a time above 0, up to a week".into())
        }
        time => Ok(time),
    }
}

/// Some of the known names, separated by commas.
pub fn names(text: &str, known: &[&'static str]) -> Result<Vec<&'static str>, String> {
    let find = |name| known.iter().copied().find(|it| *it == name);
    let names: Option<_> = text.split(',').map(find).collect();
    names.ok_or_else(|| format!("expected some of {}", known.join(", ")))
}
