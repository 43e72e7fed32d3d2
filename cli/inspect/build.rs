//! Compiles the messages and the client of the inspection service, without a `protoc`.

use std::error::Error;

/// Holds a link to the file of `neokv-raftstore`, which `cargo package` turns into a copy.
const FOLDER: &str = "proto";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={FOLDER}/inspection.proto");
    println!("cargo:rerun-if-changed=build.rs");
    let files = protox::compile(["inspection.proto"], [FOLDER])?;
    tonic_prost_build::configure().bytes(".").build_server(false).compile_fds(files)?;
    Ok(())
}
