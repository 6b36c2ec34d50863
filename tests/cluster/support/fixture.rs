//! Clusters of `meshstore dev`, through the fixture of the Rust client. Use these unless a test needs a node's files, flags, log or
//! exit status, which `meshstore_test_support::processes` has.

use meshstore::testing::Cluster;
use meshstore_test_support::processes::binary;

/// Flushes the memtable as often as possible.
pub const EAGER: &[&str] = &["storage.flush_mib=1", "storage.flush_after_s=1"];

/// Starts a cluster with these settings of `cluster.toml`, and waits until it is ready.
pub fn start(nodes: u8, settings: &[&str]) -> Cluster {
    let settings = settings.iter().map(|setting| format!("--set={setting}"));
    Cluster::start_binary(binary(), settings.chain([format!("--nodes={nodes}")]))
}
