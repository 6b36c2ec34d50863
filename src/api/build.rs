//! Generates code from `proto/`: messages, gRPC services and clients, and the properties of each call. protox compiles the
//! protos, so no system `protoc` is needed.

mod calls;
mod successors;

use std::{
    env,
    error::Error,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

/// The directory of the protos, relative to this crate.
const PROTO: &str = "../../proto";
/// The file that prost writes.
const GENERATED: &str = "meshstore.v1.rs";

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
    let mut files = compiler.file_descriptor_set();
    // Released programs assign a plain number to `last_index`, so its Rust field must not be an `Option`. An absent
    // value decodes as the largest index.
    let mut messages = files.file.iter_mut().flat_map(|file| &mut file.message_type);
    let delete = messages.find(|message| message.name() == "DeleteEntriesRequest").ok_or("no DeleteEntriesRequest")?;
    let last = delete.field.iter_mut().find(|field| field.name() == "last_index").ok_or("no last_index")?;
    last.proto3_optional = None;
    last.oneof_index = None;
    last.default_value = Some(u64::MAX.to_string());
    delete.oneof_decl.clear();
    let builder = tonic_prost_build::configure()
        .bytes(".")
        // Ordered maps encode deterministically, so all attempts of a request have the same hash.
        .btree_map(".meshstore.v1.Envelope.headers")
        .btree_map(".meshstore.v1.RequestReplyResponse.headers")
        .build_server(env::var_os("CARGO_FEATURE_SERVER").is_some());

    let successors = successors::Successors::find(compiler.descriptor_pool());
    let latest = directory.join("latest");
    fs::create_dir_all(&latest)?;
    // prost writes no file if there are no successors.
    fs::write(latest.join(GENERATED), "")?;
    successors.generate(builder.clone().out_dir(&latest), files.clone())?;
    fs::write(latest.join("conversions.rs"), successors.conversions()?)?;

    successors::remove_additions(&mut files)?;
    builder.compile_fds(files)?;
    add_default_methods(&directory.join(GENERATED))
}

/// Gives each method of tonic's service traits a default body, so that adding an RPC does not break existing
/// implementations. tonic's own `generate_default_stubs` would remove the associated stream types, which those
/// implementations name.
fn add_default_methods(file: &Path) -> Result<(), Box<dyn Error>> {
    // The methods of clients are `pub`, so this matches only those of traits.
    const METHOD: &str = "\n        async fn ";
    let generated = fs::read_to_string(file)?;
    let mut parts = generated.split(METHOD);
    let mut code = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (signature, rest) = part.split_once(';').ok_or("a generated method does not end with a semicolon")?;
        let (name, _) = signature.split_once('(').ok_or("a generated method has no parameters")?;
        write!(code, "{METHOD}{signature} {{ {} }}{rest}", calls::unimplemented(name))?;
    }
    Ok(fs::write(file, code)?)
}
