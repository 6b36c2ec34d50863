//! Generates etcd's messages from the protos next to this file.

use std::{env, error::Error, fs, path::PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_imports(true).open_files(["v3lockpb.proto", "v3electionpb.proto"])?;
    let directory = PathBuf::from(env::var_os("OUT_DIR").ok_or("cargo sets no OUT_DIR")?);
    fs::write(directory.join("descriptors.bin"), compiler.encode_file_descriptor_set())?;
    let messages = tonic_prost_build::configure().bytes(".").build_server(false).build_client(false);
    Ok(messages.compile_fds(compiler.file_descriptor_set())?)
}
