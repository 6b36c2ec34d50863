//! Generates code from `proto/`: messages, gRPC services and clients, and the properties of each call. protox compiles the
//! protos, so no system `protoc` is needed.

mod calls;

use std::{env, error::Error, fs, path::PathBuf};

/// The directory of the protos, relative to this crate.
const PROTO: &str = "../../proto";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={PROTO}");
    let mut protos: Vec<_> = fs::read_dir(format!("{PROTO}/meshstore/v1"))?
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<_, Box<dyn Error>>>()?;
    protos.sort();
    let mut compiler = protox::Compiler::new([PROTO])?;
    compiler.include_imports(true).include_source_info(true).open_files(protos)?;
    let directory = PathBuf::from(env::var_os("OUT_DIR").ok_or("cargo sets no OUT_DIR")?);
    // For the build scripts of the crates that include the other generated files.
    println!("cargo::metadata=generated={}", directory.display());
    // For gRPC's reflection service.
    fs::write(directory.join("descriptors.bin"), compiler.encode_file_descriptor_set())?;
    for (file, code) in calls::code(&compiler.descriptor_pool())? {
        fs::write(directory.join(file), code)?;
    }
    tonic_prost_build::configure()
        .bytes(".")
        // Most messages have none, and it would more than double the size of each change in a transaction or a watch.
        .boxed(".meshstore.v1.Message.envelope")
        // Ordered maps encode deterministically, so all attempts of a request have the same hash.
        .btree_map(".meshstore.v1.Envelope.headers")
        .btree_map(".meshstore.v1.RequestReplyResponse.headers")
        .build_server(env::var_os("CARGO_FEATURE_SERVER").is_some())
        .compile_fds(compiler.file_descriptor_set())?;
    Ok(())
}
