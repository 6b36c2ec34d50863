//! `meshstore encryption`: creates master keys, and has the nodes rewrite their files under a new one.

mod key_file;

use std::{path::PathBuf, time::Duration};

use clap::Subcommand;
use indicatif::HumanBytes;
use meshstore_api::{Error, proto::v1::EncryptionStatus};
use meshstore_client::Client;
use serde_json::{Value, json};

pub(super) use self::key_file::KeyFileArgs;
use crate::{
    failure::Failure,
    output::{progress::Waiting, visible},
    session::Session,
};

/// How often progress is asked for. Nodes offer no stream of it.
const POLL: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a master key, and put it before the others in a key file
    #[command(
        after_help = "Keep a copy of the file elsewhere: without its keys, nobody can read the data.\n\nExamples:\n  \
                            meshstore encryption new-key /etc/meshstore/keys\n  \
                            meshstore encryption new-key -     # only the new key: in a key service, keep the old ones after it"
    )]
    NewKey {
        /// Key file, which is created if it does not exist; - for standard output
        file: PathBuf,
    },
    /// Have each node read its keys again, and rewrite what is under an old key or under none
    #[command(
        after_help = "The nodes do this one after the other, and serve meanwhile. Each needs room for a copy of its data. If \
                            the command is interrupted, run it again. Once it has succeeded, these nodes need only their first \
                            key.\n\nExamples:\n  meshstore encryption rotate\n  meshstore encryption rotate --node 2"
    )]
    Rotate {
        /// Only this node [default: all members]
        #[arg(long, value_name = "ID")]
        node: Option<u64>,
    },
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::NewKey { file } => key_file::add_key(&session.out, &file),
            Self::Rotate { node } => rotate(session, node).await,
        }
    }
}

async fn rotate(session: &Session, only: Option<u64>) -> Result<(), Failure> {
    let client = session.writer()?;
    let mut members = client.cluster().status(false).await?.members;
    members.retain(|member| only.is_none_or(|only| member.node_id == only));
    if members.is_empty() {
        return Err(Failure::usage("there is no such member; `meshstore status` lists the members"));
    }
    let answers = client.cluster().status_of_all(false).await;
    let mut rotated = Vec::new();
    for member in members {
        // The address at which it has answered may be the only one that leads there from here.
        let answered =
            answers.iter().find(|(_, status)| status.as_ref().is_ok_and(|status| status.node_id == member.node_id));
        let node = client.clone().pin(answered.map_or(&member.client_address, |(address, _)| address))?;
        let before = answered.and_then(|(_, status)| status.as_ref().ok()?.encryption.as_ref());
        let after = rotate_node(session, &node, member.node_id).await?;
        if before.is_some_and(|before| before.key_id == after.key_id && outdated_bytes(before) == 0) {
            session.out.note(&format!("node {} found no new key, and had nothing to rewrite", member.node_id));
        }
        rotated.push((member.node_id, after));
    }
    let nodes: Vec<Value> =
        rotated.iter().map(|(id, status)| json!({ "node_id": id, "encryption": status_json(status) })).collect();
    session.out.answer(&json!({ "nodes": nodes }), || {
        let lines: Vec<String> = rotated.iter().map(|(id, status)| describe(*id, Some(status))).collect();
        lines.join("\n")
    })
}

/// Asks a node to rotate until it answers that nothing is left, since it may restart meanwhile.
async fn rotate_node(session: &Session, node: &Client, id: u64) -> Result<EncryptionStatus, Failure> {
    let mut waiting = Waiting::default();
    let mut has_keys = false;
    loop {
        let next_status = async {
            let status = node.cluster().status(false).await?.encryption;
            match status.filter(|status| has_keys && status.rotation.is_some()) {
                Some(status) => Ok::<_, Error>(status),
                None => node.cluster().rotate_key().await,
            }
        };
        match next_status.await {
            Ok(status) if status.rotation.is_none() && outdated_bytes(&status) == 0 => return Ok(status),
            Ok(status) => {
                has_keys = true;
                waiting.note(&session.out, vec![format!("node {id}: {}", status.rotation.unwrap_or_default())]);
            }
            Err(error) if has_keys => waiting.note_outage(&session.out, error)?,
            Err(error) => {
                session.out.note(&format!("node {id} and those after it were not rotated: keep the old keys"));
                return Err(error.into());
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

/// How much a rotation has to rewrite.
pub(super) fn outdated_bytes(status: &EncryptionStatus) -> u64 {
    status.old_key_bytes + if status.key_id.is_empty() { 0 } else { status.unencrypted_bytes }
}

/// One line about the files of a node.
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
    visible(&parts.join(", ")).into_owned()
}

pub(super) fn status_json(status: &EncryptionStatus) -> Value {
    json!({
        "key_id": Some(&status.key_id).filter(|id| !id.is_empty()), "current_key_bytes": status.current_key_bytes,
        "old_key_bytes": status.old_key_bytes, "unencrypted_bytes": status.unencrypted_bytes, "rotation": status.rotation,
        "set_aside": status.set_aside,
    })
}
