//! INFO and CONFIG: what the server is doing, and how it is configured.
//!
//! INFO is a list of sections ([`sections`]), each a pure function of an [`InfoSource`]: the node's
//! facts at one instant and its settings. CONFIG ([`config`]) answers from the settings, which do
//! not change while the server runs.
//!
//! ```text
//! INFO                    the sections that are marked default
//! INFO all | everything   every section
//! INFO raft clients       the named ones, in the order of the table; unknown names are ignored
//! ```
//!
//! Fields that Redis has and that mean something here keep Redis's names, so that monitoring for
//! Redis works: a dashboard that plots `used_memory` needs no change. A count of what never
//! happens here is 0 ([`constant`]), and a field for which NeoKV has no true value is absent.
//! A [`tenant`] sees fewer fields, with its own counts.

pub mod config;
mod constant;
mod sections;
mod tenant;

use neokv_resp::Reply;

pub use self::sections::{InfoSource, SECTIONS, Section, render};
pub(crate) use self::sections::{WITH_COUNTS, human};
use super::declare::{SessionCx, commands, session};
use super::{Args, Command, CommandResult, args};
use crate::state::facts::{Activity, Facts};
use crate::state::host::Host;

/// INFO. CONFIG is in [`mod@config`].
pub(crate) const COMMANDS: &[Command] = commands! { Server;
    "info", -1, session!(info), [Loading Stale], "1.0.0", "O(1)",
        "Return this node's status and statistics as text, grouped in sections.",
        arguments: &[string("section").optional().multiple()],
        history: &[("7.0.0", "Accepts multiple section names.")],
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        categories: &["@dangerous"],
        roles: &[CountsKeys, DescribesNode, ForSentinels];
};

fn info(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    if cx.session.client.is_for_sentinel {
        return Ok(super::sentinel::port::info(cx, args::rest(args, 1)));
    }
    Ok(of_namespace(cx.host, cx.session.namespace(), args))
}

/// The reply of INFO to a client of this namespace.
pub(crate) fn of_namespace(host: &dyn Host, namespace: u32, args: &Args) -> Reply {
    reply(host, host.facts(namespace), host.activity(namespace, shows_keys(args)), args)
}

/// The reply of INFO with these arguments.
pub(crate) fn reply(
    host: &dyn Host,
    mut facts: Facts,
    mut activity: Activity,
    args: &Args,
) -> Reply {
    tenant::narrow(&mut facts, &mut activity);
    let source = InfoSource { facts: &facts, settings: host.settings(), identity: host.identity() };
    let mut text = sections::render_with(&source, &activity, args::rest(args, 1));
    // Keyspace is the last section. While it is complete, it has only the lines that Redis has.
    if activity.is_keyspace_incomplete && shows_keys(args) {
        text += "keyspace_incomplete:1\r\n";
    }
    if activity.tenant.is_some() {
        text = tenant::filter(&text);
    }
    Reply::Verbatim("txt", text.into())
}

/// The text of INFO for `neoctl debug bundle`. It leaves out `Errorstats`, whose names a script can
/// choose.
pub(crate) fn for_bundle(host: &dyn Host) -> String {
    let titles = SECTIONS.iter().map(|it| it.title).filter(|title| *title != "Errorstats");
    let titles: Vec<bytes::Bytes> = titles.map(bytes::Bytes::from).collect();
    let facts = host.facts(0);
    let source = InfoSource { facts: &facts, settings: host.settings(), identity: host.identity() };
    sections::render_with(&source, &host.activity(0, false), &titles)
}

/// Whether INFO with these arguments shows the number of keys.
pub(crate) fn shows_keys(args: &Args) -> bool {
    shows("Keyspace", args)
}

/// Whether INFO with these arguments shows the section with this title.
pub(crate) fn shows(title: &str, args: &Args) -> bool {
    let is_shown = |section: &Section| section.is_chosen(args::rest(args, 1));
    SECTIONS.iter().any(|section| section.title == title && is_shown(section))
}
