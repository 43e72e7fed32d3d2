//! A moment in time, as people and other programs write it.
//!
//! Nothing is guessed: a wrong zone would restore the wrong hour without any error.

use chrono::NaiveDateTime;
use neokv_encoding::journal::Id;

use crate::error::CliError;

/// The end of the year 2199, which a change ID can still hold.
const MAX_MS: u64 = 7_258_118_400_000;

/// Hours east of UTC. Names with several meanings, such as CST, IST and PST, are left out.
const ZONES: [(&str, i64); 13] = [
    ("Z UT UTC GMT WET", 0),
    ("CET WEST", 1),
    ("CEST EET SAST", 2),
    ("EEST MSK", 3),
    ("HKT SGT AWST", 8),
    ("JST KST", 9),
    ("AEST", 10),
    ("AEDT", 11),
    ("NZST", 12),
    ("NZDT", 13),
    ("EDT", -4),
    ("EST", -5),
    ("PDT", -7),
];

/// Layouts without the zone and the weekday. `@` stands for one of [`CLOCKS`].
const DATES: [&str; 7] = [
    "%Y-%m-%dT@",
    "%Y-%m-%d @",
    "%Y/%m/%d @",
    "%B %d @ %Y",
    "%d %B @ %Y",
    "%d %B %Y @",
    "%B %d %Y @",
];
const CLOCKS: [&str; 4] = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S%.f %p", "%I:%M %p"];

/// Why a text is no moment.
#[derive(Debug, PartialEq, Eq)]
enum Flaw {
    NoZone,
    Zone(String),
    DateOrder,
    Range,
    Unknown,
}

/// Reads a time as milliseconds since 1970. Smaller fractions are dropped.
pub(crate) fn parse(text: &str, now_ms: u64) -> Result<u64, CliError> {
    read(text.trim(), now_ms).map_err(|flaw| {
        let add_zone = "end it with Z for UTC, or with an offset such as +01:00";
        let forms = "2026-12-31T14:05:00Z, \"2026-12-31 15:05 +01:00\", \"10 minutes ago\", Unix \
                     seconds or milliseconds, or the ID of a change";
        let (what, why, hint) = match flaw {
            Flaw::NoZone => ("ambiguous", "it has no time zone".into(), add_zone),
            Flaw::Zone(name) => {
                ("ambiguous", format!("the zone {name} is unknown or not unique"), add_zone)
            }
            Flaw::DateOrder => (
                "ambiguous",
                "the order of day and month differs between countries".into(),
                "write year-month-day, as in 2026-12-31T14:05:00Z",
            ),
            Flaw::Range => ("invalid", "it is not between 1970 and 2199".into(), forms),
            Flaw::Unknown => {
                ("invalid", "expected an existing date, a time of day and a zone".into(), forms)
            }
        };
        CliError::usage(format!("{what} time {text:?}"), why, hint)
    })
}

/// The ID of a change, if that is what the text is.
pub(crate) fn change_id(text: &str) -> Option<Id> {
    let text = text.trim();
    text.split_once('-').filter(|(ms, _)| ms.len() == 13).and_then(|_| text.parse().ok())
}

fn read(text: &str, now_ms: u64) -> Result<u64, Flaw> {
    let lower = text.to_ascii_lowercase();
    let ms = if lower == "now" {
        now_ms
    } else if let Some(span) = lower.strip_suffix("ago").and_then(|it| text.get(..it.len())) {
        // "10M" would be months.
        let has_months = span.split(|it: char| !it.is_alphabetic()).any(|unit| unit == "M");
        let span = (!has_months).then_some(span.trim()).ok_or(Flaw::Unknown)?;
        let span = humantime::parse_duration(&span.to_ascii_lowercase()).or(Err(Flaw::Unknown))?;
        let span = u64::try_from(span.as_millis()).ok();
        span.and_then(|span| now_ms.checked_sub(span)).ok_or(Flaw::Range)?
    } else if let Some(ms) = change_id(text).map(|id| id.position.ms()).or_else(|| unix(text)) {
        ms
    } else {
        calendar(&text.to_ascii_uppercase())?
    };
    if ms < MAX_MS { Ok(ms) } else { Err(Flaw::Range) }
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// From 2001 on, seconds have 10 digits and milliseconds 13. So `20261231` is neither.
fn unix(text: &str) -> Option<u64> {
    let text = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_unix = matches!(whole.len(), 10 | 13) && is_digits(whole) && is_digits(fraction);
    format!("{whole}{fraction}000").get(..13).filter(|_| is_unix)?.parse().ok()
}

fn calendar(text: &str) -> Result<u64, Flaw> {
    // As in the name of a manifest.
    if let Ok(time) = NaiveDateTime::parse_from_str(text, "%Y%m%dT%H%M%SZ") {
        return in_utc(time, 0);
    }
    let date: Vec<&str> = text.split([' ', '/', '.', '-']).take(2).collect();
    if date.len() == 2 && date.iter().all(|it| matches!(it.len(), 1 | 2) && is_digits(it)) {
        return Err(Flaw::DateOrder);
    }
    let text = text.replace(", ", " ").replace(',', ".");
    let (local, zones) = split_zones(&text);
    let layouts = DATES.iter().flat_map(|date| CLOCKS.map(|clock| date.replace('@', clock)));
    let mut layouts = layouts.flat_map(|layout| [format!("%A {layout}"), layout]);
    let time = layouts.find_map(|layout| NaiveDateTime::parse_from_str(&local, &layout).ok());
    let time = time.ok_or(Flaw::Unknown)?;
    let minutes = match zones[..] {
        [] => return Err(Flaw::NoZone),
        [zone] => offset(zone).or_else(|| named(zone)),
        ["UTC" | "GMT", zone] => offset(zone),
        // Go prints the offset and then the name.
        [zone, name] if offset(name).is_none() => offset(zone),
        _ => None,
    };
    in_utc(time, minutes.ok_or_else(|| Flaw::Zone(zones.join(" ")))?)
}

fn in_utc(time: NaiveDateTime, minutes_east: i64) -> Result<u64, Flaw> {
    u64::try_from(time.and_utc().timestamp_millis() - minutes_east * 60_000).or(Err(Flaw::Range))
}

/// Takes out the words that follow the time of day, and are neither a year nor AM or PM.
fn split_zones(text: &str) -> (String, Vec<&str>) {
    let clock = text.find(':').unwrap_or(text.len());
    let is_clock = |it: char| it.is_ascii_digit() || matches!(it, ':' | '.');
    let rest = text.get(clock..).unwrap_or_default().trim_start_matches(is_clock);
    let (kept, zones): (Vec<_>, Vec<_>) =
        rest.split_whitespace().partition(|it| is_digits(it) || matches!(*it, "AM" | "PM"));
    let head = text.strip_suffix(rest).unwrap_or_default();
    (head.split_whitespace().chain(kept).collect::<Vec<_>>().join(" "), zones)
}

/// Minutes east of UTC, from `+01:00`, `-0530`, `+01` or `UTC+1`.
fn offset(zone: &str) -> Option<i64> {
    let zone = ["UTC", "GMT"].iter().find_map(|name| zone.strip_prefix(name)).unwrap_or(zone);
    let (sign, digits) = zone.split_at_checked(1).filter(|(sign, _)| matches!(*sign, "+" | "-"))?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "00"),
    };
    let number =
        |text: &str, max| text.parse::<i64>().ok().filter(|it| is_digits(text) && *it <= max);
    let east: i64 = number(hours, 14_i64)? * 60 + number(minutes, 59)?;
    (minutes.len() == 2).then_some(if sign == "-" { -east } else { east })
}

fn named(zone: &str) -> Option<i64> {
    let known = ZONES.iter().find(|(names, _)| names.split(' ').any(|name| name == zone));
    known.map(|(_, hours)| hours * 60)
}

#[cfg(test)]
mod tests {
    use super::{Flaw, read};

    /// 2026-12-31T14:05:00Z.
    const THEN: u64 = 1_798_725_900_000;
    const NOW: u64 = THEN + 600_000;

    #[test]
    fn times_are_read_as_people_and_programs_write_them() {
        for text in [
            "2026-12-31T14:05:00Z",
            "2026-12-31t14:05z",
            "2026-12-31 14:05:00 UTC",
            "2026/12/31 2:05pm utc",
            "2026-12-31 15:05+01",
            "2026-12-31 15:05 UTC+1",
            "2026-12-31T08:35:00-05:30",
            "2027-01-01 03:05 +1300",
            "2026-12-31 22:05:00 +0800 CST",
            "20261231T140500Z",
            "Thu Dec 31 14:05:00 UTC 2026",
            "Thu Dec 31 03:05:00 PM CET 2026",
            "Thu 31 Dec 14:05:00 GMT 2026",
            "Fri Jan  1 03:05:00 NZDT 2027",
            "Thu, 31 Dec 2026 09:05:00 -0500",
            "December 31, 2026 14:05 UTC",
            "1798725900",
            "@1798725900",
            "1798725900000",
            "1798725900000-36028797018963969",
            "10 minutes ago",
            "9m 60s ago",
        ] {
            assert_eq!(read(text, NOW), Ok(THEN), "{text}");
        }
        for text in ["2026-12-31T14:05:00.12Z", "2026-12-31T14:05:00,120999+00", "1798725900.12"] {
            assert_eq!(read(text, NOW), Ok(THEN + 120), "{text}");
        }
        assert_eq!(read("now", NOW), Ok(NOW));
    }

    #[test]
    fn nothing_is_guessed() {
        for (text, flaw) in [
            ("2026-12-31 14:05", Flaw::NoZone),
            ("Thu Dec 31 14:05:00 2026", Flaw::NoZone),
            ("Thu Dec 31 14:05:00 CST 2026", Flaw::Zone("CST".into())),
            ("2026-12-31 14:05 +25:00", Flaw::Zone("+25:00".into())),
            ("01/02/2026", Flaw::DateOrder),
            ("1.2.26 14:05 UTC", Flaw::DateOrder),
            ("1969-12-31T23:59Z", Flaw::Range),
            ("9999-12-31T23:59Z", Flaw::Range),
            ("100 years ago", Flaw::Range),
        ] {
            assert_eq!(read(text, NOW), Err(flaw), "{text}");
        }
        let impossible = ["2026-02-30T00:00Z", "Mon Dec 31 14:05:00 UTC 2026"];
        let partial = ["", "é:é", "14:05Z", "2026-12", "2026-12-31", "20261231", "10M ago"];
        for text in impossible.into_iter().chain(partial).chain(["1M 2d ago", "1M2d ago"]) {
            assert_eq!(read(text, NOW), Err(Flaw::Unknown), "{text}");
        }
    }
}
