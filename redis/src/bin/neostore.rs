//! `neostore`: one store of a cluster. It keeps replicas of Regions, and serves Redis clients.

use std::process::ExitCode;

/// One allocator for the whole process, RocksDB included, so that INFO counts all of its memory.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    neokv_redis::programs::neostore()
}
