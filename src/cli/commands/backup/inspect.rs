//! `meshstore backup inspect`: reads a whole backup, and shows what it contains.

use meshstore_api::model::keyspace;
use meshstore_node::backup::Contents;
use meshstore_platform::Environment;
use serde_json::{Value, json};

use super::SourceArgs;
use crate::{
    failure::Failure,
    output::{Output, fields, table},
};

pub(super) async fn inspect(out: &Output, source: &SourceArgs) -> Result<(), Failure> {
    let backup = source.open(&Environment::real(), &std::env::temp_dir()).await?;
    let title = backup.path.display().to_string();
    let (contents, pairs, bytes) = backup.inspect()?;
    print_contents(out, &title, &contents, pairs, bytes)
}

/// Prints the contents of a backup that has `pairs` key-value pairs in `bytes` bytes.
pub(super) fn print_contents(
    out: &Output,
    file: &str,
    contents: &Contents,
    pairs: u64,
    bytes: u64,
) -> Result<(), Failure> {
    let Contents { cluster, position, revision, log_time_ms, state_hash, members, sessions, keyspaces } = contents;
    let json = json!({
        "file": file, "bytes": bytes, "cluster_id": format!("{cluster:032x}"), "revision": revision,
        "position": position, "log_time_ms": log_time_ms,
        "state_hash": format!("{state_hash:032x}"), "sessions": sessions, "pairs": pairs,
        "members": members.iter().map(|(id, peer, client, voter)| {
            json!({ "node_id": id, "peer_address": peer, "client_address": client, "voter": voter })
        }).collect::<Vec<Value>>(),
        "keyspaces": keyspaces.iter().map(|(number, records, bytes)| {
            json!({ "name": keyspace::label(*number), "records": records, "bytes": bytes })
        }).collect::<Vec<Value>>(),
    });
    out.print(&json, || {
        let ids: Vec<String> = members.iter().map(|(id, ..)| id.to_string()).collect();
        let summary = fields(&[
            ("file", format!("{file}, {bytes} bytes, intact")),
            ("cluster", format!("{cluster:032x}, nodes {}", ids.join(", "))),
            ("revision", format!("{revision}, log entry {position}")),
            ("state hash", format!("{state_hash:032x}")),
            ("sessions", sessions.to_string()),
        ]);
        let rows = keyspaces
            .iter()
            .map(|(number, records, bytes)| vec![keyspace::label(*number), records.to_string(), bytes.to_string()]);
        match keyspaces.is_empty() {
            true => summary,
            false => format!("{summary}\n\n{}", table(&["keyspace", "records", "bytes"], rows)),
        }
    })
}
