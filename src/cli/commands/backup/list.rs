//! `meshstore backup list`: the backups in a directory or bucket.

use meshstore_platform::Environment;
use meshstore_server::backup::{Description, Location, Name};
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    output::{Output, table, time},
};

pub(super) async fn list(out: &Output, location: &str) -> Result<(), Failure> {
    let location = Location::open(&Environment::real().disk, location)?;
    let mut found = Vec::new();
    let mut unreadable = Vec::new();
    for name in location.names().await? {
        match location.describe(&name).await {
            Ok(description) => found.push((name, description)),
            Err(fault) => unreadable.push(fault.to_string()),
        }
    }
    let json: Vec<Value> = found.iter().map(|(name, description)| description_json(name, description)).collect();
    out.print(&json!(json), || {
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
    // The readable backups are listed even if another one is damaged, or was made by a newer binary.
    if unreadable.is_empty() { Ok(()) } else { Err(Failure::Failed(unreadable.join("; "))) }
}

pub(super) fn description_json(name: &Name, description: &Description) -> Value {
    json!({
        "name": format!("{name}.backup"), "made_at_ms": name.made_at_ms(), "bytes": description.bytes,
        "cluster_id": description.cluster_id, "revision": description.revision, "position": description.position,
        "state_hash": description.state_hash, "records": description.records, "recipients": description.recipients,
        "made_by": description.made_by,
    })
}
