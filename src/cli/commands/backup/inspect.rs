//! `meshstore backup list`, `inspect`, `verify` and `prune`.

use std::path::PathBuf;

use meshstore_api::model::keyspace;
use meshstore_node::{backup::Contents, recover};
use meshstore_platform::Environment;
use meshstore_server::backup::{Description, Keep, Name, Named, Place, expendable};
use serde_json::{Value, json};

use super::{Which, in_private, watched};
use crate::{
    failure::Failure,
    output::{Output, fields, table, time, visible},
};

pub(super) async fn list(out: &Output, place: &str) -> Result<(), Failure> {
    let place = Place::open(&Environment::real().disk, place)?;
    let mut found = Vec::new();
    let mut unreadable = Vec::new();
    for name in place.names().await? {
        match place.describe(&name).await {
            Ok(description) => found.push((name, description)),
            Err(fault) => unreadable.push(fault.to_string()),
        }
    }
    let json: Vec<Value> = found.iter().map(|(name, description)| described_json(name, description)).collect();
    out.answer(&json!(json), || {
        let rows = found.iter().map(|(name, description)| {
            vec![
                format!("{name}.backup"),
                name.cluster().to_owned(),
                time(name.made_at_ms()),
                description.revision.to_string(),
                description.records.to_string(),
                description.bytes.to_string(),
                if description.recipients.is_empty() { "no".into() } else { "yes".into() },
            ]
        });
        table(&["backup", "cluster", "made at", "revision", "records", "bytes", "encrypted"], rows)
    })?;
    // The others are listed even if one is damaged, or was made by a newer program.
    if unreadable.is_empty() { Ok(()) } else { Err(Failure::Failed(visible(&unreadable.join("; ")).into_owned())) }
}

pub(super) fn described_json(name: &Name, description: &Description) -> Value {
    json!({
        "name": format!("{name}.backup"), "made_at_ms": name.made_at_ms(), "bytes": description.bytes,
        "cluster_id": description.cluster_id, "revision": description.revision, "position": description.position,
        "state_hash": description.state_hash, "records": description.records, "recipients": description.recipients,
        "made_by": description.made_by,
    })
}

pub(super) async fn inspect(out: &Output, which: &Which) -> Result<(), Failure> {
    let kept = which.open(&Environment::real(), &std::env::temp_dir()).await?;
    let title = kept.path.display().to_string();
    answer(out, &title, &kept.inspect()?)
}

pub(super) type Inspected = (Contents, u64, u64);

pub(super) fn answer(out: &Output, file: &str, (contents, pairs, bytes): &Inspected) -> Result<(), Failure> {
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
    out.answer(&json, || {
        let ids: Vec<String> = members.iter().map(|(id, ..)| id.to_string()).collect();
        let summary = fields(&[
            ("file", format!("{}, {bytes} bytes, intact", visible(file))),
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

/// Checks a backup; with `room`, also by restoring it in that directory.
pub(super) async fn verify(out: &Output, which: &Which, room: Option<PathBuf>) -> Result<(), Failure> {
    let environment = Environment::real();
    let named = which.find(&environment).await?;
    if let (Named::Stored(_, _, description), None, None) = (&named, &which.identity, &room)
        && !description.recipients.is_empty()
    {
        named.compare(&environment.disk, watched())?;
        let what = "unchanged since it was written; pass --identity to check whether it can be restored";
        let json = json!({ "backup": named.title(), "whole": true, "opened": false, "restored": false });
        return out.answer(&json, || format!("{}: {what}", visible(&named.title())));
    }
    let kept = which.open_found(&environment, &named, &room.clone().unwrap_or_else(std::env::temp_dir))?;
    let title = kept.path.display().to_string();
    let restored = room.is_some();
    let (contents, pairs) = match room {
        Some(room) => {
            let rehearse = async |directory: PathBuf| Ok(recover::rehearse(&environment, kept, &directory).await?);
            in_private(&environment, &room, rehearse).await?
        }
        None => kept.inspect().map(|(contents, pairs, _)| (contents, pairs))?,
    };
    let hash = format!("{:032x}", contents.state_hash);
    let json = json!({
        "backup": title, "whole": true, "opened": true, "restored": restored, "revision": contents.revision,
        "state_hash": hash, "pairs": pairs,
    });
    out.answer(&json, || {
        let what = if restored { "intact, and restored on trial" } else { "intact" };
        format!("{}: {what}; revision {}, {pairs} pairs, state hash {hash}", visible(&title), contents.revision)
    })
}

pub(super) async fn prune(out: &Output, place: &str, keep: Keep, dry_run: bool) -> Result<(), Failure> {
    let place = Place::open(&Environment::real().disk, place)?;
    let names = place.names().await?;
    let gone = expendable(&names, keep);
    for name in gone.iter().filter(|_| !dry_run) {
        place.delete(name).await?;
    }
    let files: Vec<String> = gone.iter().map(|name| format!("{name}.backup")).collect();
    let kept = names.len() - gone.len();
    out.answer(&json!({ "deleted": files, "kept": kept, "dry_run": dry_run }), || {
        let done = if dry_run { "would be deleted" } else { "deleted" };
        let mut lines: Vec<String> = files.iter().map(|file| format!("{file} {done}")).collect();
        lines.push(format!("{} {done}, {kept} kept", gone.len()));
        lines.join("\n")
    })
}
