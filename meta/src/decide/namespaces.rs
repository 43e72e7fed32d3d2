//! Namespaces: parts of the keyspace that do not see each other, each behind a token.
//!
//! Namespace 0 is what clients see that give no token. It has no record, unless it has a quota or
//! a token.

use std::ops::Range;

use neokv_encoding::eviction::Policy;
use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};

use super::{Refusal, catalog, restore};
use crate::records::Draft;

/// Bytes of a SHA-256 sum.
const SUM_BYTES: usize = 32;

/// Longest name, in bytes.
const LONGEST_NAME: usize = 64;

/// The ids under which databases 1 to 15 of other namespaces are stored.
pub const DATABASE_IDS: Range<u32> = (1 << 24)..(1 << 28);

/// Makes a namespace, or changes its name, token or quota. One that exists keeps its token if none
/// is given.
///
/// # Errors
///
/// Its name or token is missing, wrong, or another namespace's, a new id is reserved for
/// databases, or its limit on stored bytes is not allowed.
pub fn put(draft: &mut Draft<'_>, id: u32, mut namespace: proto::Namespace) -> Result<(), Refusal> {
    // A backup may hold a namespace that got such an id from an earlier release.
    if DATABASE_IDS.contains(&id)
        && restore::current(draft.records()).is_none()
        && !draft.records().namespaces().any(|(known, _)| known == id)
    {
        let Range { start, end } = DATABASE_IDS;
        return Err(format!(
            "namespace IDs {start} to {} are reserved for databases; choose an ID below {start}",
            end - 1
        ));
    }
    if namespace.token_sha256.is_empty() {
        let mut known = draft.records().namespaces();
        let known = known.find(|(known, _)| *known == id);
        namespace.token_sha256 =
            known.map(|(_, known)| known.token_sha256.clone()).unwrap_or_default();
    }
    check_maxmemory(id, &namespace)?;
    let name = &namespace.name;
    if name.is_empty() || name.len() > LONGEST_NAME || name.chars().any(char::is_control) {
        return Err(format!("a namespace name must be 1 to {LONGEST_NAME} printable bytes"));
    }
    let sum = &namespace.token_sha256;
    let may_lack_token = id == 0 && sum.is_empty();
    if sum.len() != SUM_BYTES && !may_lack_token {
        return Err(format!("the token's SHA-256 must be {SUM_BYTES} bytes, not {}", sum.len()));
    }
    for (other, known) in draft.records().namespaces().filter(|(other, _)| *other != id) {
        if known.name == *name {
            return Err(format!("namespace {other} is already named {name:?}"));
        }
        if !sum.is_empty() && known.token_sha256 == *sum {
            return Err(format!("namespace {other} already uses this token"));
        }
    }
    draft.put(Name::Namespace(id), Kind::Namespace(namespace));
    Ok(())
}

fn check_maxmemory(id: u32, namespace: &proto::Namespace) -> Result<(), Refusal> {
    let policy = &namespace.maxmemory_policy;
    if namespace.maxmemory == 0 && policy.is_empty() {
        return Ok(());
    }
    if id == 0 {
        return Err("set the limit of namespace 0 with CONFIG SET maxmemory, or with the option \
                    --maxmemory of the stores"
            .into());
    }
    if !policy.is_empty() && Policy::from_name(policy).is_none() {
        return Err(format!("{policy:?} is not a maxmemory policy"));
    }
    Ok(())
}

/// Removes a namespace, with its users and function libraries. Its keys stay, and nobody sees them
/// until a namespace has its id again.
///
/// # Errors
///
/// There is none with this id.
pub fn remove(draft: &mut Draft<'_>, id: u32) -> Result<(), Refusal> {
    if !draft.records().namespaces().any(|(known, _)| known == id) {
        return Err(format!("namespace {id} does not exist"));
    }
    draft.remove(Name::Namespace(id));
    catalog::remove_namespace(draft, id)
}
