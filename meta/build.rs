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
        // prost does not derive these beside a map, and `StatusReply` is released with them.
        .type_attribute("MetaServers", "#[derive(Eq, Hash)]")
        .type_attribute("StatusReply", "#[derive(Eq, Hash)]")
        .type_attribute("CatalogRequest", "#[doc(hidden)] #[non_exhaustive]")
        .type_attribute("CatalogReply", "#[doc(hidden)] #[non_exhaustive]")
        // So that a new call does not break those who implement the trait `Meta`.
        .generate_default_stubs(true)
        .extern_path(".neokv.meta", "::neokv_encoding::meta::proto")
        .compile_fds(files)?;
    Ok(())
}
