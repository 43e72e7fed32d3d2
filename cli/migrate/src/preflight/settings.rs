//! The settings of a source that its clients would miss. No import copies a setting: on the
//! target it would hold for all namespaces.

use neokv_resp::client::Value;

use super::{Finding, Stops};
use crate::error::{ErrorKind, MigrateError};
use crate::events;
use crate::options::Options;
use crate::redis::Connection;
use crate::redis::items;

/// A setting that changes what clients see.
struct Setting {
    name: &'static str,
    /// Its value in a Redis that was not configured.
    default: &'static str,
    /// Its name for FT.CONFIG, which RediSearch has in place of CONFIG before Redis 8.
    search_name: Option<&'static str>,
    /// A cut-over is refused if clients would miss events or documents without any error.
    stops: Stops,
    hint: &'static str,
}

const AS_OPTION: &str = "set it on the target too, if the application relies on it";

const SET_EVENTS: &str = "send the target CONFIG SET notify-keyspace-events with that value; if no \
    client needs these events, cut over with --allow-other-settings";

const SETTINGS: [Setting; 9] = [
    Setting::of_redis(
        "maxmemory-policy",
        "noeviction",
        "if the application relies on eviction, set it and maxmemory on the target after the move",
    ),
    Setting { stops: Stops::CutOver, ..Setting::of_redis(events::SETTING, "", SET_EVENTS) },
    Setting::of_redis("timeout", "0", AS_OPTION),
    Setting::of_redis("busy-reply-threshold", "5000", AS_OPTION),
    Setting::of_redis("proto-max-bulk-len", "536870912", AS_OPTION),
    Setting::of_search(
        "search-default-dialect",
        "DEFAULT_DIALECT",
        "1",
        "NeoKV's default is 1; add DIALECT to every query, and cut over with \
         --allow-other-settings",
    ),
    Setting::of_search(
        "search-default-scorer",
        "DEFAULT_SCORER",
        "BM25STD",
        "NeoKV's default is BM25STD; add SCORER to every query, and cut over with \
         --allow-other-settings",
    ),
    Setting::of_search("search-min-prefix", "MINPREFIX", "2", OTHER_MATCHES),
    Setting::of_search("search-min-stem-len", "MINSTEMLEN", "4", OTHER_MATCHES),
];

const OTHER_MATCHES: &str = "NeoKV lacks this setting, so short words may find other \
    documents; to accept that, cut over with --allow-other-settings";

impl Setting {
    const fn of_redis(name: &'static str, default: &'static str, hint: &'static str) -> Setting {
        Setting { name, default, search_name: None, stops: Stops::Nothing, hint }
    }

    const fn of_search(
        name: &'static str,
        search_name: &'static str,
        default: &'static str,
        hint: &'static str,
    ) -> Setting {
        Setting { name, default, search_name: Some(search_name), stops: Stops::CutOver, hint }
    }

    /// Whether a target with this value, if it tells, serves the clients of a source with that one.
    fn is_met(&self, source: &str, target: Option<&str>) -> bool {
        if self.name == events::SETTING {
            return events::are_sent(source, target.unwrap_or_default());
        }
        target == Some(source)
    }

    /// Its value on a server, if that tells.
    fn read(&self, server: &mut Connection) -> Result<Option<String>, MigrateError> {
        let value = |pair: &Value| items(pair).get(1)?.as_text().map(str::to_owned);
        let found = value(&server.call(&["CONFIG", "GET", self.name])?);
        let Some(name) = self.search_name.filter(|_| found.is_none()) else { return Ok(found) };
        Ok(items(&server.call(&["FT.CONFIG", "GET", name])?).first().and_then(value))
    }
}

/// A finding for each of the source's settings with neither Redis's default nor the target's value.
pub(super) fn review(
    source: &mut Connection,
    target: &mut Connection,
    options: &Options,
) -> Result<Vec<Finding>, MigrateError> {
    let mut findings = Vec::new();
    for setting in &SETTINGS {
        let value = setting.read(source).map_err(crate::live::of_source)?;
        let Some(value) = value.filter(|value| value != setting.default) else { continue };
        if setting.is_met(&value, setting.read(target)?.as_deref()) {
            continue;
        }
        let error = MigrateError::Failed {
            code: ErrorKind::CutOver,
            what: "a setting of the source does not move",
            place: source.address().to_owned(),
            why: format!("{} is {value}", setting.name),
            hint: setting.hint,
        };
        let stops = if options.allow_other_settings { Stops::Nothing } else { setting.stops };
        findings.push((stops, error));
    }
    Ok(findings)
}
