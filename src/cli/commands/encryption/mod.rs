//! `meshstore encryption`: creates master keys, and rotates them by having the nodes re-encrypt their files.

mod key_file;

use std::{path::PathBuf, time::Duration};

use clap::Subcommand;
use indicatif::HumanBytes;
use meshstore_api::{Error, proto::v1::EncryptionStatus};
use meshstore_client::Client;
use serde_json::{Value, json};

pub(super) use self::key_file::KeyFileArgs;
use crate::{failure::Failure, output::progress::Waiting, session::Session};

/// How often progress is polled. Nodes do not stream it.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a master key, and put it first in a key file
    #[command(
        after_help = "Keep a copy of the file elsewhere: without its keys, nobody can read the data.\n\nExamples:\n  \
                            meshstore encryption new-key /etc/meshstore/keys\n  \
                            meshstore encryption new-key -     # only the new key: in a key service, keep the old ones after it"
    )]
    NewKey {
        /// Key file, which is created if it does not exist; - for standard output
        file: PathBuf,
    },
    /// Make each node reload its keys, and rewrite data that is unencrypted or uses an old key
    #[command(after_help = "The nodes do this one after the other, and serve meanwhile. If \
                            the command is interrupted, run it again with --key-id. Once it has succeeded, these nodes need only the key that it \
                            names. It exits with 5 if the new key has not reached a node.\n\nExamples:\n  \
                            meshstore encryption rotate --key-id 5c1e9b0d7a3f2e48\n  meshstore encryption rotate --node 2")]
    Rotate {
        /// Only this node [default: all members]
        #[arg(long, value_name = "ID")]
        node: Option<u64>,
        /// Id of the new key, as printed by `new-key`: fail if a node has a different first key. Repeat it if the nodes have
        /// their own keys
        #[arg(long, value_name = "ID", value_parser = key_id)]
        key_id: Vec<String>,
    },
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::NewKey { file } => key_file::add_key(&session.out, &file),
            Self::Rotate { node, key_id } => rotate(session, node, &key_id).await,
        }
    }
}

fn key_id(text: &str) -> Result<String, &'static str> {
    if text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Ok(text.to_ascii_lowercase());
    }
    Err("write the id of the key, not the key: 16 hex digits, as `meshstore encryption new-key` has printed them")
}

/// A node whose files are all encrypted with its current (first) key.
struct Rotated {
    node_id: u64,
    status: EncryptionStatus,
    /// The other keys in its key source.
    old_key_ids: Vec<String>,
    /// Whether it loaded a new key, or had files to rewrite.
    has_changed: bool,
}

impl Rotated {
    /// Whether a node that had nothing to do may lack the new key. It may instead have finished in an earlier run, but only
    /// another node that has just moved to the same key, or the id of the new key, can show that.
    fn lacks_new_key(&self, all: &[Self]) -> bool {
        let key = &self.status.key_id;
        if self.has_changed || key.is_empty() {
            return false;
        }
        let is_old_elsewhere =
            all.iter().any(|other| other.status.key_id.is_empty() || other.old_key_ids.contains(key));
        let is_new_elsewhere = all.iter().any(|other| other.has_changed && other.status.key_id == *key);
        is_old_elsewhere || !is_new_elsewhere
    }
}

async fn rotate(session: &Session, only_node: Option<u64>, new_key_ids: &[String]) -> Result<(), Failure> {
    let client = session.writer()?;
    let mut members = client.cluster().status(false).await?.members;
    members.retain(|member| only_node.is_none_or(|id| member.node_id == id));
    if members.is_empty() {
        return Err(Failure::usage("there is no such member; `meshstore status` lists the members"));
    }
    let responses = client.cluster().status_of_all(false).await;
    let mut rotated = Vec::new();
    for member in members {
        // Prefer the address at which the node responded: its advertised address may be unreachable from here.
        let response =
            responses.iter().find(|(_, status)| status.as_ref().is_ok_and(|status| status.node_id == member.node_id));
        let node = client.clone().pin(response.map_or(&member.client_address, |(address, _)| address))?;
        let before = response.and_then(|(_, status)| status.as_ref().ok()?.encryption.as_ref());
        let node_id = member.node_id;
        let status = rotate_node(session, &node, node_id, new_key_ids).await?;
        let has_changed = before.is_some_and(|before| {
            before.key_id != status.key_id || outdated_bytes(before) > 0 || before.rotation.is_some()
        });
        rotated.push(Rotated { node_id, status, old_key_ids: Vec::new(), has_changed });
    }
    let responses = client.cluster().status_of_all(false).await;
    for status in responses.into_iter().filter_map(|(_, status)| status.ok()) {
        if let Some(node) = rotated.iter_mut().find(|node| node.node_id == status.node_id) {
            node.old_key_ids = status.old_key_ids;
        }
    }
    if let Some(node) = rotated.iter().find(|node| new_key_ids.is_empty() && node.lacks_new_key(&rotated)) {
        return Err(refused(format!(
            "node {} found no new key, and still needs the key {}: keep the old keys. Put the new key first in its key file \
             or key service, or restart it if you have changed [encryption], and try again. If that is the new key, say so \
             with --key-id",
            node.node_id, node.status.key_id
        )));
    }
    for node in rotated.iter().filter(|node| !node.has_changed) {
        session.out.note(&format!("node {} found no new key, and had nothing to rewrite", node.node_id));
    }
    let node_json = |node: &Rotated| json!({ "node_id": node.node_id, "encryption": status_json(&node.status) });
    session.out.print(&json!({ "nodes": rotated.iter().map(node_json).collect::<Vec<_>>() }), || {
        let lines: Vec<String> = rotated.iter().map(|node| describe(node.node_id, Some(&node.status))).collect();
        lines.join("\n")
    })
}

fn refused(reason: String) -> Failure {
    Error::Refused(reason).into()
}

/// Rotates a node's key, and waits until it has nothing left to rewrite. Repeats the request if needed, since the node
/// may restart in the meantime.
async fn rotate_node(
    session: &Session,
    node: &Client,
    id: u64,
    new_key_ids: &[String],
) -> Result<EncryptionStatus, Failure> {
    let mut waiting = Waiting::default();
    let mut has_reloaded_keys = false;
    loop {
        let next_status = async {
            let status = node.cluster().status(false).await?.encryption;
            match status.filter(|status| has_reloaded_keys && status.rotation.is_some()) {
                Some(status) => Ok::<_, Error>(status),
                None => node.cluster().rotate_key().await,
            }
        };
        match next_status.await {
            Ok(status) if !new_key_ids.is_empty() && !new_key_ids.contains(&status.key_id) => {
                return Err(refused(format!(
                    "{} is not the first key of node {id}, so it and the nodes after it were not rotated: keep the old keys. \
                     Put the new key first in its key file or key service, or restart it if you have changed [encryption]",
                    new_key_ids.join(" or ")
                )));
            }
            Ok(status) if status.rotation.is_none() && outdated_bytes(&status) == 0 => return Ok(status),
            Ok(status) => {
                has_reloaded_keys = true;
                waiting.note(&session.out, vec![format!("node {id}: {}", status.rotation.unwrap_or_default())]);
            }
            Err(error) if has_reloaded_keys => waiting.note_outage(&session.out, error)?,
            Err(error) => {
                session.out.note(&format!("node {id} and those after it were not rotated: keep the old keys"));
                return Err(error.into());
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The number of bytes that a rotation has to rewrite.
pub(super) fn outdated_bytes(status: &EncryptionStatus) -> u64 {
    status.old_key_bytes + if status.key_id.is_empty() { 0 } else { status.unencrypted_bytes }
}

/// Describes the encryption of a node's files in one line.
pub(super) fn describe(node: u64, status: Option<&EncryptionStatus>) -> String {
    let Some(status) = status else { return format!("node {node} does not encrypt its files") };
    let mut parts = vec![match (status.key_id.as_str(), outdated_bytes(status)) {
        ("", _) => format!("node {node} does not encrypt new files"),
        (key, 0) => format!("node {node} has all its files under the key {key}"),
        (key, _) => format!("node {node} has {} under the key {key}", HumanBytes(status.current_key_bytes)),
    }];
    if status.old_key_bytes > 0 {
        parts.push(format!("{} under old keys", HumanBytes(status.old_key_bytes)));
    }
    if status.unencrypted_bytes > 0 && !status.key_id.is_empty() {
        parts.push(format!("{} unencrypted", HumanBytes(status.unencrypted_bytes)));
    }
    if !status.set_aside.is_empty() {
        parts.push(format!("not counting {}", status.set_aside.join(" and ")));
    }
    parts.extend(status.rotation.as_ref().map(|stage| format!("and is rotating: {stage}")));
    parts.join(", ")
}

pub(super) fn status_json(status: &EncryptionStatus) -> Value {
    json!({
        "key_id": Some(&status.key_id).filter(|id| !id.is_empty()), "current_key_bytes": status.current_key_bytes,
        "old_key_bytes": status.old_key_bytes, "unencrypted_bytes": status.unencrypted_bytes, "rotation": status.rotation,
        "set_aside": status.set_aside,
    })
}
