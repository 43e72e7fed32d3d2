//! How often a test repeats itself. Tests of other crates include this file too.

/// `short` in CI, `long` in `make test-long`.
pub fn short_or_long<T>(short: T, long: T) -> T {
    if std::env::var_os("NEOKV_TEST_LONG").is_some() { long } else { short }
}
