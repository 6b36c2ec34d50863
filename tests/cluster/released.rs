//! Checks this build against what each release promised: the data that it stored, its responses, its commands and its
//! gRPC API. Its Rust API is checked in `tests/released/rust`.

use std::{fs, path::Path, process::Command};

use meshstore_test_support::has_program;

#[test]
fn released_interfaces_stay_compatible() {
    if !has_program("python3") {
        return;
    }
    // Without `protoc`, the checks compare everything but the gRPC API.
    has_program("protoc");
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let releases: Vec<_> = fs::read_dir(root.join("tests/released"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| !path.ends_with("rust"))
        .collect();
    assert!(!releases.is_empty());
    for release in releases {
        let mut check = Command::new("python3");
        check.arg(release.join("check")).args(["--binary", env!("CARGO_BIN_EXE_meshstore")]);
        let output = check.arg("--proto").arg(root.join("proto")).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}: {printed}", release.display());
        println!("{printed}");
    }
}

#[test]
fn every_package_has_the_release_number() {
    if !has_program("python3") {
        return;
    }
    let output = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/version")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), env!("CARGO_PKG_VERSION"));
}
