//! Audit records for what clients change in the catalog.
//!
//! They are made from the catalog before and after a change, never from the words of a command. So
//! no password can get into one, and a command that changes nothing leaves none.

use std::collections::BTreeMap;

use neokv_encoding::audit::{Actor, Record};
use neokv_encoding::catalog::{ALIASES, Catalog, INDEXES, LIBRARIES, SETTINGS, USERS};

use super::table;
use crate::access::acl::DEFAULT;
use crate::session::Session;

/// Maximum records of one command.
const MAX_RECORDS: usize = 32;

/// The client of a session.
pub(crate) fn actor(session: &Session) -> Actor {
    Actor {
        namespace: Some(session.namespace()),
        name: session.user().map_or(DEFAULT, |user| user.name.as_str()).to_owned(),
        address: session.client.peer.to_string(),
        certificate: String::new(),
    }
}

/// The records of a change. A client changes only settings and the entries of its own namespace.
pub(super) fn records(actor: &Actor, old: &Catalog, new: &Catalog) -> Vec<Record> {
    let namespace = actor.namespace.unwrap_or_default();
    let mut changes = Vec::new();
    let settings: BTreeMap<_, _> = old.section(SETTINGS).collect();
    for (name, value) in new.section(SETTINGS).filter(|it| settings.get(it.0) != Some(&it.1)) {
        changes.push(("config set", format!("{name}={}", String::from_utf8_lossy(value))));
    }
    let kinds = [
        (USERS, "acl setuser", "acl deluser"),
        (LIBRARIES, "function load", "function delete"),
        (INDEXES, "ft.create", "ft.dropindex"),
        (ALIASES, "ft.aliasupdate", "ft.aliasdel"),
    ];
    for (section, put, remove) in kinds {
        for (name, value) in new.entries(namespace, section) {
            let before = old.get(namespace, section, name);
            let put = if section == INDEXES && before.is_some() { "ft.alter" } else { put };
            let detail = match before {
                Some(before) if before == value => continue,
                before if section == USERS => user(before.map_or(&[][..], |it| &it[..]), value),
                _ if section == ALIASES => String::from_utf8_lossy(value).into_owned(),
                _ => format!("{} bytes", value.len()),
            };
            changes.push((put, format!("{name}: {detail}")));
        }
        let names = old.entries(namespace, section).map(|(name, _)| name);
        for name in names.filter(|name| new.get(namespace, section, name).is_none()) {
            // The default user has no entry while its rules are the initial ones.
            changes.push(match section == USERS && name == DEFAULT {
                true => (put, format!("{name}: initial rules")),
                false => (remove, name.to_owned()),
            });
        }
    }
    if let Some((action, _)) = changes.get(MAX_RECORDS) {
        let rest = (*action, format!("and {} more", changes.len().saturating_sub(MAX_RECORDS)));
        changes.truncate(MAX_RECORDS);
        changes.push(rest);
    }
    let now_ms = crate::process::clock::now_us() / 1000;
    changes.iter().map(|(action, detail)| Record::new(now_ms, actor, action, detail)).collect()
}

/// The flags and command rules of a user's record. Passwords and patterns are only counted: a
/// pattern may be the name of a key.
fn user(before: &[u8], after: &[u8]) -> String {
    // The first line is the user's id.
    fn rules(record: &[u8], is_wanted: fn(&u8) -> bool) -> Vec<&[u8]> {
        let lines = record.split(|byte| *byte == b'\n').skip(1);
        lines.filter(|rule| rule.first().is_some_and(is_wanted)).collect()
    }
    let count = |is_wanted: fn(&u8) -> bool| {
        let (old, new) = (rules(before, is_wanted), rules(after, is_wanted));
        format!("{}{}", new.len(), if old == new { "" } else { " (changed)" })
    };
    let shown = rules(after, |first| first.is_ascii_alphabetic() || b"+-".contains(first));
    let shown: Vec<_> = shown.into_iter().map(without_argument).collect();
    format!(
        "passwords {}, patterns {}, {}",
        count(|first| *first == b'#'),
        count(|first| b"~%&(".contains(first)),
        shown.join(" ")
    )
}

/// A rule without the first argument that it allows, as in `+get|name`. A subcommand stays.
fn without_argument(rule: &[u8]) -> String {
    let rule = String::from_utf8_lossy(rule);
    let Some((head, _)) = rule.split_once('|') else { return rule.into_owned() };
    let command = table::lookup(head.trim_start_matches(['+', '-']).as_bytes());
    match command.is_some_and(|command| !command.subcommands.is_empty()) {
        true => rule.into_owned(),
        false => format!("{head}|*"),
    }
}
