//! Errors, which are only ever printed.

use std::fmt::Display;

/// The value, or a message for the user.
pub type Result<T> = std::result::Result<T, String>;

/// Turns an error into a message that says what failed.
pub trait Context<T> {
    /// Gives `failed to ACTION OBJECT: CAUSE`.
    fn failed_to(self, action: &str, object: impl Display) -> Result<T>;
}

impl<T, E: Display> Context<T> for std::result::Result<T, E> {
    fn failed_to(self, action: &str, object: impl Display) -> Result<T> {
        self.map_err(|cause| format!("failed to {action} {object}: {cause}"))
    }
}
