//! The log of a server: lines on stderr, at a level that can change while it runs.

use std::io::IsTerminal;
use std::sync::OnceLock;

use neokv_encoding::audit::{Actor, Record};
use parking_lot::Mutex;
use tracing::Level;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt, reload};

/// The levels by name, from the quietest.
pub const LEVELS: [(&str, Level); 5] = [
    ("error", Level::ERROR),
    ("warn", Level::WARN),
    ("info", Level::INFO),
    ("debug", Level::DEBUG),
    ("trace", Level::TRACE),
];

/// The target of the lines that say who changed what. They are written at every level.
pub const AUDIT: &str = "audit";

static LOG: OnceLock<Log> = OnceLock::new();

struct Log {
    program: Program,
    filter: reload::Handle<EnvFilter, Registry>,
    /// Held while the filter is replaced.
    level: Mutex<Level>,
}

/// The kind of server, which decides how much its libraries log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// `neometa`.
    Meta,
    /// `neokv` or `neostore`.
    Store,
}

impl Program {
    /// What libraries log is for developers: one member that is away fills a page a minute.
    fn filter(self, level: Level) -> EnvFilter {
        let (libraries, theirs) = match (self, level >= Level::DEBUG) {
            (Program::Meta, true) => (&["openraft", "hyper", "h2", "tower"][..], Level::WARN),
            (Program::Meta, false) => (&["openraft", "hyper", "h2", "tower"][..], Level::ERROR),
            (Program::Store, true) => (&[][..], level),
            (Program::Store, false) => (&["openraft", "hyper", "hyper_util"][..], Level::ERROR),
        };
        let libraries: String = libraries.iter().map(|name| format!(",{name}={theirs}")).collect();
        EnvFilter::new(format!("{level},{AUDIT}=info{libraries}"))
    }
}

/// Sends the log to stderr, as text or JSON. A process that has a subscriber already keeps it.
pub fn init(level: Level, is_json: bool, program: Program) {
    let (layer, filter) = reload::Layer::new(program.filter(level));
    let lines = fmt::layer().with_writer(std::io::stderr);
    let lines = match is_json {
        true => lines.json().flatten_event(true).boxed(),
        false => lines.with_ansi(std::io::stderr().is_terminal()).boxed(),
    };
    if tracing_subscriber::registry().with(layer).with(lines).try_init().is_ok() {
        LOG.get_or_init(|| Log { program, filter, level: Mutex::new(level) });
    }
}

/// The level of this name, in any case.
#[must_use]
pub fn parse(name: &str) -> Option<Level> {
    LEVELS.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, level)| level)
}

/// The name of the level in effect; `None` if [`init`] has not set up this process's log.
#[must_use]
pub fn level() -> Option<&'static str> {
    let level = *LOG.get()?.level.lock();
    LEVELS.into_iter().find(|(_, known)| *known == level).map(|(name, _)| name)
}

/// Changes the level until the process exits. `by` says who has asked.
///
/// # Errors
/// The reason: [`init`] has not set up this process's log.
pub fn set_level(level: Level, by: &str) -> Result<(), String> {
    let log = LOG.get().ok_or("the program that embeds this server controls its log")?;
    let mut current = log.level.lock();
    if *current != level {
        log.filter.reload(log.program.filter(level)).map_err(|error| error.to_string())?;
        tracing::info!(target: AUDIT, from = %*current, to = %level, by, "log level changed");
        *current = level;
    }
    Ok(())
}

/// Logs a change that has taken effect.
pub fn audit(Record { actor, action, detail, .. }: &Record) {
    let Actor { namespace, name, address, certificate } = actor;
    let certificate = Some(certificate).filter(|certificate| !certificate.is_empty());
    tracing::info!(target: AUDIT, action, detail, namespace, who = name, address, certificate);
}
