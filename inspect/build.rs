//! Compiles the messages and the client of the inspection service, without a `protoc`.

use std::error::Error;

const FOLDER: &str = "../raftstore/proto";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={FOLDER}/inspection.proto");
    println!("cargo:rerun-if-changed=build.rs");
    let files = protox::compile(["inspection.proto"], [FOLDER])?;
    tonic_prost_build::configure().bytes(".").build_server(false).compile_fds(files)?;
    Ok(())
}
