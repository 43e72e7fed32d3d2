//! Compiles the messages of the call between stores, without a `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = protox::compile(["peer.proto"], ["proto"])?;
    let mut config = prost_build::Config::new();
    config.bytes(["."]).btree_map(["."]).boxed(".neokv.peer.Request.user").compile_fds(files)?;
    Ok(())
}
