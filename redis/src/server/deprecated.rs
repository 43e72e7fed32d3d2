//! Deprecated names of earlier releases. `docs/upgrading.md` lists their replacements.

/// Former name of `neokv_redis::clients::Client`.
#[deprecated(note = "use `neokv_redis::clients::Client`")]
pub type Client = crate::clients::Client;

/// Former name of `neokv_redis::clients::Clients`.
#[deprecated(note = "use `neokv_redis::clients::Clients`")]
pub type Clients = crate::clients::Clients;

/// Former name of `neokv_redis::session::Session`.
#[deprecated(note = "use `neokv_redis::session::Session`")]
pub type Session = crate::session::Session;

/// Former name of `neokv_redis::command::declare::SessionCx`.
#[deprecated(note = "use `neokv_redis::command::declare::SessionCx`")]
pub type SessionCx<'a> = crate::command::declare::SessionCx<'a>;

/// Former name of `neokv_redis::stats::ServerStats`.
#[deprecated(note = "use `neokv_redis::stats::ServerStats`")]
pub type Stats = crate::stats::ServerStats;

/// Former name of `neokv_redis::server::ServerLimits`.
#[deprecated(note = "use `neokv_redis::server::ServerLimits`")]
pub type Limits = crate::server::ServerLimits;

/// Former name of `neokv_redis::password::Password`.
#[deprecated(note = "use `neokv_redis::password::Password`")]
pub type Password = crate::password::Password;

/// Former name of `neokv_redis::REDIS_VERSION`.
#[deprecated(note = "use `neokv_redis::REDIS_VERSION`")]
pub const REDIS_VERSION: &str = crate::REDIS_VERSION;

/// Deprecated: use `neokv_redis::clients`.
pub mod clients {
    /// Former name of `neokv_redis::clients::Client`.
    #[deprecated(note = "use `neokv_redis::clients::Client`")]
    pub type Client = crate::clients::Client;

    /// Former name of `neokv_redis::clients::Clients`.
    #[deprecated(note = "use `neokv_redis::clients::Clients`")]
    pub type Clients = crate::clients::Clients;

    /// Former name of `neokv_redis::clients::ClientNames`.
    #[deprecated(note = "use `neokv_redis::clients::ClientNames`")]
    pub type Names = crate::clients::ClientNames;
}

/// Deprecated: use `neokv_redis::session`.
pub mod session {
    /// Former name of `neokv_redis::session::Session`.
    #[deprecated(note = "use `neokv_redis::session::Session`")]
    pub type Session = crate::session::Session;

    /// Former name of `neokv_redis::command::declare::SessionCx`.
    #[deprecated(note = "use `neokv_redis::command::declare::SessionCx`")]
    pub type SessionCx<'a> = crate::command::declare::SessionCx<'a>;

    /// Former name of `neokv_redis::session::ReplyMode`.
    #[deprecated(note = "use `neokv_redis::session::ReplyMode`")]
    pub type Replies = crate::session::ReplyMode;
}

/// Deprecated: use `neokv_redis::stats`.
pub mod stats {
    /// Former name of `neokv_redis::stats::ServerStats`.
    #[deprecated(note = "use `neokv_redis::stats::ServerStats`")]
    pub type Stats = crate::stats::ServerStats;

    /// Former name of `neokv_redis::stats::CommandStats`.
    #[deprecated(note = "use `neokv_redis::stats::CommandStats`")]
    pub type CommandStats = crate::stats::CommandStats;

    /// Former name of `neokv_redis::stats::CommandCount`.
    #[deprecated(note = "use `neokv_redis::stats::CommandCount`")]
    pub type CommandCount = crate::stats::CommandCount;

    /// Former name of `neokv_redis::stats::ConnectionStats`.
    #[deprecated(note = "use `neokv_redis::stats::ConnectionStats`")]
    pub type Meter = crate::stats::ConnectionStats;
}
