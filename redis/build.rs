//! Compiles the messages of the call between stores, without a `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = protox::compile(["peer.proto"], ["proto"])?;
    prost_build::Config::new().bytes(["."]).boxed(".neokv.peer.Request.user").compile_fds(files)?;
    Ok(())
}
