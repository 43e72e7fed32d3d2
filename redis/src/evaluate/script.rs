//! Running a script inside an evaluation, and the commands that it calls.
//!
//! An error in the script keeps its earlier writes, as in Redis. A script that NeoKV stops for a
//! reason of its own leaves nothing behind: a kill, a limit, or a call that Redis would have run.

use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_encoding::slot::slot_of;
use neokv_engine::reserve::Shortage;
use neokv_resp::Reply;
use neokv_script::{Abort, Flags, Host, Invocation};

use super::observe::observe;
use super::run::{Deferral, Run, failure};
use crate::access::acl::is_foreign;
use crate::catalog::functions::BoundCall;
use crate::command::acl::check::ScriptUser;
use crate::command::declare::keys::keys;
use crate::command::declare::{Flag, Role};
use crate::command::nested::{self, NOT_IN_SCRIPT};
use crate::command::script::keys_and_args;
use crate::command::{Args, Command, CommandResult, Handler, args, pubsub, table};
use crate::error::{CommandError, shown};
use crate::machine::{Mark, Statement};
use crate::namespace::OPEN_NAMESPACE;
use crate::peers::rpc::RunningFunction;

const MAY_WRITE: &str = "ERR Can not execute a script with write flag using *_ro command.";
const NO_CLUSTER: &str = "ERR Can not run script on cluster, 'no-cluster' flag is set.";
const FUNCTION_KILLED: &str = "ERR Script killed by user with FUNCTION KILL.";
const STOPPING: &str = "TRYAGAIN the server is shutting down; the script's writes were discarded";
const OTHER_SLOT: &str = "ERR Script attempted to access keys that do not hash to the same slot";
const OTHER_REGION: &str = "ERR Script attempted to access a non local key in a cluster node";

/// Bytes of the status and error texts in a script's reply. [`Draft::hold`] takes those to be
/// short, as they are in the replies of commands.
///
/// [`Draft::hold`]: crate::machine::Draft::hold
fn line_bytes(reply: &Reply) -> u64 {
    match reply {
        Reply::Simple(text) | Reply::Error(text) => text.len() as u64,
        Reply::BigNumber(digits) => digits.len() as u64,
        Reply::Array(items) | Reply::Set(items) => items.iter().map(line_bytes).sum(),
        Reply::Map(pairs) => pairs.iter().map(|(key, it)| line_bytes(key) + line_bytes(it)).sum(),
        _ => 0,
    }
}

/// Tells the client that an error has undone its script.
fn discarded(reply: Reply) -> Reply {
    match reply {
        Reply::Error(text) => Reply::error(format!("{text} (the script's writes were discarded)")),
        other => other,
    }
}

/// Whether a call names a command or subcommand of Redis that NeoKV lacks.
fn is_missing(args: &Args) -> bool {
    let word = |at| args.get(at).map(|it: &Bytes| shown(it).to_lowercase()).unwrap_or_default();
    let names = [word(0), format!("{}|{}", word(0), word(1))];
    table::find(args).is_err() && names.iter().any(|name| is_foreign(name))
}

/// What a call runs, and with what.
struct Program<'a> {
    /// The source of the script, or of the function's library.
    body: &'a Bytes,
    flags: Flags,
    keys: &'a Args,
    arguments: &'a Args,
    function: Option<BoundCall<'a>>,
}

/// The server as one script sees it.
struct Calls<'r, 'e> {
    run: &'r mut Run<'e>,
    /// The state before the script.
    start: Mark,
    /// The waits of the run that the interpreter knows of, or that came before the script.
    waited: Duration,
    /// The namespace, and the stored one of the selected database.
    owner: u32,
    namespace: u32,
    /// Whose rules its calls must obey, if there are any.
    user: Option<ScriptUser>,
    is_read_only: bool,
    /// Whether a nearly full disk refuses its next write. It never stops a script half way.
    needs_space: bool,
    /// The slot of its first key.
    slot: Option<u16>,
    /// Whether it may be routed again by that key.
    may_move: bool,
    /// Whether it has called a command that only the scripts of Redis have. It may catch that
    /// error, because that is how scripts find out what a server can do.
    has_missed_command: bool,
    /// Its reply, if a call has ended it.
    aborted: Option<Reply>,
}

impl Run<'_> {
    /// Runs an EVAL, EVALSHA or FCALL that has its source. One that `stands_alone` is not
    /// part of a transaction.
    pub(super) fn script(&mut self, statement: &Statement, stands_alone: bool) -> Reply {
        let before = self.checkpoint();
        match self.try_script(statement, stands_alone) {
            Ok(reply) => {
                self.draft.hold_bytes(line_bytes(&reply));
                reply
            }
            Err(reply) => {
                self.rollback(before);
                reply
            }
        }
    }

    /// Reads a call, and checks its flags against the command and the server.
    fn program<'a>(&self, command: &Command, args: &'a Args) -> Result<Program<'a>, Reply> {
        let function = command.is(Role::CallsFunction).then(|| BoundCall::of(args)).flatten();
        let (body, flags, words) = match &function {
            Some(call) => (call.source, call.flags, call.words),
            None => {
                let body = args::get(args, 1).map_err(|error| error.reply())?;
                (body, neokv_script::flags(body)?, args)
            }
        };
        let (keys, arguments) = keys_and_args(words).map_err(|error| error.reply())?;
        if flags.no_cluster && function.is_some() && self.evaluator.services.cluster_mode {
            return Err(Reply::error(NO_CLUSTER));
        }
        if flags.declared && !flags.no_writes && command.has(Flag::ReadOnly) {
            return Err(Reply::error(MAY_WRITE));
        }
        Ok(Program { body, flags, keys, arguments, function })
    }

    /// Keeps a script with flags from starting in a full namespace, as Redis does. Once it has
    /// written, even by a delete, nothing could stop it.
    fn check_room(&self, namespace: u32, flags: Flags) -> Result<(), CommandError> {
        if flags.declared && !flags.no_writes && !flags.allow_oom {
            self.evaluator.services.maxmemory.check(namespace)?;
        }
        Ok(())
    }

    /// The error is the reply of a script whose writes must be discarded.
    fn try_script(&mut self, statement: &Statement, stands_alone: bool) -> Result<Reply, Reply> {
        let Statement { namespace, command, args } = statement;
        let Program { body, flags, keys, arguments, function } = self.program(command, args)?;
        let user = self.user.map(ScriptUser::decode).transpose().map_err(|error| error.reply())?;
        self.check_room(*namespace, flags).map_err(|error| error.reply())?;
        let services = &*self.evaluator.services;
        let (owner, seed) = (services.databases.owner(*namespace), self.draft.seed());
        let aborted = |abort: Abort| Reply::error(abort.to_string());
        // A spanning script has its tenant's turn already. If it counted again, it could keep out a
        // script that holds up the Region whose lock it needs.
        let sharer = if self.is_spanning() { OPEN_NAMESPACE } else { owner };
        let asked = services.tenants().has_quotas().then(Instant::now);
        let slot = services.scripts.admit(sharer, body);
        self.slot_waits += asked.map_or(Duration::ZERO, |asked| asked.elapsed());
        let _slot = slot.map_err(|error| error.reply())?;
        let mut interpreter = services.scripts.take_interpreter(owner).map_err(aborted)?;
        let shown = function.as_ref().map(|call| RunningFunction::words(command.name, call));
        let region = self.holds_writes.then(|| self.region());
        let running = services.scripts.begin_in(region, owner, shown);
        let mut calls = Calls {
            start: self.draft.mark(),
            waited: self.waited(),
            run: self,
            owner,
            namespace: *namespace,
            user,
            is_read_only: flags.no_writes || command.has(Flag::ReadOnly),
            needs_space: !flags.allow_oom,
            slot: keys.first().map(|key| slot_of(key)),
            may_move: stands_alone,
            has_missed_command: false,
            aborted: None,
        };
        let invocation = Invocation { body, keys, args: arguments, seed, kill: &running.kill };
        let outcome = match &function {
            Some(call) => interpreter.call(call.name, invocation, &mut calls),
            None => interpreter.run(invocation, &mut calls),
        };
        match outcome {
            Ok(reply) => {
                let was_hindered = interpreter.take_met_limit() || calls.has_missed_command;
                services.scripts.return_interpreter(owner, interpreter);
                if was_hindered && reply.is_error() { Err(discarded(reply)) } else { Ok(reply) }
            }
            Err(mut abort) => {
                let mut of_call = calls.aborted;
                if running.kill.is_killed() {
                    // The kill goes before a failed call, which may ask for another run.
                    (abort, of_call, self.deferral) = (Abort::Killed, None, None);
                }
                let reply = of_call.unwrap_or_else(|| match abort {
                    Abort::Killed if services.scripts.is_stopping() => Reply::error(STOPPING),
                    Abort::Killed if function.is_some() => Reply::error(FUNCTION_KILLED),
                    _ => aborted(abort),
                });
                self.aborted = Some(reply.clone());
                if let (Abort::Killed | Abort::TimeLimit, Reply::Error(why)) = (abort, &reply) {
                    self.stopped = Some(match stands_alone {
                        true => why.clone(),
                        false => {
                            format!("EXECABORT Transaction discarded because of: {why}").into()
                        }
                    });
                }
                Err(reply)
            }
        }
    }
}

impl Host for Calls<'_, '_> {
    fn call(&mut self, args: Vec<Bytes>) -> Result<Reply, Abort> {
        let reply = match self.dispatch(args) {
            Ok(reply) => reply,
            Err(error) if error.aborts_script() => {
                self.aborted.get_or_insert_with(|| discarded(failure(&error)));
                Reply::Nil
            }
            Err(error) => error.reply(),
        };
        if self.aborted.is_some() { Err(Abort::Host) } else { Ok(reply) }
    }

    fn take_waited(&mut self) -> Duration {
        let waited = self.run.waited();
        waited.saturating_sub(std::mem::replace(&mut self.waited, waited))
    }

    fn is_permitted(&self, args: &[Bytes]) -> Result<bool, String> {
        let unknown = "ERR Invalid command passed to server.acl_check_cmd()";
        let (_, command) = table::find(args).map_err(|_| unknown)?;
        command
            .check_arity(args)
            .map_err(|_| "ERR Wrong number of args for server.acl_check_cmd()")?;
        Ok(self.user.as_ref().is_none_or(|user| user.may_call(command, args)))
    }
}

impl Calls<'_, '_> {
    fn dispatch(&mut self, args: Vec<Bytes>) -> CommandResult {
        let (position, command) = nested::in_script(&args, self.is_read_only)
            .inspect_err(|_| self.has_missed_command |= is_missing(&args))?;
        if let Some(user) = &self.user {
            user.authorize(
                (&self.run.evaluator.services.admin.denials, self.owner),
                command,
                &args,
            )?;
        }
        super::quota::charge_call(
            self.run.evaluator.services.tenants(),
            self.owner,
            command,
            &args,
        );
        let evaluator = self.run.evaluator;
        if !matches!(command.handler, Handler::Read(..) | Handler::Write(_)) && !command.is_alone()
        {
            let call = (self.namespace, position, command, args.as_slice());
            return observe(evaluator, call, || self.session_command(command, &args));
        }
        self.check_keys(command, &args)?;
        let refused_from = self.check_space(command)?;
        if evaluator.services.maxmemory.has_limits() {
            evaluator.services.touch(self.namespace, command, &args, self.run.no_touch);
        }
        let mut statement = Statement { namespace: self.namespace, command, args };
        evaluator.services.translate_database(&mut statement)?;
        let (before, earlier) = (self.run.draft.mark(), self.run.refused_from);
        let call = (self.namespace, position, command, statement.args.as_slice());
        // The time limit bounds the sum of the calls, but it cannot interrupt one.
        self.run.limit_work();
        let reply = observe(evaluator, call, || self.run.command(&statement))?;
        // The disks of other Regions refuse only what this one would.
        self.run.refused_from = earlier.into_iter().chain(refused_from).min();
        self.run.draft.release(self.start, before);
        // Its arguments enter the log, and may be far larger than the rows that it wrote.
        if self.run.draft.is_over_limit() {
            return Err(CommandError::LimitExceeded);
        }
        Ok(reply)
    }

    /// Refuses a call for which the namespace or the disk lacks space. Returns the least shortage
    /// of the disk that would.
    fn check_space(&mut self, command: &Command) -> Result<Option<Shortage>, CommandError> {
        if self.needs_space && command.has(Flag::DenyOom) {
            self.run.evaluator.services.maxmemory.check(self.namespace)?;
        }
        // As in Redis, a script that has begun to write goes on. But it must leave room for
        // deletes, so in the end it is undone as a whole.
        let refused_from = command
            .refused_from()
            .map(|least| if self.needs_space { least } else { Shortage::Critical });
        if let Some(Err(error)) = refused_from.map(|it| self.run.evaluator.disk.check_below(it)) {
            if !self.needs_space {
                self.aborted = Some(discarded(error.reply()));
            }
            return Err(error);
        }
        self.needs_space &= !command.is_write();
        Ok(refused_from)
    }

    /// Keys need not be declared, but each must be where a declared one could be.
    fn check_keys(&mut self, command: &Command, args: &Args) -> Result<(), CommandError> {
        for slot in keys(command.keys, args).map(|key| slot_of(key)) {
            let is_here = self.run.cx.descriptor.slots.contains(slot);
            if !is_here && self.slot.is_none() && self.may_move && !self.run.may_span {
                // It has touched no key yet, so it can start again in that Region.
                self.run.deferral = Some(Deferral::Elsewhere(slot));
            } else if !is_here {
                self.run.needs_slot(slot);
            }
            if self.run.evaluator.services.cluster_mode && self.slot.is_some_and(|it| it != slot) {
                return Err(CommandError::CrossRegion(OTHER_SLOT.into()));
            } else if !is_here {
                return Err(CommandError::CrossRegion(OTHER_REGION.into()));
            }
            self.slot.get_or_insert(slot);
        }
        Ok(())
    }

    /// The few commands about the connection or the server that make sense on the leader.
    fn session_command(&mut self, command: &Command, args: &Args) -> CommandResult {
        let services = &*self.run.evaluator.services;
        match command.in_script {
            Some(handler) => handler(self.run.draft.view(self.namespace).now_ms(), args),
            None if command.is(Role::DescribesNode) => {
                let host = self.run.evaluator.host.get().and_then(|host| host.upgrade());
                let host =
                    host.ok_or_else(|| CommandError::unsupported("LOADING the node is starting"))?;
                Ok(crate::command::info::of_namespace(&*host, self.owner, args))
            }
            None if command.is(Role::Selects) => {
                let index = services.select(self.owner, args::get(args, 1)?)?;
                self.namespace = services.databases.stored(self.owner, index);
                Ok(Reply::Ok)
            }
            None if command.is(Role::Publishes) && self.run.draft.left() == 0 => {
                Err(CommandError::LimitExceeded)
            }
            None if command.is(Role::Publishes) => {
                let message = pubsub::message(self.owner, args)?;
                let reached = services.pubsub.reach(&message);
                self.run.publish(message);
                Ok(Reply::count(reached))
            }
            _ => {
                self.has_missed_command = true;
                Err(CommandError::custom(NOT_IN_SCRIPT))
            }
        }
    }
}
