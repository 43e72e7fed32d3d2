//! The ACL users in the schema, and how a login finds one.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use neokv_encoding::catalog::{Catalog, USERS};

use super::{Grant, Known, OPEN_NAMESPACE, Proof, Schema, TokenSum};
use crate::access::acl::{AT, DEFAULT, PasswordHash, User, Users};
use crate::access::password::Password;

/// The record of the user `default`, if it has one, once a stale catalog is fresh again.
///
/// A stale store lets clients in as `default`, so that they can ask what is wrong with it. Such a
/// login stands only if this record would have allowed it.
pub(super) type Confirmation = OnceLock<Option<User>>;

/// Makes the token of the default namespace a password of its user `default`. That protects the
/// same keys on a standalone server, which has no tokens.
pub fn add_default_password(catalog: &mut Catalog, token: TokenSum) {
    let stored = catalog.get(OPEN_NAMESPACE, USERS, DEFAULT);
    let stored = stored.map(|record| User::decode(DEFAULT, record));
    let mut user = stored.unwrap_or_else(|| User::unchanged_default(true));
    user.add_password(token);
    catalog.insert(OPEN_NAMESPACE, USERS, DEFAULT, user.encode());
}

impl Schema {
    /// Replaces the users by those of a catalog that `is_used`. Returns the namespace and id of
    /// each one whose connections must check their rights. Calls must not overlap.
    pub(crate) fn learn_users(
        &self,
        catalog: &Catalog,
        is_used: impl Fn(u32, &str) -> bool,
    ) -> BTreeSet<(u32, u64)> {
        let old = Arc::clone(&self.known.load().users);
        let new = Arc::new(old.next(catalog, is_used));
        let mut affected = &old.differing_from(&new) | &new.differing_from(&old);
        if !affected.is_empty() {
            let before = self.known.rcu(|before| Known {
                version: before.version + 1,
                users: Arc::clone(&new),
                ..Known::clone(before)
            });
            self.version.fetch_max(before.version + 1, Ordering::Release);
        }
        if self.are_users_fresh() {
            let confirmation = self.next_confirmation.swap(Arc::default());
            confirmation.get_or_init(|| self.known.load().default_user().cloned());
        } else {
            affected.extend(new.differing_from(&Users::default()));
        }
        affected
    }

    /// What a login must be confirmed by. Call it before the users are read: they may be replaced
    /// and become fresh in between.
    pub(super) fn needed_confirmation(&self) -> Option<Arc<Confirmation>> {
        let next = self.next_confirmation.load_full();
        (!self.are_users_fresh()).then_some(next)
    }

    /// False if users may have changed without this node knowing.
    pub(crate) fn are_users_fresh(&self) -> bool {
        self.catalog.is_fresh()
    }

    /// The hashes of the password of `--requirepass`; none without that option.
    pub(crate) fn option_hashes(&self) -> Vec<PasswordHash> {
        self.password.as_ref().map(Password::hashes).unwrap_or_default()
    }

    /// Whether `--requirepass` or a token guards a namespace.
    pub(crate) fn is_protected(&self, namespace: u32) -> bool {
        self.is_protected_in(&self.known.load(), namespace)
    }

    pub(super) fn is_protected_in(&self, known: &Known, namespace: u32) -> bool {
        namespace != OPEN_NAMESPACE || self.password.is_some() || known.token(namespace).is_some()
    }

    /// A user of a namespace. `default` always exists.
    pub(crate) fn user(&self, namespace: u32, name: &str) -> Option<Arc<User>> {
        let unchanged = || Arc::new(User::unchanged_default(self.is_protected(namespace)));
        let stored = self.known.load().users.get(namespace, name).cloned();
        stored.or_else(|| (name == DEFAULT).then(unchanged))
    }

    /// All users of a namespace, by name.
    pub(crate) fn users_of(&self, namespace: u32) -> Vec<Arc<User>> {
        let known = self.known.load();
        let named = known.users.of(namespace).filter(|user| user.name != DEFAULT).cloned();
        let mut users: Vec<_> = named.chain(self.user(namespace, DEFAULT)).collect();
        users.sort_by(|one, other| one.name.cmp(&other.name));
        users
    }

    /// The namespace that the name in AUTH leads to, and the user's name there.
    pub(crate) fn split_login<'l>(&self, login: &'l [u8]) -> (u32, &'l [u8]) {
        let text = std::str::from_utf8(login).ok();
        let found = text.map(|login| self.known.load().split_login(login));
        found.map_or((OPEN_NAMESPACE, login), |(namespace, name)| (namespace, name.as_bytes()))
    }

    /// Whether the name in AUTH is that of a user.
    pub(crate) fn has_login(&self, login: &[u8]) -> bool {
        login == DEFAULT.as_bytes() || self.known.load().find_login(login).is_some()
    }
}

impl Known {
    /// The user `default` of the default namespace, if it was changed.
    pub(super) fn default_user(&self) -> Option<&User> {
        self.users.get(OPEN_NAMESPACE, DEFAULT).map(|user| &**user)
    }

    /// Whether a client got in as `default` only because the catalog was stale.
    pub(super) fn has_refuted(&self, grant: &Grant) -> bool {
        let is_default = grant.namespace == OPEN_NAMESPACE && grant.proof != Proof::User;
        let Some(confirmation) = grant.confirmation.as_ref().filter(|_| is_default) else {
            return false;
        };
        let user = confirmation.get().map_or(self.default_user(), Option::as_ref);
        user.is_some_and(|it| {
            !it.is_enabled || grant.proof == Proof::None && !it.takes_any_password
        })
    }

    /// A user of the default namespace may have any name and goes first, so that no tenant can
    /// take its login.
    fn split_login<'l>(&self, login: &'l str) -> (u32, &'l str) {
        let of_tenant = || {
            let (name, namespace) = login.split_once(AT)?;
            let (id, _) = self.namespaces.iter().find(|(_, known)| known.name == namespace)?;
            Some((*id, name)).filter(|_| *id != OPEN_NAMESPACE)
        };
        let is_operators = self.users.get(OPEN_NAMESPACE, login).is_some();
        of_tenant().filter(|_| !is_operators).unwrap_or((OPEN_NAMESPACE, login))
    }

    fn find_login(&self, login: &[u8]) -> Option<(u32, &Arc<User>)> {
        let (namespace, name) = self.split_login(std::str::from_utf8(login).ok()?);
        Some((namespace, self.users.get(namespace, name)?))
    }

    /// Logs in a user other than `default`.
    pub(super) fn admit_user(&self, login: &[u8], password: &[u8]) -> Option<Grant> {
        let (namespace, user) = self.find_login(login)?;
        let is_right = user.takes_any_password || user.has_password(password);
        (is_right && user.is_enabled).then(|| self.grant_user(namespace, user))
    }

    /// `None` if the user or its namespace was deleted.
    pub(super) fn renew_user(&self, grant: &Grant) -> Option<Grant> {
        let (namespace, old) = (grant.namespace, grant.user.as_ref()?);
        let user = self.users.get(namespace, &old.name).filter(|user| user.id == old.id)?;
        let exists = namespace == OPEN_NAMESPACE || self.namespaces.contains_key(&namespace);
        exists.then(|| self.grant_user(namespace, user))
    }

    fn grant_user(&self, namespace: u32, user: &Arc<User>) -> Grant {
        Grant { user: Some(Arc::clone(user)), ..self.grant(namespace, Proof::User) }
    }
}

impl Grant {
    /// Its user, unless that is `default`.
    pub(crate) fn named_user(&self) -> Option<&User> {
        self.user.as_deref().filter(|_| self.proof == Proof::User)
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.user.as_ref().is_none_or(|user| user.is_enabled)
    }
}
