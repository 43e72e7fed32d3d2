//! One user, and its record in the catalog.
//!
//! ```text
//! record   id, in decimal · rule · rule …      separated by line feeds
//! ```
//!
//! The rules are those of ACL LIST, so passwords appear only as hashes.

use std::fmt;

use bytes::Bytes;
use neokv_commands::command::declare::CommandTable;
use sha2::{Digest, Sha256};
use subtle::{Choice, ConstantTimeEq};

use super::rule::{Invalid, is_word};
use super::{Permissions, RuleError};

/// The name and the id of the user whose clients have given `--requirepass`, a token or nothing.
pub(crate) const DEFAULT: &str = "default";
pub(crate) const DEFAULT_ID: u64 = 0;

/// Maximum size of a record. It bounds the time of a check, and what travels with a script.
const MAX_BYTES: usize = 16 << 10;

const MAX_NAME_BYTES: usize = 128;

/// The SHA-256 sum of a password.
pub(crate) type PasswordHash = [u8; 32];

/// A new one is disabled, has no password, and may do nothing.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct User {
    pub(crate) name: String,
    /// Random, so that the clients of a deleted user are not taken for those of a new one with the
    /// same name.
    pub(crate) id: u64,
    pub(crate) is_enabled: bool,
    /// `nopass`: every password is right.
    pub(crate) takes_any_password: bool,
    passwords: Vec<PasswordHash>,
    pub(crate) permissions: Permissions,
}

impl User {
    pub(crate) fn new(name: &str, id: u64) -> User {
        User { name: name.to_owned(), id, ..User::default() }
    }

    /// The user `default` while it has no record. `is_protected`: by `--requirepass` or a token.
    pub(crate) fn unchanged_default(is_protected: bool) -> User {
        let permissions = Permissions::decode(b"~*\n&*\n+@all").unwrap_or_default();
        let user = User::new(DEFAULT, DEFAULT_ID);
        User { is_enabled: true, takes_any_password: !is_protected, permissions, ..user }
    }

    /// Checks the name of a new user. The error has no code.
    pub(crate) fn check_name(name: &[u8]) -> Result<&str, String> {
        if !is_word(name) {
            return Err("Usernames can't contain spaces or null characters".to_owned());
        }
        let name = std::str::from_utf8(name).ok().filter(|name| name.len() <= MAX_NAME_BYTES);
        name.ok_or_else(|| format!("a user name must be UTF-8 of at most {MAX_NAME_BYTES} bytes"))
    }

    /// Refuses rules that are too long, before any work is spent on them.
    pub(crate) fn check_size(rules: &[Bytes]) -> Result<(), RuleError> {
        let bytes: usize = rules.iter().map(|rule| rule.len() + 1).sum();
        if bytes > MAX_BYTES { Err(RuleError::TooLong(MAX_BYTES)) } else { Ok(()) }
    }

    /// This user after these rules, of which each selector is one.
    pub(crate) fn with(
        mut self,
        rules: &[Bytes],
        known: &dyn CommandTable,
    ) -> Result<User, RuleError> {
        for rule in rules {
            self.apply(rule, Some(known)).map_err(|why| why.of(rule))?;
        }
        User::check_size(&[self.encode()]).map(|()| self)
    }

    fn apply(&mut self, rule: &[u8], known: Option<&dyn CommandTable>) -> Result<(), Invalid> {
        let lower = rule.to_ascii_lowercase();
        match (&lower[..], rule) {
            // RESTORE always checks its payload.
            (b"" | b"sanitize-payload" | b"skip-sanitize-payload", _) => {}
            (b"on" | b"off", _) => self.is_enabled = lower == b"on",
            (b"nopass" | b"resetpass", _) => {
                self.takes_any_password = lower == b"nopass";
                self.passwords.clear();
            }
            (b"reset", _) => *self = User::new(&self.name, self.id),
            (_, [b'>', password @ ..]) => self.add_password(Sha256::digest(password).into()),
            (_, [b'#', digits @ ..]) => self.add_password(parse_hash(digits)?),
            (_, [b'<', password @ ..]) => self.remove_password(Sha256::digest(password).into())?,
            (_, [b'!', digits @ ..]) => self.remove_password(parse_hash(digits)?)?,
            _ => self.permissions.apply(rule, known)?,
        }
        Ok(())
    }

    pub(crate) fn add_password(&mut self, hash: PasswordHash) {
        self.takes_any_password = false;
        if !self.passwords.contains(&hash) {
            self.passwords.push(hash);
        }
    }

    fn remove_password(&mut self, hash: PasswordHash) -> Result<(), Invalid> {
        let at = self.passwords.iter().position(|known| *known == hash);
        self.passwords.remove(at.ok_or(Invalid::NoSuchPassword)?);
        Ok(())
    }

    /// Whether a user with this password would lack it after these rules.
    pub(crate) fn would_lose(hash: PasswordHash, rules: &[Bytes]) -> bool {
        let mut user = User::default();
        user.add_password(hash);
        for rule in rules {
            // A rule may remove another password of the real user, which also reports bad rules.
            let _ignored = user.apply(rule, None);
        }
        !user.passwords.contains(&hash)
    }

    /// Whether these rules may remove any password.
    pub(crate) fn may_lose_password(rules: &[Bytes]) -> bool {
        let names_one = |rule: &Bytes| matches!(rule.first(), Some(b'<' | b'!'));
        rules.iter().any(names_one) || User::would_lose(PasswordHash::default(), rules)
    }

    /// The hashes of its passwords.
    pub(crate) fn passwords(&self) -> &[PasswordHash] {
        &self.passwords
    }

    /// Whether this is one of its passwords. Hashes are compared in constant time.
    pub(crate) fn has_password(&self, password: &[u8]) -> bool {
        let given: PasswordHash = Sha256::digest(password).into();
        self.passwords.iter().fold(Choice::from(0), |found, hash| found | hash.ct_eq(&given)).into()
    }

    /// `on` or `off`, and perhaps `nopass`.
    pub(crate) fn flags(&self) -> impl Iterator<Item = &'static str> + use<> {
        let state = if self.is_enabled { "on" } else { "off" };
        std::iter::once(state).chain(self.takes_any_password.then_some("nopass"))
    }

    /// The hashes of its passwords, in hexadecimal.
    pub(crate) fn hashes(&self) -> impl Iterator<Item = String> {
        self.passwords.iter().map(hex::encode)
    }

    /// The rules that make a new user equal to this one.
    pub(crate) fn rules(&self) -> Vec<Vec<u8>> {
        let passwords = self.hashes().map(|hash| format!("#{hash}").into_bytes());
        self.flags().map(Vec::from).chain(passwords).chain(self.permissions.rules()).collect()
    }

    /// Its record.
    pub(crate) fn encode(&self) -> Bytes {
        [vec![self.id.to_string().into_bytes()], self.rules()].concat().join(&b'\n').into()
    }

    /// Reads a record. If that fails, the user is disabled and may do nothing: were `default` just
    /// missing, it could do everything.
    pub(crate) fn decode(name: &str, record: &[u8]) -> User {
        let read = || {
            let mut lines = record.split(|byte| *byte == b'\n');
            let mut user = User::new(name, std::str::from_utf8(lines.next()?).ok()?.parse().ok()?);
            lines.try_for_each(|rule| user.apply(rule, None)).ok().map(|()| user)
        };
        read().unwrap_or_else(|| {
            tracing::error!(name, "failed to decode an ACL user; it is disabled");
            User::new(name, if name == DEFAULT { DEFAULT_ID } else { u64::MAX })
        })
    }
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("name", &self.name).finish_non_exhaustive()
    }
}

fn parse_hash(digits: &[u8]) -> Result<PasswordHash, Invalid> {
    let mut hash = PasswordHash::default();
    let is_lower = !digits.iter().any(u8::is_ascii_uppercase);
    let is_valid = is_lower && hex::decode_to_slice(digits, &mut hash).is_ok();
    if is_valid { Ok(hash) } else { Err(Invalid::Hash) }
}
