//! Compiles the messages and services of the transport between stores, and of the inspection by
//! tools, without a `protoc`.

use std::error::Error;

const PROTO: &str = "proto/transport.proto";
const INSPECTION: &str = "proto/inspection.proto";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={PROTO}");
    println!("cargo:rerun-if-changed=build.rs");
    let files = protox::compile([PROTO], ["proto"])?;
    tonic_prost_build::configure()
        .bytes(".")
        // Decoded with a bound on their number.
        .extern_path(".neokv.transport.Calls", "crate::transport::grpc::frame::Calls")
        .extern_path(".neokv.transport.Answers", "crate::transport::grpc::frame::Answers")
        .compile_fds(files)?;
    println!("cargo:rerun-if-changed={INSPECTION}");
    let files = protox::compile([INSPECTION], ["proto"])?;
    tonic_prost_build::configure().bytes(".").build_client(false).compile_fds(files)?;
    Ok(())
}
