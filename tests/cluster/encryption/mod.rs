//! Encryption at rest and erasure, checked by searching the files of the nodes for the data.

mod at_rest;
mod erasure;
mod keys;
mod marks;

use std::{fs, path::Path};

use meshstore_test_support::{
    keys::KeyFile,
    processes::{Cluster, Settings},
};

use crate::cluster::commands::pipes::shell;

/// Replaces the table `[encryption]`, for the next start of each node.
fn configure(cluster: &Cluster, table: Option<&str>) {
    let path = &cluster.nodes[0].toml;
    let text = fs::read_to_string(path).unwrap();
    let table = table.map(|table| format!("[encryption]\n{table}\n")).unwrap_or_default();
    fs::write(path, text.split("[encryption]").next().unwrap().to_owned() + &table).unwrap();
}

fn key_file_line(keys: &KeyFile) -> String {
    format!("key_file = {:?}", keys.path())
}

pub async fn start(count: u64, settings: Settings, keys: Option<&KeyFile>) -> Cluster {
    let mut cluster = Cluster::new(count, settings);
    configure(&cluster, keys.map(key_file_line).as_deref());
    cluster.start_all().await;
    cluster
}

fn home(cluster: &Cluster) -> &Path {
    cluster.nodes[0].toml.parent().unwrap()
}

/// Runs a script next to `cluster.toml`, with `m` as an alias for the CLI, and checks its exit code and a part of its
/// output.
#[track_caller]
fn expect(cluster: &Cluster, script: &str, code: i32, part: &str) -> String {
    let (actual_code, output) = shell(cluster, home(cluster), script);
    assert!(actual_code == code && output.contains(part), "{script}: exit code {actual_code}: {output}");
    output
}

#[track_caller]
fn succeed(cluster: &Cluster, script: &str) -> String {
    expect(cluster, script, 0, "")
}
