//! The story of a run: what the simulator does, and what the servers log.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::field::Field;
use tracing::{Level, Metadata, Subscriber};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use crate::clock;
use crate::network::address;
use crate::scenario::host_name;

/// The message of a replica's event, whose field `kind` says which.
pub const REPLICA_EVENT: &str = "replica event";

/// The message of a replica that applies new voters or learners.
pub const CONFIGURATION: &str = "applied a configuration";

/// One line of the story.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub struct Event {
    pub at_ms: u64,
    pub host: String,
    /// `fault`, `operator`, `panic`, or the level of a server's log line.
    pub level: String,
    pub message: String,
    pub fields: BTreeMap<String, String>,
}

static EVENTS: Mutex<Vec<Event>> = Mutex::new(Vec::new());

/// The level of a step: an entry, a message, a descriptor, or the state of a machine.
const STEP: &str = "trace";

/// The steps, if they are wanted, each with the number of events before it. Checks and the digest
/// do not see them, so they do not change a run.
static STEPS: Mutex<Option<Vec<(usize, Event)>>> = Mutex::new(None);

/// Collects the servers' log and panics from now on. `root` is left out of paths.
pub fn start(root: &Path, has_steps: bool) {
    *STEPS.lock() = has_steps.then(Vec::new);
    let is_wanted = move |line: &Metadata<'_>| {
        let names: &[&str] = match *line.level() {
            Level::TRACE if has_steps => &["step"],
            Level::TRACE => &[],
            _ => &["kind", "conf_ver"],
        };
        let is_event = names.iter().any(|name| line.fields().field(name).is_some());
        line.target().starts_with("neokv") && (*line.level() <= Level::INFO || is_event)
    };
    let level = if has_steps { Level::TRACE } else { Level::DEBUG };
    let filter = filter_fn(is_wanted).with_max_level_hint(level);
    tracing_subscriber::registry().with(Recorder(root.into()).with_filter(filter)).init();
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        note("panic", panic.to_string());
    }));
}

/// Adds a line for the current host.
pub fn note(level: &str, message: String) {
    push(level, message, BTreeMap::new());
}

fn push(level: &str, message: String, fields: BTreeMap<String, String>) {
    let (at_ms, host) = (clock::now_ms(), host_name(clock::context().host));
    let (event, mut events) =
        (Event { at_ms, host, level: level.into(), message, fields }, EVENTS.lock());
    if level != STEP {
        events.push(event);
    } else if let Some(steps) = STEPS.lock().as_mut() {
        steps.push((events.len(), event));
    }
}

/// Adds a step that says whether a host's server runs, and which faults it is under.
pub fn machine(host: usize, is_running: bool, faults: &[String]) {
    let fields = [
        ("step", "MACHINE".to_owned()),
        ("machine", host_name(host)),
        ("ip", address(host, 0).ip().to_string()),
        ("running", is_running.to_string()),
        ("faults", faults.join(" ")),
    ];
    push(STEP, "machine".into(), fields.map(|(name, value)| (name.to_owned(), value)).into());
}

/// Puts the steps between the events.
pub fn with_steps(events: Vec<Event>) -> Vec<Event> {
    let mut steps = STEPS.lock().take().unwrap_or_default().into_iter().peekable();
    let mut all = Vec::new();
    for (number, event) in events.into_iter().enumerate() {
        while let Some((_, step)) = steps.next_if(|(before, _)| *before <= number) {
            all.push(step);
        }
        all.push(event);
    }
    all.extend(steps.map(|(_, step)| step));
    all
}

/// Reads the lines so far.
pub fn with<T>(read: impl FnOnce(&[Event]) -> T) -> T {
    read(&EVENTS.lock())
}

/// Runs `work`, and forgets what it logs.
pub fn silently(work: impl FnOnce()) {
    let (length, steps) = (EVENTS.lock().len(), STEPS.lock().take());
    work();
    *STEPS.lock() = steps;
    EVENTS.lock().truncate(length);
}

struct Recorder(PathBuf);

impl<S: Subscriber> Layer<S> for Recorder {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        if !clock::is_simulated() {
            return;
        }
        let mut fields = BTreeMap::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let text = format!("{value:?}").replace(&*self.0.to_string_lossy(), "");
            fields.insert(field.name().to_owned(), text.trim_matches('"').to_owned());
        });
        let message = fields.remove("message").unwrap_or_default();
        push(&event.metadata().level().as_str().to_lowercase(), message, fields);
    }
}

impl Event {
    pub fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }

    /// Whether it is a replica's event of this kind.
    pub fn is(&self, kind: &str) -> bool {
        self.message == REPLICA_EVENT && self.field("kind") == kind
    }

    /// Whether a replica has applied a configuration with two sets of voters.
    pub fn is_joint(&self) -> bool {
        self.message == CONFIGURATION && self.field("voters").contains("], [")
    }

    /// Whether a person wants to read it: every follower repeats most events of a Region.
    pub fn is_notable(&self) -> bool {
        const KINDS: [&str; 5] = ["LEADS", "SNAPSHOT_INSTALLED", "TRUNCATED", "MERGED", "THAWED"];
        const ROUTINE: [&str; 7] = [
            "connected",
            "failed to connect",
            "Region started",
            "limited",
            "resource",
            "opened",
            "format",
        ];
        let is_routine =
            self.level == "debug" || ROUTINE.iter().any(|it| self.message.starts_with(it));
        !is_routine || KINDS.iter().any(|kind| self.is(kind))
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Event { at_ms, host, level, message, .. } = self;
        write!(f, "{:3}.{:03} {host:7} {level:8} ", at_ms / 1000, at_ms % 1000)?;
        if self.is("LEADS") {
            return write!(
                f,
                "leads Region {} in term {}",
                self.field("region"),
                self.field("position")
            );
        }
        f.write_str(message)?;
        self.fields.iter().try_for_each(|(name, value)| write!(f, ", {name}: {value}"))
    }
}
