//! What becomes of a connection whose login has failed.
//!
//! Redis leaves it as it was, and so does a standalone server. But where a password selects a
//! namespace, the client meant other keys than those that it has now. Many clients go on after the
//! error, or have sent their commands already, so there the connection is logged out.

use super::IDENTIFY_USER;
use crate::command::{Args, args};
use crate::session::Session;
use crate::state::host::Host;

/// Whether these words try to log in, even if they are malformed.
pub(crate) fn is_login(args: &Args) -> bool {
    let is_auth = |word: &bytes::Bytes| args::is(word, "auth");
    match args {
        // A tool's question has no secret.
        [_, user, secret] if user == IDENTIFY_USER && secret.is_empty() => false,
        [name, options @ ..] if args::is(name, "hello") => options.iter().any(is_auth),
        [name, ..] => is_auth(name),
        [] => false,
    }
}

/// Logs the client out, if the command that has just failed was a login and the node may have
/// tenants. No earlier command may be in progress.
#[cold]
pub(crate) fn log_out_if_login(host: &dyn Host, session: &mut Session, args: &Args) {
    if is_login(args) && host.schema().may_have_tenants() {
        session.log_out();
    }
}
