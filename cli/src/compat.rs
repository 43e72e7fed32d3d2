//! Deprecated names of earlier releases. Each deprecation note names the replacement.

pub(crate) mod args;
pub(crate) mod command_line;
pub(crate) mod handlers;
pub(crate) mod key_filter;
pub(crate) mod key_sizes;

use crate::command::explain::Reading;
use crate::{CliError, Exit};

/// Former name of `neoctl::Environment`.
#[deprecated(note = "use `neoctl::Environment`")]
pub type World<'a> = crate::Environment<'a>;

/// Deprecated: use `neoctl::environment`.
pub mod world {
    use crate::Environment;

    /// Former name of `neoctl::Environment`.
    #[deprecated(note = "use `neoctl::Environment`")]
    pub type World<'a> = crate::Environment<'a>;

    /// Former name of `neoctl::output::paint::Paints`.
    #[deprecated(note = "use `neoctl::output::paint::Paints`")]
    pub type Paints = crate::output::paint::Paints;

    /// Former name of `neoctl::environment::with_process`.
    #[deprecated(note = "use `neoctl::environment::with_process`")]
    pub fn with_process<T>(run: impl FnOnce(&mut Environment<'_>) -> T) -> T {
        crate::environment::with_process(run)
    }
}

/// Deprecated: use `neokv_inspect`.
pub mod source {
    /// Deprecated: use `neokv_inspect::records`.
    pub mod regions {
        /// Former name of `neokv_inspect::records::Record`.
        #[deprecated(note = "use `neokv_inspect::records::Record`")]
        pub type Record<T> = neokv_inspect::records::Record<T>;

        /// Former name of `neoctl::output::json::LogIdView`.
        #[deprecated(note = "use `neoctl::output::json::LogIdView`")]
        pub type LogIdView = crate::output::json::LogIdView;
    }

    /// Deprecated: use `neokv_inspect::server`.
    pub mod server {
        /// Former name of `neokv_inspect::server::Server`.
        #[deprecated(note = "use `neokv_inspect::server::Server`")]
        pub type Server = neokv_inspect::server::Server;
    }
}

impl CliError {
    /// The exit code of a command that fails this way.
    #[deprecated(note = "use `code().exit`")]
    pub fn exit(&self) -> Exit {
        self.code().exit
    }
}

impl Reading {
    /// Former name of [`Self::plausibility`].
    #[deprecated(note = "use `plausibility`")]
    pub fn judgement(&self) -> String {
        self.plausibility()
    }
}

#[cfg(test)]
mod tests {
    #![expect(deprecated, reason = "the deprecated names are under test")]

    use std::any::TypeId;

    use crate::{CliError, args, output};

    fn same<Old: 'static, New: 'static>() {
        assert_eq!(TypeId::of::<Old>(), TypeId::of::<New>());
    }

    #[test]
    fn the_former_paths_name_the_same_types() {
        same::<args::Form, output::Form>();
        same::<args::Color, output::paint::Color>();
        same::<args::Life, args::CollectionArgs>();
        same::<crate::World<'static>, crate::Environment<'static>>();
        same::<crate::world::World<'static>, crate::Environment<'static>>();
        same::<crate::world::Paints, output::paint::Paints>();
        same::<crate::source::regions::LogIdView, output::json::LogIdView>();
        same::<crate::source::server::Server, neokv_inspect::server::Server>();
        same::<crate::source::regions::Record<u8>, neokv_inspect::records::Record<u8>>();
        same::<crate::error::Exit, crate::Exit>();
        same::<output::Paint, output::paint::Paint>();
    }

    #[test]
    fn the_former_paths_give_the_same_values() {
        assert_eq!(output::json::Moment(1).to_string(), output::json::Timestamp(1).to_string());
        assert_eq!(output::table::cut("short", 80), "short");
        let error = CliError::Bytes { argument: "KEY", why: "invalid hex".into() };
        assert_eq!(error.exit(), crate::error::Exit::Usage);
    }
}
