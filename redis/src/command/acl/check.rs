//! Applying a user's rules: to a command, to the calls of a script, and to what a connection has
//! begun under earlier rules.

use std::cell::OnceCell;
use std::time::Instant;

use bytes::Bytes;
use neokv_encoding::catalog::Catalog;

use crate::access::acl::{Attempt, DEFAULT, DenialLog, Permissions, Place, Reason, User};
use crate::access::schema::OPEN_NAMESPACE;
use crate::catalog;
use crate::clients::pubsub::ChannelKind;
use crate::command::declare::{Flag, Role};
use crate::command::{Args, Command, Handler};
use crate::error::CommandError;
use crate::machine::LogCommand;
use crate::peers::rpc;
use crate::session::Session;
use crate::state::host::Host;

/// Why a tenant, who may see the keys of its namespace, cannot see the server and its clients.
pub(crate) const NOT_FOR_TENANTS: &str =
    "only clients of the default namespace may run this command";

/// Whether any user of a namespace can run a command.
#[inline]
pub(crate) fn is_available(command: &Command, namespace: u32) -> bool {
    // MEMORY DOCTOR describes the whole process, although Redis does not call it administrative.
    let is_for_operators = || command.has(Flag::Admin) || command.is(Role::DiagnosesMemory);
    namespace == OPEN_NAMESPACE || !is_for_operators() || command.is(Role::ForTenants)
}

/// Checks that `user` may make a call on this connection, and logs a refusal. `running` is the
/// command that the connection runs: the same one, or EXEC.
pub(crate) fn authorize(
    host: &dyn Host,
    (session, user): (&Session, &User),
    (command, args): (&Command, &Args),
    running: &Command,
) -> Result<(), CommandError> {
    if !host.schema().are_users_fresh() && !command.has(Flag::NoAuth) {
        return Err(catalog::stale());
    }
    check_rules(host, (session, user), (command, args), running)
}

/// Like [`authorize`], however old the rules may be.
pub(crate) fn check_rules(
    host: &dyn Host,
    (session, user): (&Session, &User),
    (command, args): (&Command, &Args),
    running: &Command,
) -> Result<(), CommandError> {
    // A tenant chooses both the patterns and the keys, so matching may take long.
    let _meter = host.services().tenants().meter(session.namespace());
    let Err(denial) = user.permissions.check(command, args) else { return Ok(()) };
    let is_queued = session.queue.is_some() || running.is(Role::RunsTransaction);
    let client = host.clients().line(&session.client, Instant::now(), Some(running.name));
    let attempt = Attempt {
        reason: denial.into(),
        place: if is_queued { Place::Transaction } else { Place::TopLevel },
        object: denial.object(command, args),
        user: user.name.as_bytes(),
        client: client.as_bytes(),
    };
    host.services().admin.denials.record(session.namespace(), &attempt);
    Err(CommandError::custom(denial.error(&user.name, command, args)))
}

/// Logs a failed login, for the namespace that it was meant for.
pub(crate) fn log_failed_login(host: &dyn Host, session: &Session, login: &[u8], command: &str) {
    let (namespace, user) = host.schema().split_login(login);
    let client = host.clients().line(&session.client, Instant::now(), Some(command));
    let (reason, place, client) = (Reason::Auth, Place::TopLevel, client.as_bytes());
    let attempt = Attempt { reason, place, object: b"AUTH", user, client };
    host.services().admin.denials.record(namespace, &attempt);
}

/// Whether the connection's subscriptions, MONITOR and tracking may go on under this user, which
/// replaces the one that it has. `None` may do everything.
pub(crate) fn may_keep_listening(session: &Session, user: Option<&User>) -> bool {
    let Some(User { permissions, .. }) = user.filter(|it| !it.permissions.allow_everything())
    else {
        return true;
    };
    let may_receive = session.subscriber.as_ref().is_none_or(|subscriber| {
        let mut names = subscriber.subscriptions();
        names.all(|(kind, name)| permissions.allow_channel(name, *kind == ChannelKind::Pattern))
            && subscriber.monitors_by().is_none_or(|it| permissions.check(it, &[]).is_ok())
    });
    // A client's cache may hold what it can no longer read. It drops that with the connection.
    let has_same_rules = session.user().is_some_and(|it| it.permissions == *permissions);
    may_receive && (has_same_rules || !session.is_tracking())
}

/// Ends the connection, without another message, unless it [`may_keep_listening`].
pub(crate) fn stop_listening_unless_allowed(session: &mut Session, user: Option<&User>) {
    if !may_keep_listening(session, user) {
        (session.subscriber, session.closing) = (None, true);
    }
}

/// Puts the users of a catalog into effect on this node. Their connections are woken if they have
/// changed, or if the catalog is stale.
pub(crate) fn apply_users(host: &dyn Host, catalog: &Catalog) {
    let is_unlocked = host.settings().config.unlock_default_user;
    let is_used =
        |namespace, name: &str| name != DEFAULT || namespace == OPEN_NAMESPACE && !is_unlocked;
    let affected = host.schema().learn_users(catalog, is_used);
    if affected.is_empty() {
        return;
    }
    for client in host.clients().all() {
        if affected.contains(&(client.tenant(), client.login.user_id())) {
            client.login.request_review();
            client.wake();
        }
    }
}

/// The user of a script, as the leader that runs it knows them.
pub(crate) struct ScriptUser {
    client: Bytes,
    name: String,
    permissions: Permissions,
}

impl ScriptUser {
    /// The connection's rules, one on each line, unless they allow everything.
    pub(crate) fn rules(session: &Session) -> Option<Bytes> {
        let user = session.user().filter(|it| !it.permissions.allow_everything())?;
        Some(user.permissions.rules().join(&b'\n').into())
    }

    /// The user of a request, if it runs scripts that must be checked. `running` is the command
    /// that the connection runs: the same one, or EXEC. `rules` caches [`ScriptUser::rules`].
    pub(crate) fn of_request(
        (session, rules): (&Session, &OnceCell<Option<Bytes>>),
        request: &LogCommand,
        running: &str,
    ) -> Option<Box<rpc::User>> {
        let name = &session.user()?.name;
        let is_script =
            |it: &Command| matches!(it.handler, Handler::Evaluated) && !it.is(Role::Watches);
        let commands: Vec<u32> = match request {
            LogCommand::Client { command, .. } if is_script(command) => vec![0],
            LogCommand::Transaction(transaction) => {
                let all = (0..).zip(&transaction.statements);
                all.filter(|(_, it)| is_script(it.command)).map(|(index, _)| index).collect()
            }
            _ => Vec::new(),
        };
        if commands.is_empty() {
            return None;
        }
        let rules = rules.get_or_init(|| ScriptUser::rules(session)).clone()?;
        let client = &session.client;
        let client = format!("id={} addr={} cmd={running} user={name}", client.id, client.peer);
        let name = name.to_string().into();
        Some(Box::new(rpc::User { client: client.into(), name, rules, commands }))
    }

    /// Decodes the user of a request on its leader.
    pub(crate) fn decode(user: &rpc::User) -> Result<ScriptUser, CommandError> {
        let name = String::from_utf8(user.name.to_vec()).ok();
        let (name, permissions) = name.zip(Permissions::decode(&user.rules)).ok_or(
            CommandError::custom("ERR failed to decode the ACL rules of the script's user"),
        )?;
        Ok(ScriptUser { client: user.client.clone(), name, permissions })
    }

    pub(crate) fn may_call(&self, command: &Command, args: &Args) -> bool {
        self.permissions.check(command, args).is_ok()
    }

    /// Checks one call of the script, and logs a refusal for its namespace.
    pub(crate) fn authorize(
        &self,
        (log, namespace): (&DenialLog, u32),
        command: &Command,
        args: &Args,
    ) -> Result<(), CommandError> {
        let Err(denial) = self.permissions.check(command, args) else { return Ok(()) };
        let attempt = Attempt {
            reason: denial.into(),
            place: Place::Script,
            object: denial.object(command, args),
            user: self.name.as_bytes(),
            client: &self.client,
        };
        log.record(namespace, &attempt);
        let error = denial.error(&self.name, command, args);
        let why = error.split_once(' ').map_or("", |(_code, why)| why);
        Err(CommandError::custom(format!("ERR ACL failure in script: {why}")))
    }
}
