//! Compiles `proto/transport.proto` into the messages, the client and the server of the transport
//! between stores, without a `protoc`.

use std::error::Error;

const PROTO: &str = "proto/transport.proto";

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
    Ok(())
}
