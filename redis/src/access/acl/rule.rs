//! The syntax that all rules share, and why one is refused.

use bytes::Bytes;
use neokv_commands::command::declare::CommandTable;

use super::CATEGORIES;
use crate::error::shown;

/// Commands of Redis and Valkey that may be missing here. Rules written for those servers name
/// them, while any other unknown name is probably a typo that would leave a command allowed.
const FOREIGN: &str = "bgrewriteaof clusterscan commandlog debug failover latency \
    lolwut migrate module pfdebug pfselftest psync replicaof restore-asking slaveof \
    client|capa client|import-source cluster|addslots cluster|addslotsrange cluster|bumpepoch \
    cluster|cancelslotmigrations cluster|count-failure-reports cluster|delslots \
    cluster|delslotsrange cluster|failover cluster|flushslot cluster|flushslots cluster|forget \
    cluster|getslotmigrations cluster|meet cluster|migrateslots cluster|myshardid \
    cluster|replicate cluster|reset cluster|saveconfig cluster|set-config-epoch cluster|setslot \
    cluster|slot-stats cluster|syncslots memory|malloc-stats memory|purge \
    memory|stats script|debug script|show \
    arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget \
    armset arnext arop arring arscan arseek arset cluster|migration hotkeys increx \
    trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem \
    vsetattr vsim xcfgset xidmprecord xnack stralgo post host:";

/// The categories of Redis 8 and its modules that have no command here.
const FOREIGN_CATEGORIES: &str = "@array @cms @cuckoo @search @tdigest @timeseries @topk";

/// What comes before the dot in the commands of those modules.
const MODULES: &str = "_ft bf cf cms ft json search tdigest timeseries topk ts";

fn is_in(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

/// Whether Redis or Valkey has a command of this lower-case name that may be missing here.
pub(crate) fn is_foreign(name: &str) -> bool {
    is_in(FOREIGN, name) || name.split_once('.').is_some_and(|(it, _)| is_in(MODULES, it))
}

/// What is wrong with a rule. The texts are those of Redis, where it has the error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Invalid {
    #[error("Syntax error")]
    Syntax,
    #[error("Unknown command or category name in ACL")]
    UnknownName,
    #[error("Allowing first-arg of a subcommand is not supported")]
    ArgumentOfSubcommand,
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not \
         have any effect. Try 'resetkeys' to start with an empty list of patterns"
    )]
    AfterAllKeys,
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does \
         not have any effect. Try 'resetchannels' to start with an empty list of channels"
    )]
    AfterAllChannels,
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal \
         characters"
    )]
    Hash,
    #[error("Database rules are not supported; use a namespace, or allow only +select|N")]
    Databases,
}

/// Why rules were refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RuleError {
    #[error("Error in ACL SETUSER modifier '{rule}': {why}")]
    Invalid { rule: String, why: String },
    #[error("Unmatched parenthesis in acl selector starting at '{0}'.")]
    Unmatched(String),
    #[error("the rules of a user may take at most {0} bytes")]
    TooLong(usize),
}

impl Invalid {
    /// The error about this rule. It leaves out passwords, because clients log errors.
    pub(super) fn of(self, rule: &[u8]) -> RuleError {
        RuleError::Invalid { rule: without_passwords(rule), why: self.to_string() }
    }
}

fn without_passwords(rule: &[u8]) -> String {
    let is_separator = |byte: &u8| byte.is_ascii_whitespace() || b"(\"'".contains(byte);
    let starts_word =
        |at: usize| at.checked_sub(1).and_then(|at| rule.get(at)).is_none_or(is_separator);
    let mut marks = rule.iter().enumerate();
    match marks.find(|(at, byte)| b"<>#!".contains(byte) && starts_word(*at)) {
        Some((at, _)) => shown(rule.get(..=at).unwrap_or_default()) + "(redacted)",
        None => shown(rule),
    }
}

/// Whether a name or a pattern can be one word of a line of ACL LIST.
pub(super) fn is_word(text: &[u8]) -> bool {
    !text.iter().any(|byte| matches!(byte, 0 | b' ' | b'\t'..=b'\r'))
}

/// Makes one rule of each selector that spans several words: `(+get`, `~a)`.
pub(crate) fn join_selectors(words: &[Bytes]) -> Result<Vec<Bytes>, RuleError> {
    let (mut rules, mut rest) = (Vec::new(), words);
    while let Some(first) = rest.first() {
        let last = match first.starts_with(b"(") {
            true => rest.iter().position(|word| word.ends_with(b")")),
            false => Some(0),
        };
        let split = last.and_then(|last| rest.split_at_checked(last + 1));
        let (rule, after) = split.ok_or_else(|| RuleError::Unmatched(without_passwords(first)))?;
        // A copy, because an argument shares the connection's read buffer.
        rules.push(Vec::from_iter(rule.iter().map(|word| &word[..])).join(&b' ').into());
        rest = after;
    }
    Ok(rules)
}

/// Checks what follows the sign of a command rule, in lower case.
pub(super) fn check_name(
    name: &str,
    allows: bool,
    commands: &dyn CommandTable,
) -> Result<(), Invalid> {
    let is_category = CATEGORIES.contains(&name) || is_in(FOREIGN_CATEGORIES, name);
    if is_category || commands.lookup(name.as_bytes()).is_some() || is_foreign(name) {
        return Ok(());
    }
    // What is left can only allow a command with one first argument, as `+select|0` does.
    let (command, argument) = name.rsplit_once('|').ok_or(Invalid::UnknownName)?;
    match commands.lookup(command.as_bytes()) {
        _ if is_foreign(command) => Ok(()),
        None => Err(Invalid::UnknownName),
        Some(_) if !allows => Err(Invalid::UnknownName),
        Some(command) if command.is_subcommand() => Err(Invalid::ArgumentOfSubcommand),
        Some(_) if argument.is_empty() => Err(Invalid::Syntax),
        Some(command) if !command.subcommands.is_empty() => Err(Invalid::UnknownName),
        Some(_) => Ok(()),
    }
}
