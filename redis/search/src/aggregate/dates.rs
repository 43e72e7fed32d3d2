//! The functions for dates. A time is in seconds since 1970, and a date in UTC. What is neither
//! gives null, as in Redis.

use std::fmt::Write;

use chrono::format::{Parsed, StrftimeItems, parse_and_remainder};
use chrono::{DateTime, Datelike, NaiveDate, NaiveTime, Utc};

use super::functions::Arguments;
use crate::error::Result;
use crate::part::Cell;

/// In seconds.
pub(super) const MINUTE: i64 = 60;
pub(super) const HOUR: i64 = 60 * MINUTE;
pub(super) const DAY: i64 = 24 * HOUR;

/// The limit on a format, and so on the length of a date.
const MAX_FORMAT_BYTES: usize = 1024;

type Time = DateTime<Utc>;

/// Computes a number from the time in the first argument, which must not be negative.
pub(super) fn part_of(args: &Arguments<'_>, part: fn(Time) -> i64) -> Result<Cell> {
    let time = args.first_number().filter(|seconds| *seconds >= 0.0).and_then(time);
    Ok(time.map(|time| Cell::of_number(part(time) as f64)).unwrap_or_default())
}

/// Rounds down to a whole minute, hour or day.
pub(super) fn start_of(time: Time, period: i64) -> i64 {
    time.timestamp() - time.timestamp().rem_euclid(period)
}

pub(super) fn start_of_month(time: Time) -> i64 {
    start_of(time, DAY) - i64::from(time.day0()) * DAY
}

pub(super) fn days_since_sunday(time: Time) -> i64 {
    time.weekday().num_days_from_sunday().into()
}

/// `timefmt`: a time as `strftime` writes it.
pub(super) fn format(args: &Arguments<'_>) -> Result<Cell> {
    let pattern = args.text_or(1, "%FT%TZ");
    let text = args.first_number().and_then(time).and_then(|time| write(time, &pattern));
    Ok(text.map(Cell::of_text).unwrap_or_default())
}

/// `parsetime`: the time of a date as `strptime` reads it.
pub(super) fn parse(args: &Arguments<'_>) -> Result<Cell> {
    let seconds = read(&args.text(0)?, &args.text(1)?);
    Ok(seconds.map(|seconds| Cell::of_number(seconds as f64)).unwrap_or_default())
}

#[expect(clippy::cast_possible_truncation, reason = "it saturates beyond any date")]
fn time(seconds: f64) -> Option<Time> {
    DateTime::from_timestamp(seconds as i64, 0).filter(|_| !seconds.is_nan())
}

fn items(pattern: &[u8]) -> Option<StrftimeItems<'_>> {
    let pattern = str::from_utf8(pattern).ok().filter(|it| it.len() <= MAX_FORMAT_BYTES)?;
    Some(StrftimeItems::new_lenient(pattern))
}

fn write(time: Time, pattern: &[u8]) -> Option<String> {
    let mut text = String::new();
    write!(text, "{}", time.format_with_items(items(pattern)?)).ok()?;
    Some(text).filter(|text| !text.is_empty())
}

fn read(text: &[u8], pattern: &[u8]) -> Option<i64> {
    let mut fields = Parsed::new();
    parse_and_remainder(&mut fields, str::from_utf8(text).ok()?, items(pattern)?).ok()?;
    if let Some(seconds) = fields.timestamp() {
        return Some(seconds);
    }
    // What the pattern leaves out is as in C's empty `tm`: day 0 of January 1900.
    let short_year = fields.year_mod_100().map(|it| if it < 69 { 2000 + it } else { 1900 + it });
    let year = fields.year().or(short_year).unwrap_or(1900);
    let (month, day) = match fields.ordinal() {
        Some(day_of_year) => (1, day_of_year),
        None => (fields.month().unwrap_or(1), fields.day().unwrap_or(0)),
    };
    let month_start = NaiveDate::from_ymd_opt(year, month, 1)?.and_time(NaiveTime::MIN).and_utc();
    let hour = 12 * fields.hour_div_12().unwrap_or(0) + fields.hour_mod_12().unwrap_or(0);
    let seconds = (i64::from(day) - 1) * DAY
        + i64::from(hour) * HOUR
        + i64::from(fields.minute().unwrap_or(0)) * MINUTE
        + i64::from(fields.second().unwrap_or(0));
    Some(month_start.timestamp() + seconds)
}
