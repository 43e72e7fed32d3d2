//! LATENCY, with which monitoring tools ask how long commands take.

use neokv_resp::Reply;

use super::container::subcommand_help;
use super::declare::{SessionCx, commands, session};
use super::{Args, Command, CommandResult, args};

/// The only event of the latency monitor. Redis's others are about forks, eviction and its files.
const EVENT: &str = "command";

const SPECIAL: &[&str] =
    &["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"];

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Server;
    "latency", -2, Container, [], "2.8.13", "Depends on which subcommand is run",
        "Inspect how long commands take on this node.",
        subcommands: commands! { Server;
            "latency|doctor", 2, session!(doctor), [Admin NoScript Loading Stale], "2.8.13", "O(1)",
                "Summarize the latency spikes in words.",
                tips: SPECIAL,
                help: &["DOCTOR", "    Summarizes the spikes."];
            "latency|help", 2, session!(subcommand_help), [Loading Stale], "2.8.13", "O(1)",
                "List the LATENCY subcommands.";
            "latency|histogram", -2, session!(histogram), [Admin NoScript Loading Stale], "7.0.0",
                "O(N) for N commands",
                "Count the calls of each command by their time, in powers of two.",
                arguments: &[string("command").optional().multiple()],
                tips: SPECIAL,
                help: &[
                    "HISTOGRAM [<command> ...]",
                    "    For each command that was called, or each of those named: how many calls",
                    "    took at most 1, 2, 4, ... microseconds.",
                ];
            "latency|history", 3, session!(history), [Admin NoScript Loading Stale], "2.8.13",
                "O(1)",
                "Return the Unix time and the milliseconds of an event's latest 160 spikes.",
                arguments: &[string("event")],
                tips: SPECIAL,
                help: &["HISTORY <event>", "    Returns the spikes. The only event is command."];
            "latency|latest", 2, session!(latest), [Admin NoScript Loading Stale], "2.8.13", "O(1)",
                "Return the last and the highest spike above latency-monitor-threshold.",
                tips: SPECIAL,
                help: &["LATEST", "    Returns each event's last and highest spike."];
            "latency|reset", -2, session!(reset), [Admin NoScript Loading Stale], "2.8.13", "O(1)",
                "Forget the spikes, and return the number of events that had any.",
                arguments: &[string("event").optional().multiple()],
                tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
                help: &["RESET [<event> ...]", "    Forgets the spikes of these events, or all."];
        };
};

fn histogram(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let asked = args::rest(args, 2);
    // The name of a container stands for its subcommands.
    let is_asked = |name: &str| {
        let container = name.split('|').next().unwrap_or(name);
        asked.is_empty() || asked.iter().any(|it| args::is(it, name) || args::is(it, container))
    };
    let latencies = cx.host.stats().latencies().filter(|(name, _)| is_asked(name));
    let described = latencies.filter_map(|(name, latencies)| {
        let buckets = latencies.cumulative();
        let (_, calls) = *buckets.last()?;
        let buckets = buckets.into_iter().map(|it| (Reply::count(it.0), Reply::count(it.1)));
        let fields = vec![
            (Reply::bulk("calls"), Reply::count(calls)),
            (Reply::bulk("histogram_usec"), Reply::Map(buckets.collect())),
        ];
        Some((Reply::bulk(name), Reply::Map(fields)))
    });
    Ok(Reply::Map(described.collect()))
}

fn latest(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    let history = cx.host.services().admin.spikes.history();
    let row = history.samples.back().map(|&(second, ms)| {
        let numbers = [second, ms, history.max_ms].map(Reply::count);
        Reply::Array([Reply::bulk(EVENT)].into_iter().chain(numbers).collect())
    });
    Ok(Reply::Array(row.into_iter().collect()))
}

fn history(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let is_known = args::get(args, 2)? == EVENT;
    let samples = cx.host.services().admin.spikes.history().samples.into_iter();
    let pair = |(second, ms)| Reply::Array(vec![Reply::count(second), Reply::count(ms)]);
    Ok(Reply::Array(samples.filter(|_| is_known).map(pair).collect()))
}

fn reset(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let events = args::rest(args, 2);
    let is_meant = events.is_empty() || events.iter().any(|event| args::is(event, EVENT));
    Ok(Reply::Integer((is_meant && cx.host.services().admin.spikes.reset()).into()))
}

fn doctor(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    let spikes = &cx.host.services().admin.spikes;
    let history = spikes.history();
    let text = match (history.samples.back(), spikes.threshold()) {
        (None, 0) => "The latency monitor is off. To turn it on, send CONFIG SET \
                      latency-monitor-threshold <milliseconds>.\n"
            .to_owned(),
        (None, threshold) => format!("No command has taken {threshold} ms or more.\n"),
        (Some((second, ms)), _) => format!(
            "Spikes recorded: {}. The last took {ms} ms at Unix time {second}, the highest {} ms. \
             SLOWLOG GET shows slow commands. A write's time includes fsync and replication.\n",
            history.samples.len(),
            history.max_ms
        ),
    };
    Ok(Reply::Verbatim("txt", text.into()))
}
