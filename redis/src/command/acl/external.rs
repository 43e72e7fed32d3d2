//! The passwords of the user `default` that are not in the catalog: `--requirepass` and the token.
//!
//! No command can remove them. So a command that asks for that is refused, because its OK would
//! tell an operator that a leaked password is void.

use bytes::Bytes;
use sha2::{Digest, Sha256};

use crate::access::acl::{DEFAULT, PasswordHash, User};
use crate::access::schema::{OPEN_NAMESPACE, Schema};
use crate::error::CommandError;
use crate::peers::rpc::{Data, Empty, Question, Response};
use crate::state::host::Host;

const OPTION_STAYS: &str = "ERR nothing was changed, because these rules would remove the password \
    of --requirepass; restart every server with a new password in that option, or create another \
    user with all rights and send ACL SETUSER default off";

const STORES_MISSING: &str = "TRYAGAIN nothing was changed, because some stores did not tell \
    whether these rules would remove the password of their --requirepass; start, upgrade or remove \
    them, or create another user with all rights and send ACL SETUSER default off";

/// Checks that rules for the user `default` of a namespace leave those passwords alone. The result
/// asks the other stores, whose options may differ.
pub(super) fn check_rules(
    host: &dyn Host,
    namespace: u32,
    rules: Vec<Bytes>,
) -> impl Future<Output = Result<(), CommandError>> + Send + use<> {
    let token = host.schema().token(namespace);
    let mut hashes = host.schema().option_hashes();
    let peers = &host.services().peers;
    let others = host.topology().nodes().len().saturating_sub(1);
    let asking = peers.ask_each(Question::PasswordHashes(Empty {}).into(), peers.up());
    async move {
        if token.is_some_and(|token| User::would_lose(token, &rules)) {
            return Err(CommandError::custom(format!(
                "ERR nothing was changed, because these rules would remove the token of this \
                 namespace; replace it with neoctl namespace put {namespace} --new-token"
            )));
        }
        if namespace != OPEN_NAMESPACE || !User::may_lose_password(&rules) {
            return Ok(());
        }
        let responses = asking.await;
        let answers = Vec::from_iter(responses.iter().filter_map(Response::data));
        for answer in &answers {
            hashes.extend_from_slice(answer.as_chunks().0);
        }
        if hashes.into_iter().any(|hash| User::would_lose(hash, &rules)) {
            return Err(CommandError::custom(OPTION_STAYS));
        }
        if answers.len() < others {
            return Err(CommandError::custom(STORES_MISSING));
        }
        Ok(())
    }
}

/// The answer to the question of [`check_rules`].
pub(crate) fn answer(schema: &Schema) -> Response {
    Response::Data(Data { bytes: schema.option_hashes().concat().into() })
}

/// Whether `default` has a token, or a password in the catalog, other than this one.
pub(crate) fn has_other_password(schema: &Schema, password: &[u8]) -> bool {
    let given: PasswordHash = Sha256::digest(password).into();
    let user = schema.user(OPEN_NAMESPACE, DEFAULT);
    let stored = user.iter().flat_map(|user| user.passwords()).copied();
    stored.chain(schema.token(OPEN_NAMESPACE)).any(|hash| hash != given)
}
