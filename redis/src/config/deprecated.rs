//! Deprecated names of earlier releases. `docs/upgrading.md` lists their replacements.

/// Former name of `neokv_redis::config::OptionGroup`.
#[deprecated(note = "use `neokv_redis::config::OptionGroup`")]
pub type Group = crate::config::OptionGroup;

/// Former name of `neokv_redis::config::ConfigOption`.
#[deprecated(note = "use `neokv_redis::config::ConfigOption`")]
pub type Opt = crate::config::ConfigOption;

/// Former name of `neokv_redis::config::OptionKind`.
#[deprecated(note = "use `neokv_redis::config::OptionKind`")]
pub type Kind = crate::config::OptionKind;

/// Former name of `neokv_redis::config::OptionValue`.
#[deprecated(note = "use `neokv_redis::config::OptionValue`")]
pub type Value = crate::config::OptionValue;
