//! Checks the release number. What the releases stored is checked by `scripts/test released`.

use std::{path::Path, process::Command};

use meshstore_test_support::has_program;

#[test]
fn every_package_has_the_release_number() {
    if !has_program("python3") {
        return;
    }
    let output = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/version")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), env!("CARGO_PKG_VERSION"));
}
