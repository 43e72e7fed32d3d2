//! Compiles `proto/api.proto` into the messages, the client and the server of the meta servers,
//! without a `protoc`. The records in it are those that `neokv-encoding` has compiled.

use std::error::Error;

const PROTO: &str = "proto/api.proto";
/// A link to the file of `neokv-encoding`, which `cargo package` turns into a copy.
const RECORDS: &str = "proto/meta.proto";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={PROTO}");
    println!("cargo:rerun-if-changed={RECORDS}");
    println!("cargo:rerun-if-changed=build.rs");
    let files = protox::compile([PROTO], ["proto"])?;
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .extern_path(".neokv.meta", "::neokv_encoding::meta::proto")
        .compile_fds(files)?;
    Ok(())
}
