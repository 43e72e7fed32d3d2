//! ACL users: their rules, and what these allow.
//!
//! ```text
//! ACL SETUSER ─► catalog ─► Users, in the Schema of every store ─► Grant ─► Permissions::check
//! ```
//!
//! A [`User`] belongs to one namespace. It has passwords and [`Permissions`]: selectors, of which
//! one must allow a command with all its keys and channels. What a command needs follows from its
//! declaration alone, so a new command is covered without a change here.
//!
//! The user `default` is whoever came with `--requirepass`, a token or nothing. Until its rules are
//! changed it has no [`User`], so its commands are not checked against any rules.

mod category;
mod log;
mod permissions;
mod rule;
mod selector;
#[cfg(test)]
mod tests;
mod user;
mod users;

pub(crate) use self::category::{CATEGORIES, categories};
pub(crate) use self::log::{Attempt, DenialLog, Place, Reason};
pub(crate) use self::permissions::Permissions;
pub(crate) use self::rule::{RuleError, is_foreign, join_selectors};
pub(crate) use self::selector::{Denial, Selector, Visibility};
pub(crate) use self::user::{DEFAULT, DEFAULT_ID, PasswordHash, User};
pub(crate) use self::users::{AT, Users};
