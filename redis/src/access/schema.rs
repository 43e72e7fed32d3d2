//! Namespaces: who may come in, and which part of the keyspace that client sees.
//!
//! The rows of every key name a namespace, and a command sees the keys of one. Which one that is
//! follows from what the client has given:
//!
//! ```text
//! nothing          namespace 0, unless a password or a token protects it
//! the password     namespace 0 (--requirepass)
//! a token          the namespace whose token it is; only SHA-256 sums of tokens are known here
//! alice            namespace 0, with the password and the rules of its ACL user alice
//! alice@shop       the namespace shop, with those of its user alice
//! ```
//!
//! A server that stands alone has namespace 0 alone. In a cluster the meta servers keep the others,
//! and each node learns of changes ([`Schema::learn`]).
//!
//! A connection holds a [`Grant`]. Before it runs a batch of commands it compares one number, and
//! if the schema has changed it asks whether the grant still holds ([`Schema::renew`]). So the
//! clients of a namespace that was removed, or got another token, have to authenticate anew.

mod users;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use neokv_encoding::meta::proto;
use neokv_meta::api;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use self::users::Confirmation;
pub use self::users::add_default_password;
use crate::access::acl::{DEFAULT, User, Users};
use crate::access::databases::Databases;
use crate::access::password::Password;
use crate::access::quota::{Limits, Quota, Quotas};
use crate::catalog::CatalogCopy;
use crate::catalog::timestamps::Timestamps;

/// The namespace of clients that give no token.
pub const OPEN_NAMESPACE: u32 = crate::namespace::OPEN_NAMESPACE;

/// The reply to a data command during a restore.
pub(crate) const LOADING: &str =
    "LOADING a backup is being restored; retry when neoctl restore has finished";

/// The SHA-256 sum of a token.
pub type TokenSum = [u8; 32];

/// A part of the keyspace that the others do not see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namespace {
    /// Its id, which is in the keys of its rows.
    pub id: u32,
    /// What operators call it.
    pub name: String,
    /// What clients must give. Only namespace 0 may be without.
    pub token: Option<TokenSum>,
    /// What its clients may ask of this node.
    pub limits: Limits,
}

impl Namespace {
    /// A namespace as the meta servers keep it; `None` if the sum of its token has another length.
    #[must_use]
    pub fn from_record(id: u32, record: &proto::Namespace) -> Option<Namespace> {
        let token = match &record.token_sha256[..] {
            [] => None,
            sum => Some(sum.try_into().ok()?),
        };
        let limits =
            Limits { commands: record.commands_per_second, bytes: record.bytes_per_second };
        Some(Namespace { id, name: record.name.clone(), token, limits })
    }

    /// A namespace that no token leads to. It takes the place of one that cannot be read: namespace
    /// 0 would be open to everybody if it were just missing.
    #[must_use]
    pub fn closed(id: u32) -> Namespace {
        // Nobody knows a text with this sum.
        let token = Some(TokenSum::default());
        Namespace { id, name: String::new(), token, limits: Limits::default() }
    }
}

/// Every namespace that this node knows of, and the password.
pub struct Schema {
    password: Option<Password>,
    known: ArcSwap<Known>,
    /// That of `known`, once everybody sees it.
    version: AtomicU64,
    refuses_unknown_secrets: AtomicBool,
    databases: Arc<Databases>,
    catalog: Arc<CatalogCopy>,
    /// The namespaces as the meta servers have sent them, to be passed on to other stores.
    namespaces_copy: ArcSwapOption<api::Namespaces>,
    /// For the clients that log in while the catalog is stale.
    next_confirmation: ArcSwap<Confirmation>,
    timestamps: Arc<Timestamps>,
    /// Those of `known`, for code that has no grant.
    pub(crate) quotas: Arc<Quotas>,
    /// Whether a restore keeps all clients from the keys.
    is_loading: AtomicBool,
    /// The backup that is being restored, once a restart would know of it too; else empty.
    restoring: ArcSwap<String>,
    /// Shared while restored rows are written, and exclusive while a Region is cleared for them.
    pub(crate) restore_lock: RwLock<()>,
}

/// The schema of one instant.
#[derive(Clone, Default)]
struct Known {
    /// Another number for another schema.
    version: u64,
    namespaces: Arc<BTreeMap<u32, KnownNamespace>>,
    users: Arc<Users>,
}

struct KnownNamespace {
    name: String,
    token: Option<TokenSum>,
    quota: Option<Arc<Quota>>,
}

/// What a client may do.
#[derive(Clone, Debug)]
pub struct Grant {
    /// The namespace of its keys.
    pub namespace: u32,
    /// What it may ask for; `None`: as much as it likes.
    pub quota: Option<Arc<Quota>>,
    /// Whose rules apply; `None`: it may run every command of its namespace.
    pub(crate) user: Option<Arc<User>>,
    proof: Proof,
    /// Set if a stale catalog has admitted the client.
    confirmation: Option<Arc<Confirmation>>,
    /// The schema that it follows from.
    version: u64,
}

/// Why a client has its grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    /// It needs none.
    None,
    Password,
    Token(TokenSum),
    /// The password of a user other than `default`.
    User,
}

impl Schema {
    /// Namespace 0 alone, behind this password if there is one.
    #[must_use]
    pub fn new(password: Option<Password>) -> Schema {
        let (known, version, refuses_unknown_secrets, databases) = Default::default();
        let (is_loading, restoring, restore_lock) = Default::default();
        Schema {
            password,
            known,
            version,
            refuses_unknown_secrets,
            databases,
            quotas: Arc::default(),
            catalog: Arc::default(),
            namespaces_copy: ArcSwapOption::empty(),
            next_confirmation: ArcSwap::default(),
            timestamps: Arc::default(),
            is_loading,
            restoring,
            restore_lock,
        }
    }

    /// Whether data commands are refused because a backup is being restored.
    #[inline]
    pub(crate) fn is_loading(&self) -> bool {
        self.is_loading.load(Ordering::Acquire)
    }

    pub(crate) fn set_loading(&self, is_loading: bool) {
        self.is_loading.store(is_loading, Ordering::Release);
    }

    /// The backup whose rows this store accepts; empty if there is none.
    pub(crate) fn restoring(&self) -> String {
        String::clone(&self.restoring.load())
    }

    pub(crate) fn set_restoring(&self, backup: &str) {
        self.restoring.store(Arc::new(backup.to_owned()));
    }

    /// The catalog, which is distributed like the namespaces.
    pub(crate) fn catalog(&self) -> Arc<CatalogCopy> {
        Arc::clone(&self.catalog)
    }

    /// [`CatalogCopy::lease_left`], without touching a reference count that all threads share.
    pub(crate) fn lease_left(&self) -> std::time::Duration {
        self.catalog.lease_left()
    }

    /// The message that the namespaces were learned from; `None` before there is one.
    pub(crate) fn namespaces_copy(&self) -> Option<Arc<api::Namespaces>> {
        self.namespaces_copy.load_full()
    }

    pub(crate) fn set_namespaces_copy(&self, message: Arc<api::Namespaces>) {
        self.namespaces_copy.store(Some(message));
    }

    /// The timestamps, which all namespaces share.
    pub(crate) fn timestamps(&self) -> Arc<Timestamps> {
        Arc::clone(&self.timestamps)
    }

    /// The databases of these namespaces.
    #[must_use]
    pub fn databases(&self) -> Arc<Databases> {
        Arc::clone(&self.databases)
    }

    /// From now on a secret that matches nothing is refused, even while none is known. In a cluster
    /// it may be a token that this node has not learned yet, and its client must not end up writing
    /// to the open namespace.
    pub fn refuse_unknown_secrets(&self) {
        self.refuses_unknown_secrets.store(true, Ordering::Release);
    }

    /// Whether a secret that matches nothing may be, or have been, a tenant's token. A store of a
    /// cluster cannot rule that out: it does not know the namespaces that were removed.
    pub(crate) fn may_have_tenants(&self) -> bool {
        self.refuses_unknown_secrets.load(Ordering::Acquire) || self.known.load().has_tokens()
    }

    /// Replaces the namespaces by these, which are all that there are. A quota that has not changed
    /// keeps what was taken out of it.
    pub fn learn(&self, namespaces: impl IntoIterator<Item = Namespace>) {
        let namespaces: Vec<Namespace> = namespaces.into_iter().collect();
        self.databases.learn(namespaces.iter().map(|namespace| namespace.id));
        let before = self.known.rcu(|before| {
            let quota = |namespace: &Namespace| {
                let known = before.namespaces.get(&namespace.id);
                let known = known.and_then(|known| known.quota.clone());
                let is_same = |quota: &Arc<Quota>| {
                    quota.limits() == namespace.limits && quota.name() == namespace.name
                };
                let new = || Arc::new(Quota::new(&namespace.name, namespace.limits));
                let is_limited = !namespace.limits.is_none();
                is_limited.then(|| known.filter(is_same).unwrap_or_else(new))
            };
            let known = |namespace: &Namespace| {
                let (name, token) = (namespace.name.clone(), namespace.token);
                (namespace.id, KnownNamespace { name, token, quota: quota(namespace) })
            };
            Known {
                version: before.version + 1,
                namespaces: Arc::new(namespaces.iter().map(known).collect()),
                users: Arc::clone(&before.users),
            }
        });
        let known = self.known.load();
        let quotas = known.namespaces.iter().filter_map(|(id, it)| Some((*id, it.quota.clone()?)));
        self.quotas.set(quotas.collect());
        self.version.fetch_max(before.version + 1, Ordering::Release);
    }

    /// The sum of a namespace's token.
    pub(crate) fn token(&self, namespace: u32) -> Option<TokenSum> {
        self.known.load().token(namespace)
    }

    /// Whether any client can be asked for a password or a token.
    #[must_use]
    pub fn has_secrets(&self) -> bool {
        let known = self.known.load();
        let has_own = known.default_user().is_some_and(|user| !user.takes_any_password);
        self.password.is_some() || known.has_tokens() || has_own
    }

    /// What a client may do that has given nothing; `None`: it must authenticate.
    #[must_use]
    pub fn open(&self) -> Option<Grant> {
        let confirmation = self.needed_confirmation();
        let known = self.known.load();
        let is_open = known.default_user().is_none_or(|it| it.is_enabled && it.takes_any_password);
        (is_open && !self.is_protected_in(&known, OPEN_NAMESPACE))
            .then(|| Grant { confirmation, ..known.grant(OPEN_NAMESPACE, Proof::None) })
    }

    /// Whether any password gets this grant, on a server that also admits clients without one.
    pub(crate) fn is_anonymous(&self, grant: &Grant) -> bool {
        let takes_any = grant.named_user().is_some_and(|user| user.takes_any_password);
        grant.proof == Proof::None || takes_any && self.open().is_some()
    }

    /// What a client may do that gives a user and a password, or a token; `None` if they are wrong.
    /// A token says all, so its user may have any name. The password is that of the user `default`,
    /// who may give any to a standalone server without a password.
    #[must_use]
    pub fn admit(&self, user: &[u8], secret: &[u8]) -> Option<Grant> {
        let confirmation = self.needed_confirmation();
        self.check_secret(user, secret).map(|grant| Grant { confirmation, ..grant })
    }

    fn check_secret(&self, user: &[u8], secret: &[u8]) -> Option<Grant> {
        let known = self.known.load();
        if known.has_tokens()
            && let Some((namespace, sum)) = known.by_token(secret)
        {
            return Some(known.grant(namespace, Proof::Token(sum))).filter(Grant::is_enabled);
        }
        if user != DEFAULT.as_bytes() {
            return known.admit_user(user, secret);
        }
        let default = known.default_user();
        let proof = match &self.password {
            _ if default.is_some_and(|user| user.has_password(secret)) => Some(Proof::Password),
            Some(password) => password.matches(secret).then_some(Proof::Password),
            None if default.is_some_and(|user| !user.takes_any_password) => None,
            None => {
                let is_strict = self.refuses_unknown_secrets.load(Ordering::Acquire);
                (!known.has_tokens() && (secret.is_empty() || !is_strict)).then_some(Proof::None)
            }
        };
        proof.map(|proof| known.grant(OPEN_NAMESPACE, proof)).filter(Grant::is_enabled)
    }

    /// Whether the grant was made from the schema as it is now.
    #[inline]
    #[must_use]
    pub fn is_current(&self, grant: &Grant) -> bool {
        self.version.load(Ordering::Acquire) == grant.version
    }

    /// The same grant by the schema as it is now; `None`: the client must authenticate anew.
    #[must_use]
    pub fn renew(&self, grant: &Grant) -> Option<Grant> {
        let known = self.known.load();
        if known.has_refuted(grant) {
            return None;
        }
        let renewed = match grant.proof {
            // As in Redis, a client stays when its user is disabled or gets other passwords.
            Proof::None => (!self.is_protected_in(&known, OPEN_NAMESPACE))
                .then(|| known.grant(OPEN_NAMESPACE, Proof::None)),
            Proof::User => known.renew_user(grant),
            Proof::Password => Some(known.grant(OPEN_NAMESPACE, Proof::Password)),
            Proof::Token(sum) => (known.token(grant.namespace) == Some(sum))
                .then(|| known.grant(grant.namespace, grant.proof)),
        };
        renewed.map(|renewed| Grant { confirmation: grant.confirmation.clone(), ..renewed })
    }
}

impl Known {
    fn token(&self, namespace: u32) -> Option<TokenSum> {
        self.namespaces.get(&namespace)?.token
    }

    fn has_tokens(&self) -> bool {
        self.namespaces.values().any(|namespace| namespace.token.is_some())
    }

    /// The namespace with this token. Sums are compared in constant time.
    fn by_token(&self, token: &[u8]) -> Option<(u32, TokenSum)> {
        let given: TokenSum = Sha256::digest(token).into();
        let mut tokens = self.namespaces.iter().filter_map(|(id, known)| Some((*id, known.token?)));
        tokens.find(|(_, sum)| sum.ct_eq(&given).into())
    }

    fn grant(&self, namespace: u32, proof: Proof) -> Grant {
        let known = self.namespaces.get(&namespace);
        let quota = known.and_then(|known| known.quota.clone());
        let user = self.users.get(namespace, DEFAULT).cloned();
        Grant { namespace, quota, user, proof, confirmation: None, version: self.version }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    fn namespace(id: u32, token: &str, commands: u64) -> Namespace {
        Namespace {
            id,
            name: format!("n{id}"),
            token: (!token.is_empty()).then(|| Sha256::digest(token).into()),
            limits: Limits { commands, bytes: 0 },
        }
    }

    fn schema(password: &str) -> Schema {
        Schema::new(Password::new(password))
    }

    fn namespace_of(grant: Option<Grant>) -> Option<u32> {
        grant.map(|grant| grant.namespace)
    }

    #[test]
    fn a_namespace_is_read_from_its_record() {
        let mut record = proto::Namespace {
            name: "n3".into(),
            token_sha256: Sha256::digest("blue").to_vec().into(),
            commands_per_second: 5,
            ..Default::default()
        };
        assert_eq!(Namespace::from_record(3, &record), Some(namespace(3, "blue", 5)));
        record.token_sha256 = vec![1; 31].into();
        assert_eq!(Namespace::from_record(3, &record), None);
        record.token_sha256 = vec![].into();
        assert_eq!(Namespace::from_record(3, &record), Some(namespace(3, "", 5)));
    }

    #[test]
    fn a_secret_decides_the_namespace() {
        let schema = schema("");
        schema.learn([namespace(3, "blue", 0), namespace(4, "red", 0)]);
        assert_eq!(namespace_of(schema.open()), Some(0));
        assert_eq!(namespace_of(schema.admit(b"default", b"blue")), Some(3));
        assert_eq!(namespace_of(schema.admit(b"anybody", b"red")), Some(4));
        // A wrong token must not lead into namespace 0.
        for wrong in [&b""[..], b"Blue", b"bluered"] {
            assert_eq!(namespace_of(schema.admit(b"default", wrong)), None);
        }
    }

    #[test]
    fn a_password_leads_to_namespace_0() {
        let schema = schema("secret");
        assert!(schema.open().is_none());
        assert_eq!(namespace_of(schema.admit(b"default", b"secret")), Some(0));
        assert!(schema.admit(b"other", b"secret").is_none());
        schema.learn([namespace(3, "blue", 0)]);
        assert_eq!(namespace_of(schema.admit(b"default", b"secret")), Some(0));
        assert_eq!(namespace_of(schema.admit(b"default", b"blue")), Some(3));
        assert!(schema.admit(b"default", b"red").is_none());
    }

    #[test]
    fn without_any_secret_every_password_is_right() {
        let schema = schema("");
        assert!(!schema.has_secrets());
        assert_eq!(namespace_of(schema.admit(b"default", b"any")), Some(0));
        assert!(schema.admit(b"other", b"any").is_none());
    }

    #[test]
    fn a_grant_ends_with_its_token() {
        let schema = schema("");
        schema.learn([namespace(3, "blue", 0), namespace(4, "red", 0)]);
        let (blue, red) = (schema.admit(b"", b"blue").unwrap(), schema.admit(b"", b"red").unwrap());
        let open = schema.open().unwrap();
        assert!(schema.is_current(&blue));
        // One is removed, the other gets another token.
        schema.learn([namespace(3, "green", 0)]);
        assert!(!schema.is_current(&blue));
        assert!(schema.renew(&blue).is_none() && schema.renew(&red).is_none());
        assert_eq!(namespace_of(schema.renew(&open)), Some(0));
        // The same token again is the same right.
        schema.learn([namespace(3, "blue", 0)]);
        let renewed = schema.renew(&blue).unwrap();
        assert!(schema.is_current(&renewed) && renewed.namespace == 3);
        // Namespace 0 gets a token: who came without must give it.
        schema.learn([namespace(0, "door", 0)]);
        assert!(schema.open().is_none() && schema.renew(&open).is_none());
        assert_eq!(namespace_of(schema.admit(b"default", b"door")), Some(0));
    }

    #[test]
    fn nobody_enters_a_closed_namespace_without_the_password() {
        let open = schema("");
        let grant = open.open().unwrap();
        open.learn([Namespace::closed(0), namespace(3, "blue", 0)]);
        assert!(open.open().is_none() && open.renew(&grant).is_none());
        for secret in [&b""[..], &[0; 32]] {
            assert!(open.admit(b"default", secret).is_none());
        }
        assert_eq!(namespace_of(open.admit(b"default", b"blue")), Some(3));
        let locked = schema("secret");
        locked.learn([Namespace::closed(0)]);
        assert_eq!(namespace_of(locked.admit(b"default", b"secret")), Some(0));
    }

    #[test]
    fn a_quota_is_shared_and_survives_other_changes() {
        let schema = schema("");
        schema.learn([namespace(3, "blue", 1)]);
        let quota = |schema: &Schema| schema.admit(b"", b"blue").unwrap().quota;
        let now = Instant::now();
        quota(&schema).unwrap().begin(now, 0).unwrap();
        assert!(quota(&schema).unwrap().begin(now, 0).is_err());
        schema.learn([namespace(3, "blue", 1), namespace(4, "red", 0)]);
        assert!(quota(&schema).unwrap().begin(now, 0).is_err());
        schema.learn([namespace(3, "blue", 2)]);
        assert!(quota(&schema).unwrap().begin(now, 0).is_ok());
        schema.learn([namespace(3, "blue", 0)]);
        assert!(quota(&schema).is_none());
    }

    #[test]
    fn a_token_that_a_store_has_not_learned_does_not_open_namespace_0() {
        let schema = Schema::new(None);
        assert!(schema.admit(b"default", b"any").is_some(), "standalone, as in Redis");
        schema.refuse_unknown_secrets();
        assert!(schema.admit(b"default", b"a tenant's token").is_none());
        assert!(schema.admit(b"default", b"").is_some() && schema.open().is_some());
    }
}
