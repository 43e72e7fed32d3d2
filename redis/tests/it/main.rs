//! Integration tests of this crate. One binary, because linking RocksDB is slow.
#![expect(
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking, its helpers too"
)]

mod binary;
mod harness;
#[cfg(test)]
#[path = "../../../tests/tests/it/length.rs"]
mod length;
mod machine;
mod memory;
mod server;
mod tls;
