//! How long work reports its progress.

/// Receives progress. Each report replaces the one before.
pub trait Progress {
    /// Reports the steps that are done, out of a total, and their bytes.
    fn show(&mut self, activity: &str, steps: (u64, u64), bytes: u64);
    /// Reports an activity of unknown length.
    fn say(&mut self, activity: &str);
}
