//! Runs every kept fuzzing case again: the corpora, and the inputs that once found a bug.
//!
//! The fuzz targets are in `fuzz/src`; `scripts/fuzz` searches for new cases. See `docs/internals/testing.md`.

use std::{
    fs,
    panic::catch_unwind,
    path::{Path, PathBuf},
};

#[path = "../fuzz/src/lib.rs"]
mod fuzz;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz")
}

/// The files of a directory, sorted; none if it does not exist.
fn files(directory: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// Runs all kept cases of a target, and reports each file that makes it fail.
fn replay(name: &str) {
    let (_, run) = fuzz::TARGETS.iter().find(|(target, _)| *target == name).expect("there is such a target");
    let corpus = files(&root().join("corpus").join(name));
    assert!(!corpus.is_empty(), "fuzz/corpus/{name} is empty");
    let kept = corpus.into_iter().chain(files(&root().join("findings").join(name)));
    let broken = |path: &PathBuf| {
        let bytes = fs::read(path).unwrap();
        catch_unwind(|| run(&bytes)).is_err()
    };
    let broken: Vec<PathBuf> = kept.filter(broken).collect();
    assert!(broken.is_empty(), "{name} breaks with {broken:?}");
}

#[test]
fn apply() {
    replay("apply");
}

#[test]
fn config() {
    replay("config");
}

#[test]
fn envelope() {
    replay("envelope");
}

#[test]
fn file() {
    replay("file");
}

#[test]
fn log() {
    replay("log");
}

#[test]
fn peer() {
    replay("peer");
}

#[test]
fn request() {
    replay("request");
}

#[test]
fn stream() {
    replay("stream");
}

#[test]
fn topology() {
    replay("topology");
}

/// Every target must be run both here and by `cargo fuzz`.
#[test]
fn every_target_is_known_everywhere() {
    let mut names: Vec<String> = files(&root().join("fuzz_targets"))
        .iter()
        .map(|path| path.file_stem().unwrap().to_str().unwrap().to_owned())
        .collect();
    names.sort();
    assert_eq!(names, fuzz::TARGETS.iter().map(|(name, _)| *name).collect::<Vec<_>>());
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    for name in names {
        assert!(include_str!("corpus.rs").contains(&format!("replay(\"{name}\")")), "no test here replays {name}");
        assert!(manifest.contains(&format!("\nname = \"{name}\"\n")), "fuzz/Cargo.toml does not name {name}");
    }
}
