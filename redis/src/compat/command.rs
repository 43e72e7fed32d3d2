//! Deprecated names of earlier releases. Each deprecation note names the replacement.

former_names! {
    Outcome = crate::command::CommandResult;
    Group = crate::command::declare::CommandGroup;
}

/// Deprecated: use `neokv_redis::error`.
pub mod error {
    former_names! {
        CommandError = crate::error::CommandError;
    }

    /// Former name of `neokv_redis::error::shown`.
    #[deprecated(note = "use `neokv_redis::error::shown`")]
    pub fn shown(argument: &[u8]) -> String {
        crate::error::shown(argument)
    }
}
