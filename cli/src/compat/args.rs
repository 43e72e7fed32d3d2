//! Deprecated names of earlier releases. Each deprecation note names the replacement.

/// Former name of `neoctl::output::Form`.
#[deprecated(note = "use `neoctl::output::Form`")]
pub type Form = crate::output::Form;

/// Former name of `neoctl::output::paint::Color`.
#[deprecated(note = "use `neoctl::output::paint::Color`")]
pub type Color = crate::output::paint::Color;

/// Former name of `neoctl::args::CollectionArgs`.
#[deprecated(note = "use `neoctl::args::CollectionArgs`")]
pub type Life = crate::args::CollectionArgs;
