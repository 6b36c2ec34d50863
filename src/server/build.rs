//! Tells this crate where `meshstore-api` has put the code that it generates from the protos.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if let Ok(directory) = std::env::var("DEP_MESHSTORE_API_GENERATED") {
        println!("cargo::rustc-env=GENERATED={directory}");
    }
}
