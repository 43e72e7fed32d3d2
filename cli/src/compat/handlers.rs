//! The released functions that take [`Args`].
#![expect(deprecated, reason = "it serves the released types")]

use crate::args::{Args, Invocation};
use crate::{CliError, Environment, Exit, command};

/// Declares functions that pass the global options of [`Args`] on to their successors.
macro_rules! forward {
    ($($name:ident($($parameter:ident: $ty:ty)?) => $current:path;)+) => {$(
        /// Runs the command of this name, and prints its answer.
        ///
        /// # Errors
        /// There is no answer, or a change is refused.
        pub fn $name(
            args: &Args,
            $($parameter: $ty,)?
            environment: &mut Environment<'_>,
        ) -> Result<Exit, CliError> {
            $current(&args.current().args, $($parameter,)? environment)
        }
    )+};
}

/// Runs the command of `args` and prints its answer.
///
/// # Errors
/// There is no answer: wrong bytes, no store, no such Region, a closed stream.
pub fn run(args: &Args, environment: &mut Environment<'_>) -> Result<Exit, CliError> {
    let Invocation { args, action } = args.current();
    command::execute(&args, &action, environment)
}

pub(crate) mod live {
    use super::{Args, CliError, Environment, Exit};
    use crate::args::{Meta, Namespace, RegionChange, Store};
    use crate::command::live;
    use crate::command::slot::Slots;

    forward! {
        change_region(change: RegionChange) => live::run_change_region;
        consistency(id: Option<u64>) => live::run_consistency;
        doctor() => live::run_doctor;
        meta(meta: &Meta) => live::run_meta;
        region(id: Option<u64>) => live::run_region;
        rewind_clock(id: Option<u64>) => live::run_rewind_clock;
        slot_map() => live::run_slot_map;
        slots(slots: Slots) => live::run_slots;
        store(store: &Store) => live::run_store;
    }

    /// Commands about namespaces.
    ///
    /// # Errors
    /// There is no answer, or a change is refused.
    pub fn namespace(
        args: &Args,
        namespace: &Namespace,
        environment: &mut Environment<'_>,
    ) -> Result<Exit, CliError> {
        let action = namespace.clone().current(&args.target.carried);
        live::run_namespace(&args.current().args, &action, environment)
    }
}

pub(crate) mod storage {
    use super::{Args, CliError, Environment, Exit};
    use crate::args::Storage;

    forward! { run(storage: &Storage) => crate::command::storage::execute; }
}

pub(crate) mod console {
    use super::{Args, CliError, Environment, Exit};

    forward! {
        learn(lesson: Option<&str>) => crate::learn::console::run_lessons;
        quiz(seed: Option<u64>) => crate::learn::console::run_quiz;
    }
}

pub(crate) mod playground {
    use super::{Args, CliError, Environment, Exit};

    forward! { run(port: u16) => crate::playground::execute; }
}

pub(crate) mod watch {
    use std::time::Duration;

    use super::{Args, CliError, Environment, Exit, Invocation};
    use crate::args::RaftLog;

    forward! { follow(log: &RaftLog) => crate::watch::follow_log; }

    /// Runs the command of `args` after each pause.
    ///
    /// # Errors
    /// The arguments are wrong, or the answer cannot be printed.
    pub fn run(
        args: &Args,
        pause: Duration,
        environment: &mut Environment<'_>,
    ) -> Result<Exit, CliError> {
        let Invocation { args, action } = args.current();
        crate::watch::repeat(&args, &action, pause, environment)
    }
}
