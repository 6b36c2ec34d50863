//! Lets a plain `cargo build` link the module for macOS, whose linker refuses undefined symbols by default. Python's
//! symbols are resolved by the interpreter that loads the module.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "macos") {
        println!("cargo::rustc-link-arg-cdylib=-Wl,-undefined,dynamic_lookup");
    }
}
