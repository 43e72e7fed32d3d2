//! What an option may hold: kinds, how their text is read, and how a value is printed.
//!
//! Flags, environment variables and TOML all arrive as text (a TOML number or array is turned into
//! the same text), so there is one reader per [`OptionKind`] and one set of rules for the user to
//! learn:
//!
//! | kind | examples | rule |
//! | --- | --- | --- |
//! | flag | `yes`, `false`, `1` | `yes no true false on off 1 0` |
//! | count | `10000` | a whole number within the range |
//! | bytes | `512mb`, `1.5gb`, `1GiB`, `4096` | Redis's units: `k` = 1000, `kb` = 1024, and so on |
//! | time | `30`, `250ms`, `5min`, `1.5h`, `1h30m` | a bare number is in the option's unit |
//! | word | `always` | one of a short list |
//! | addresses | `127.0.0.1,::1` | IP addresses between commas or spaces |
//! | listen | `127.0.0.1:9121`, `off` | one address with a port, or `off` |
//! | address | `127.0.0.1` | one IP address |
//! | port | `16380`, `off` | a port, or `off` |
//! | endpoint | `db.example:7000` | a host with a port, or nothing |
//! | endpoints | `10.0.0.1:8010,meta2:8010` | hosts with ports, between commas |
//! | labels | `zone=a,rack=7` | names with values, between commas, or nothing |
//! | file | `/etc/neokv/ca.pem` | a path, or nothing; a leading `~` is the home directory |
//!
//! A reader never guesses: what it does not understand is an error that the loader completes with
//! the place the text came from and with [`OptionKind::allowed`].

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use neokv_options::{expand_home, parse_bool, parse_duration, parse_size};

/// What is shown in place of a secret.
pub(crate) const HIDDEN: &str = "(hidden)";

/// One allowed word of a [`OptionKind::Word`] option and what it means.
pub type Choice = (&'static str, &'static str);

/// The type of an option, with its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionKind {
    /// On or off.
    Flag,
    /// A whole number from `min` to `max`, both included.
    Count {
        /// Smallest value that is accepted.
        min: u64,
        /// Largest value that is accepted.
        max: u64,
    },
    /// A number of bytes from `min` to `max`, both included.
    Bytes {
        /// Smallest value that is accepted, in bytes.
        min: u64,
        /// Largest value that is accepted, in bytes.
        max: u64,
    },
    /// A span of time; `unit` is what a number without a unit means. The range is in `unit`s.
    Time {
        /// The unit of a bare number, and of what CONFIG GET prints.
        unit: Unit,
        /// Smallest value that is accepted, in `unit`s.
        min: u64,
        /// Largest value that is accepted, in `unit`s.
        max: u64,
    },
    /// One of a few words.
    Word(&'static [Choice]),
    /// Any text, which is never printed back.
    Secret,
    /// Any text.
    Text,
    /// A path; a relative one starts at the working directory.
    Path,
    /// One or more IP addresses.
    Addresses,
    /// An IP address with a port, or `off`.
    Listen,
    /// One IP address.
    Address,
    /// A port, or `off`.
    Port,
    /// A host with a port, or nothing.
    Endpoint,
    /// One or more hosts with ports.
    Endpoints,
    /// Names with values, or nothing.
    Labels,
    /// The path of a file, or nothing.
    File,
}

/// The unit of a [`OptionKind::Time`] option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Milliseconds.
    Milliseconds,
    /// Seconds.
    Seconds,
}

/// A value that has passed its kind's reader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OptionValue {
    /// Of [`OptionKind::Flag`].
    Flag(bool),
    /// Of [`OptionKind::Count`] and [`OptionKind::Bytes`].
    Number(u64),
    /// Of [`OptionKind::Time`].
    Time(Duration),
    /// Of [`OptionKind::Word`].
    Word(&'static str),
    /// Of [`OptionKind::Secret`].
    Secret(String),
    /// Of [`OptionKind::Text`].
    Text(String),
    /// Of [`OptionKind::Path`].
    Path(PathBuf),
    /// Of [`OptionKind::Addresses`], never empty, and of [`OptionKind::Address`], with one.
    Addresses(Vec<IpAddr>),
    /// Of [`OptionKind::Listen`]; `None` is `off`.
    Listen(Option<SocketAddr>),
    /// Of [`OptionKind::Endpoint`] and [`OptionKind::Endpoints`].
    Endpoints(Vec<String>),
    /// Of [`OptionKind::Labels`].
    Labels(Vec<(String, String)>),
    /// Of [`OptionKind::Port`]; `None` is `off`.
    Port(Option<u16>),
    /// Of [`OptionKind::File`].
    File(Option<PathBuf>),
}

impl OptionKind {
    /// Reads the text of an option of this kind; `None` if the text is not allowed.
    #[must_use]
    pub fn parse(self, text: &str) -> Option<OptionValue> {
        let trimmed = text.trim();
        match self {
            OptionKind::Flag => parse_bool(trimmed).ok().map(OptionValue::Flag),
            OptionKind::Count { min, max } => trimmed
                .parse()
                .ok()
                .filter(|number| (min..=max).contains(number))
                .map(OptionValue::Number),
            OptionKind::Bytes { min, max } => parse_bytes(trimmed)
                .filter(|number| (min..=max).contains(number))
                .map(OptionValue::Number),
            OptionKind::Time { unit, min, max } => parse_duration(trimmed, unit.duration(1))
                .ok()
                .filter(|time| (unit.duration(min)..=unit.duration(max)).contains(time))
                .map(OptionValue::Time),
            OptionKind::Word(choices) => choices
                .iter()
                .find(|(word, _)| word.eq_ignore_ascii_case(trimmed))
                .map(|(word, _)| OptionValue::Word(word)),
            OptionKind::Secret => Some(OptionValue::Secret(text.to_owned())),
            OptionKind::Text => Some(OptionValue::Text(text.to_owned())),
            OptionKind::Path => {
                (!text.is_empty()).then(|| OptionValue::Path(expand_home(Path::new(text))))
            }
            OptionKind::Addresses => parse_addresses(trimmed).map(OptionValue::Addresses),
            OptionKind::Listen if trimmed.eq_ignore_ascii_case("off") || trimmed.is_empty() => {
                Some(OptionValue::Listen(None))
            }
            OptionKind::Listen => {
                trimmed.parse().ok().map(|address| OptionValue::Listen(Some(address)))
            }
            OptionKind::Address => parse_addresses(trimmed)
                .filter(|addresses| addresses.len() == 1)
                .map(OptionValue::Addresses),
            OptionKind::Port if trimmed.eq_ignore_ascii_case("off") => {
                Some(OptionValue::Port(None))
            }
            OptionKind::Port => trimmed.parse().ok().map(|port| OptionValue::Port(Some(port))),
            OptionKind::Endpoint => parse_endpoints(trimmed)
                .filter(|endpoints| endpoints.len() <= 1)
                .map(OptionValue::Endpoints),
            OptionKind::Endpoints => parse_endpoints(trimmed)
                .filter(|endpoints| !endpoints.is_empty())
                .map(OptionValue::Endpoints),
            OptionKind::Labels => parse_labels(trimmed).map(OptionValue::Labels),
            OptionKind::File => {
                Some(OptionValue::File((!text.is_empty()).then(|| expand_home(Path::new(text)))))
            }
        }
    }

    /// What is allowed, in words that finish the sentence "allowed: ...".
    #[must_use]
    pub fn allowed(self) -> String {
        match self {
            OptionKind::Flag => "yes or no".into(),
            OptionKind::Count { min, max: u64::MAX } => format!("a whole number, {min} or more"),
            OptionKind::Count { min, max } => format!("a whole number from {min} to {max}"),
            OptionKind::Bytes { min, max } => {
                let from = format_bytes(min);
                match max {
                    u64::MAX => format!("a size such as 64mb, {from} or more"),
                    _ => format!("a size such as 64mb, from {from} to {}", format_bytes(max)),
                }
            }
            OptionKind::Time { unit, min, max } => format!(
                "a duration such as 250ms, 30s or 5min, from {} to {}",
                format_time(unit.duration(min)),
                format_time(unit.duration(max))
            ),
            OptionKind::Word(choices) => {
                choices.iter().map(|(word, _)| *word).collect::<Vec<_>>().join(", ")
            }
            OptionKind::Secret | OptionKind::Text => "any text".into(),
            OptionKind::Path => "a path".into(),
            OptionKind::Addresses => "comma-separated IP addresses, such as 127.0.0.1,::1".into(),
            OptionKind::Listen => "an IP address and port, such as 127.0.0.1:9121, or off".into(),
            OptionKind::Address => "an IP address, such as 127.0.0.1".into(),
            OptionKind::Port => "a whole number from 0 to 65535, or off".into(),
            OptionKind::Endpoint => "a host and port, such as db.example:7000, or empty".into(),
            OptionKind::Endpoints => {
                "comma-separated hosts and ports, such as 10.0.0.1:8010,10.0.0.2:8010".into()
            }
            OptionKind::Labels => "comma-separated labels, such as zone=a,rack=7, or empty".into(),
            OptionKind::File => "a file path, or empty".into(),
        }
    }

    /// The allowed words that have an explanation.
    pub(super) fn meanings(self) -> impl Iterator<Item = &'static Choice> {
        let choices = if let OptionKind::Word(choices) = self { choices } else { &[] };
        choices.iter().filter(|(_, meaning)| !meaning.is_empty())
    }

    /// What stands for the value in a usage line, without its angle brackets: `N`, `SIZE`,
    /// `always|everysec|no`.
    #[must_use]
    pub fn placeholder(self) -> String {
        match self {
            OptionKind::Flag => "yes|no".into(),
            OptionKind::Count { .. } => "N".into(),
            OptionKind::Bytes { .. } => "SIZE".into(),
            OptionKind::Time { .. } => "TIME".into(),
            // So many would not fit a line. The description lists them.
            OptionKind::Word(choices) if choices.len() > 5 => "NAME".into(),
            OptionKind::Word(choices) => {
                choices.iter().map(|(word, _)| *word).collect::<Vec<_>>().join("|")
            }
            OptionKind::Secret | OptionKind::Text => "TEXT".into(),
            OptionKind::Path | OptionKind::File => "PATH".into(),
            OptionKind::Addresses => "IP,...".into(),
            OptionKind::Listen => "IP:PORT".into(),
            OptionKind::Address => "IP".into(),
            OptionKind::Port => "N|off".into(),
            OptionKind::Endpoint => "HOST:PORT".into(),
            OptionKind::Endpoints => "HOST:PORT,...".into(),
            OptionKind::Labels => "NAME=VALUE,...".into(),
        }
    }

    /// The value as CONFIG GET prints it: sizes and times as bare numbers, flags as `yes` and `no`.
    #[must_use]
    pub fn redis_text(self, value: &OptionValue) -> String {
        match (self, value) {
            (OptionKind::Time { unit, .. }, OptionValue::Time(time)) => {
                unit.count(*time).to_string()
            }
            (_, OptionValue::Number(number)) => number.to_string(),
            (_, OptionValue::Addresses(addresses)) => join(addresses, " "),
            // In Redis, port 0 is no port.
            (_, OptionValue::Port(None)) => "0".to_owned(),
            _ => self.text(value),
        }
    }

    /// The value as the configuration file writes it, without quotes; secrets are hidden.
    #[must_use]
    pub fn text(self, value: &OptionValue) -> String {
        match value {
            OptionValue::Flag(flag) => if *flag { "yes" } else { "no" }.to_owned(),
            OptionValue::Number(number) if matches!(self, OptionKind::Bytes { .. }) => {
                format_bytes(*number)
            }
            OptionValue::Number(number) => number.to_string(),
            OptionValue::Time(time) => format_time(*time),
            OptionValue::Word(word) => (*word).to_owned(),
            OptionValue::Secret(text) if text.is_empty() => String::new(),
            OptionValue::Secret(_) => HIDDEN.to_owned(),
            OptionValue::Text(text) => text.clone(),
            OptionValue::Path(path) => path.display().to_string(),
            OptionValue::Addresses(addresses) => join(addresses, ","),
            OptionValue::Listen(Some(address)) => address.to_string(),
            OptionValue::Port(Some(port)) => port.to_string(),
            OptionValue::Listen(None) | OptionValue::Port(None) => "off".to_owned(),
            OptionValue::Endpoints(endpoints) => endpoints.join(","),
            OptionValue::Labels(labels) => {
                let labels: Vec<String> =
                    labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
                labels.join(",")
            }
            OptionValue::File(path) => {
                path.as_ref().map(|path| path.display().to_string()).unwrap_or_default()
            }
        }
    }
}

impl Unit {
    /// `count` of this unit.
    #[must_use]
    pub fn duration(self, count: u64) -> Duration {
        match self {
            Unit::Milliseconds => Duration::from_millis(count),
            Unit::Seconds => Duration::from_secs(count),
        }
    }

    /// How many whole units fit in `time`.
    #[must_use]
    pub fn count(self, time: Duration) -> u128 {
        match self {
            Unit::Milliseconds => time.as_millis(),
            Unit::Seconds => u128::from(time.as_secs()),
        }
    }
}

fn join(addresses: &[IpAddr], separator: &str) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
}

/// Parses a size such as `512mb`, `1.5gb` or `1GiB`, with the units of Redis.
#[must_use]
pub fn parse_bytes(text: &str) -> Option<u64> {
    parse_size(text).ok()
}

/// Parses a size for CONFIG SET of a Redis parameter. Redis accepts no sign or fraction there.
pub(super) fn parse_redis_bytes(text: &str) -> Option<u64> {
    parse_bytes(text).filter(|_| !text.contains(['.', '+']))
}

/// The largest binary unit that divides the number: 536870912 is `512mb`, 1000 is `1000`.
#[must_use]
pub fn format_bytes(bytes: u64) -> String {
    let units = [("tb", 1_u64 << 40), ("gb", 1 << 30), ("mb", 1 << 20), ("kb", 1 << 10)];
    match units.iter().find(|(_, size)| bytes >= *size && bytes.is_multiple_of(*size)) {
        Some((unit, size)) => format!("{}{unit}", bytes / size),
        None => bytes.to_string(),
    }
}

fn format_time(time: Duration) -> String {
    let (seconds, milliseconds) = (time.as_secs(), time.subsec_millis());
    match (seconds, milliseconds) {
        _ if !time.subsec_nanos().is_multiple_of(1_000_000) => format!("{}ns", time.as_nanos()),
        (0, 0) => "0".to_owned(),
        (_, 1..) => format!("{}ms", time.as_millis()),
        (_, 0) if seconds.is_multiple_of(86_400) => format!("{}d", seconds / 86_400),
        (_, 0) if seconds.is_multiple_of(3_600) => format!("{}h", seconds / 3_600),
        (_, 0) if seconds.is_multiple_of(60) => format!("{}m", seconds / 60),
        (_, 0) => format!("{seconds}s"),
    }
}

fn parse_addresses(text: &str) -> Option<Vec<IpAddr>> {
    let addresses: Option<Vec<IpAddr>> = text
        .split([',', ' '])
        .filter(|part| !part.is_empty())
        .map(|part| {
            if part == "localhost" { Some(IpAddr::from([127, 0, 0, 1])) } else { part.parse().ok() }
        })
        .collect();
    addresses.filter(|list| !list.is_empty())
}

/// Hosts with ports, between commas. None of them is a port alone.
fn parse_endpoints(text: &str) -> Option<Vec<String>> {
    let is_endpoint = |part: &str| {
        let Some((host, port)) = part.rsplit_once(':') else { return false };
        !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0)
    };
    let parts = text.split([',', ' ']).filter(|part| !part.is_empty());
    parts.map(|part| is_endpoint(part).then(|| part.to_owned())).collect()
}

/// `zone=a,rack=7`; each name once.
fn parse_labels(text: &str) -> Option<Vec<(String, String)>> {
    let mut labels: Vec<(String, String)> = Vec::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, value) = part.split_once('=')?;
        if name.is_empty() || value.is_empty() || labels.iter().any(|(known, _)| known == name) {
            return None;
        }
        labels.push((name.to_owned(), value.to_owned()));
    }
    Some(labels)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_have_a_host_and_a_port() {
        let read = |text: &str| OptionKind::Endpoints.parse(text);
        let both = OptionValue::Endpoints(vec!["a:1".to_owned(), "[::1]:2".to_owned()]);
        assert_eq!(read("a:1, [::1]:2"), Some(both));
        for text in ["", "a", ":1", "a:0", "a:70000", "a:1,b"] {
            assert_eq!(read(text), None, "{text}");
        }
        assert_eq!(OptionKind::Endpoint.parse(""), Some(OptionValue::Endpoints(Vec::new())));
        assert_eq!(OptionKind::Endpoint.parse("a:1,b:2"), None);
    }

    #[test]
    fn labels_have_names_and_values() {
        for text in ["zone", "=a", "zone=", "zone=a,zone=b"] {
            assert_eq!(OptionKind::Labels.parse(text), None, "{text}");
        }
    }

    #[test]
    fn sizes_use_the_units_of_redis() {
        let kind = OptionKind::Bytes { min: 0, max: u64::MAX };
        for (text, bytes) in [
            ("0", 0),
            ("17", 17),
            ("17b", 17),
            ("1k", 1000),
            ("1kb", 1024),
            ("512MB", 536_870_912),
            ("2 gb", 2 << 30),
            ("1GiB", 1 << 30),
            ("1.5gb", 1536 << 20),
        ] {
            assert_eq!(kind.parse(text), Some(OptionValue::Number(bytes)), "{text}");
        }
        for text in ["", "mb", "-1", "1.5", "1xb", "99999999999tb"] {
            assert_eq!(kind.parse(text), None, "{text}");
        }
    }

    #[test]
    fn times_take_a_unit_or_the_options_own() {
        let seconds = OptionKind::Time { unit: Unit::Seconds, min: 0, max: 100_000 };
        let millis = OptionKind::Time { unit: Unit::Milliseconds, min: 10, max: 10_000 };
        assert_eq!(seconds.parse("30"), Some(OptionValue::Time(Duration::from_secs(30))));
        assert_eq!(millis.parse("30"), Some(OptionValue::Time(Duration::from_millis(30))));
        assert_eq!(seconds.parse("5m"), Some(OptionValue::Time(Duration::from_secs(300))));
        assert_eq!(millis.parse("5m"), None, "above the range");
        assert_eq!(millis.parse("9ms"), None, "below the range");
    }

    #[test]
    fn ranges_include_their_ends() {
        let kind = OptionKind::Count { min: 2, max: 4 };
        let accepted: Vec<bool> =
            ["1", "2", "4", "5", "-3", "x"].iter().map(|t| kind.parse(t).is_some()).collect();
        assert_eq!(accepted, [false, true, true, false, false, false]);
    }

    #[test]
    fn printed_values_are_read_back() {
        let kinds = [
            (OptionKind::Flag, "no"),
            (OptionKind::Bytes { min: 0, max: u64::MAX }, "3gb"),
            (OptionKind::Bytes { min: 0, max: u64::MAX }, "1000"),
            (OptionKind::Time { unit: Unit::Seconds, min: 0, max: 100_000 }, "90s"),
            (OptionKind::Time { unit: Unit::Milliseconds, min: 0, max: 100_000 }, "1500ms"),
            (OptionKind::Time { unit: Unit::Milliseconds, min: 0, max: 250 }, "500000ns"),
            (OptionKind::Word(&[("a", ""), ("b", "")]), "b"),
            (OptionKind::Addresses, "127.0.0.1,::1"),
            (OptionKind::Listen, "127.0.0.1:80"),
            (OptionKind::Listen, "off"),
            (OptionKind::Address, "::1"),
            (OptionKind::Port, "16380"),
            (OptionKind::Port, "off"),
            (OptionKind::Endpoint, ""),
            (OptionKind::Endpoints, "a:1,b:2"),
            (OptionKind::Labels, "zone=a,rack=7"),
            (OptionKind::File, "/a b"),
            (OptionKind::File, ""),
        ];
        for (kind, text) in kinds {
            let value = kind.parse(text).expect("allowed");
            assert_eq!(kind.text(&value), text);
            assert_eq!(kind.parse(&kind.text(&value)), Some(value));
        }
    }

    #[test]
    fn a_secret_is_never_shown() {
        let value = OptionKind::Secret.parse("hush").expect("any text");
        assert_eq!(OptionKind::Secret.text(&value), "(hidden)");
        assert_eq!(OptionKind::Secret.redis_text(&value), "(hidden)");
    }

    #[test]
    fn config_get_prints_bare_numbers() {
        let bytes = OptionKind::Bytes { min: 0, max: u64::MAX };
        assert_eq!(bytes.redis_text(&OptionValue::Number(512 << 20)), "536870912");
        let time = OptionKind::Time { unit: Unit::Seconds, min: 0, max: 100 };
        assert_eq!(time.redis_text(&OptionValue::Time(Duration::from_secs(60))), "60");
    }
}
