//! Protected mode: a client on another machine is served only after it has shown a credential.
//!
//! Redis refuses such a client when it connects, if the user `default` has no password. Here its
//! first command is refused instead, unless that is a login: a tenant must be able to send its
//! token while the default namespace is open to this machine.

use std::sync::atomic::Ordering;

use crate::access::schema::Grant;
use crate::clients::Client;
use crate::error::CommandError;
use crate::session::Session;
use crate::state::host::Host;

/// Clients know this error by its first words, which are those of Redis.
const DENIED: &str = "DENIED Redis is running in protected mode: the default user has no \
    password, so other machines are refused. Restart the server with --requirepass-file, or send \
    ACL SETUSER default >PASSWORD over loopback. To serve everyone who can reach this port, \
    restart it with --protected-mode no";

/// Whether the client must show a credential, even if the default user has none.
fn needs_credential(host: &dyn Host, client: &Client) -> bool {
    !client.peer.ip().to_canonical().is_loopback()
        && !client.login.has_certificate()
        && host.services().admin.is_protected_mode.load(Ordering::Relaxed)
}

/// What a client may do that has not logged in.
pub(crate) fn initial_grant(host: &dyn Host, client: &Client) -> Option<Grant> {
    host.schema().open().filter(|_| !needs_credential(host, client))
}

/// For a client without a grant: refuses it, if only protected mode keeps it out.
pub(crate) fn check_anonymous(host: &dyn Host, session: &mut Session) -> Result<(), CommandError> {
    if needs_credential(host, &session.client) && host.schema().open().is_some() {
        return Err(deny(session));
    }
    Ok(())
}

/// Refuses a login that any password would have passed.
pub(super) fn check_login(
    host: &dyn Host,
    session: &mut Session,
    grant: &Grant,
) -> Result<(), CommandError> {
    if needs_credential(host, &session.client) && host.schema().is_anonymous(grant) {
        return Err(deny(session));
    }
    Ok(())
}

fn deny(session: &mut Session) -> CommandError {
    session.closing = true;
    CommandError::custom(DENIED)
}
