//! Arguments of `web`.

/// Arguments of `web`.
#[derive(Clone, Copy, Debug, clap::Args)]
#[non_exhaustive]
pub struct Web {
    /// Port to listen on, at 127.0.0.1; 0 picks a free one
    #[arg(long, default_value_t = 0)]
    pub(crate) port: u16,
}
