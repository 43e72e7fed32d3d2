//! Compiles a client of the inspection service. That of `neokv-inspect` needs a thread.

const FOLDER: &str = "../../raftstore/proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed={FOLDER}/inspection.proto");
    let files = protox::compile(["inspection.proto"], [FOLDER])?;
    Ok(tonic_prost_build::configure().build_server(false).compile_fds(files)?)
}
