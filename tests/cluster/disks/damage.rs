//! A node with damaged files, or with files of a newer version, must refuse to start, and name the file. The only thing
//! that it can rebuild is its index.

use std::{
    fs,
    path::{Path, PathBuf},
};

use meshstore_test_support::processes::{Cluster, EAGER, contents, until};

use crate::cluster::support::{
    load::{Ledger, Load},
    verify::verify_data,
};

const BYTES: usize = 500;

/// A node that was stopped gracefully, with a run file and log entries on disk.
async fn stopped() -> (Cluster, Ledger) {
    let mut cluster = Cluster::start(1, EAGER).await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(300).await;
    let ledger = load.finish().await;
    let node = &cluster.nodes[0];
    node.flushed().await;
    cluster.terminate_all().await;
    (cluster, ledger)
}

/// The first file in a directory whose name ends with `ends`.
fn file(directory: &Path, ends: &str) -> PathBuf {
    let mut paths: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.to_str().unwrap().ends_with(ends));
    paths.sort();
    paths.first().unwrap_or_else(|| panic!("no {ends} in {}", directory.display())).clone()
}

/// An offset in the middle of the used part of a file.
fn middle(bytes: &[u8]) -> usize {
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    let full = |at: &usize| bytes[*at..].iter().take(32).all(|byte| *byte != 0);
    (used / 2..used).find(full).unwrap() + 16
}

/// Starts the node with a changed file, and returns its error. Checks that the node did not modify the file, and restores it.
async fn refusal_with(cluster: &mut Cluster, path: &Path, change: impl FnOnce(&mut Vec<u8>)) -> String {
    let whole = fs::read(path).unwrap();
    let mut changed = whole.clone();
    change(&mut changed);
    fs::write(path, &changed).unwrap();
    let message = cluster.nodes[0].refusal(1).await;
    assert!(fs::read(path).unwrap() == changed, "the damaged {} was changed", path.display());
    fs::write(path, &whole).unwrap();
    message
}

/// The offset in `PATH is damaged at offset N: ...`.
fn offset(message: &str, path: &Path) -> usize {
    let rest = message.strip_prefix(&format!("{} is damaged at offset ", path.display()));
    let number = rest.and_then(|rest| rest.split_once(": ")).unwrap_or_else(|| panic!("{message}")).0;
    number.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_log_is_reported_with_the_offset() {
    let (mut cluster, ledger) = stopped().await;
    let path = file(&cluster.nodes[0].data.join("mesh_consensus_log"), ".log");
    let at = middle(&fs::read(&path).unwrap());
    let message = refusal_with(&mut cluster, &path, |bytes| bytes[at] ^= 4).await;
    let named = offset(&message, &path);
    assert!(named <= at && at < named + (64 << 10), "{at} was damaged: {message}");
    cluster.start_all().await;
    verify_data(&cluster, &ledger, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_run_is_reported_with_the_offset() {
    let (mut cluster, ledger) = stopped().await;
    let storage = cluster.nodes[0].data.join("storage");
    let path = file(&storage, ".run");
    let message = refusal_with(&mut cluster, &path, |bytes| bytes[20] ^= 4).await;
    assert_eq!(offset(&message, &path), 0, "{message}");
    let message = refusal_with(&mut cluster, &path, |bytes| bytes.truncate(bytes.len() - 1)).await;
    assert!(offset(&message, &path) < fs::read(&path).unwrap().len(), "{message}");
    // The middle of a run is only read if needed, so this deletes the index: the node must read all runs to rebuild it.
    for entry in fs::read_dir(&storage).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            fs::remove_dir_all(path).unwrap();
        }
    }
    let at = middle(&fs::read(&path).unwrap());
    let message = refusal_with(&mut cluster, &path, |bytes| bytes[at] ^= 4).await;
    let named = offset(&message, &path);
    assert!(named <= at && at < named + (128 << 10), "{at} was damaged: {message}");
    // With the restored file, the node rebuilds the index, and no data is missing.
    cluster.start_all().await;
    cluster.nodes[0].verified().await;
    let log = cluster.nodes[0].log();
    assert!(log.contains("built the index") || log.contains("scanned the index"), "{log}");
    verify_data(&cluster, &ledger, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_index_is_damaged_while_it_runs_rebuilds_it() {
    let (mut cluster, ledger) = stopped().await;
    cluster.start_all().await;
    let node = &cluster.nodes[0];
    node.verified().await;
    let mut entries = fs::read_dir(node.data.join("storage")).unwrap().map(|entry| entry.unwrap().path());
    let index = entries.find(|path| path.is_dir()).unwrap();
    for (path, bytes) in contents(&index) {
        fs::write(path, vec![0xA5; bytes.len()]).unwrap();
    }
    verify_data(&cluster, &ledger, BYTES).await;
    until("the damaged index to be replaced", async || (!index.exists()).then_some(())).await;
    assert!(node.log().contains("the index is damaged"), "{}", node.log());
    verify_data(&cluster, &ledger, BYTES).await;
    cluster.terminate_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_pointers_are_reported() {
    let (mut cluster, ledger) = stopped().await;
    let data = cluster.nodes[0].data.clone();
    for path in [data.join("IDENTITY"), data.join("storage/manifest")] {
        let message = refusal_with(&mut cluster, &path, |bytes| *bytes.last_mut().unwrap() ^= 4).await;
        assert_eq!(offset(&message, &path), 0);
        let message = refusal_with(&mut cluster, &path, Vec::clear).await;
        assert_eq!(offset(&message, &path), 0);
    }
    cluster.start_all().await;
    verify_data(&cluster, &ledger, BYTES).await;
}

/// Increments the format version in the envelope at the beginning of a file, and corrects the checksum.
fn next_version(bytes: &mut [u8]) {
    bytes[3] += 1;
    let length = u32::from_le_bytes(bytes[5..9].try_into().unwrap()) as usize;
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&bytes[2..9]), &bytes[13..13 + length]);
    bytes[9..13].copy_from_slice(&checksum.to_le_bytes());
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_a_newer_format_version_are_refused_as_too_new() {
    let (mut cluster, ledger) = stopped().await;
    let data = cluster.nodes[0].data.clone();
    let log = data.join("mesh_consensus_log");
    let storage = data.join("storage");
    let files = [data.join("IDENTITY"), file(&log, ".log"), storage.join("manifest"), file(&storage, ".run")];
    for path in files {
        let message = refusal_with(&mut cluster, &path, |bytes| next_version(bytes)).await;
        assert!(message.starts_with(path.to_str().unwrap()), "{message}");
        assert!(
            message.contains("format version 2 is newer than this program knows (1); use a newer meshstore"),
            "{message}"
        );
        assert!(!message.contains("damaged"), "{message}");
    }
    cluster.start_all().await;
    verify_data(&cluster, &ledger, BYTES).await;
}
