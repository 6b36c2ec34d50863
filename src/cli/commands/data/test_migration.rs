//! `meshstore data test-migration`: tests migrations on a copy of the data.

use std::{collections::BTreeMap, path::Path};

use meshstore_api::model::{
    document::Collection,
    migration::{Down, MigrationState},
};
use meshstore_client::{Broker, Client, Migrations};
use meshstore_embedded::Loopback;
use meshstore_platform::Environment;
use serde_json::{Value, json};

use super::{
    migrate::wait_for_completion,
    migration_file::{self, File},
};
use crate::{
    commands::backup::{fetch_to_file, with_private_dir},
    failure::Failure,
    output::parsed,
    session::Session,
};

/// Maximum number of documents to list that differ after a rollback.
const MAX_LISTED: usize = 3;

/// The data of a service: its collections, and each document by its ID.
type Snapshot = BTreeMap<String, Value>;

async fn snapshot(broker: &Broker, service: &str) -> Result<Snapshot, Failure> {
    let mut snapshot = Snapshot::new();
    for Collection { name, schema, indexes, .. } in broker.all_collections(service).await? {
        for document in broker.collection(name.as_str()).find(&json!({}))?.all().await? {
            // Parsed, so that the order of members does not count as a difference.
            snapshot.insert(format!("{name} {}", document.id), parsed(&document.json));
        }
        let mut specs: Vec<String> = indexes.into_iter().map(|index| format!("{:?}", index.spec)).collect();
        specs.sort();
        snapshot.insert(format!("{name} (schema and indexes)"), json!([parsed(&schema), specs]));
    }
    Ok(snapshot)
}

/// The names of the entries that differ between two snapshots, or that exist in only one.
fn differences(before: &Snapshot, after: &Snapshot) -> Vec<String> {
    let all = before.keys().chain(after.keys().filter(|name| !before.contains_key(*name)));
    all.filter(|name| before.get(*name) != after.get(*name)).cloned().collect()
}

pub(super) async fn run(session: &Session, service: &str, directory: &Path, temp_root: &Path) -> Result<(), Failure> {
    let started = session.plain_client()?.migrations(service).all().await?;
    let pending = migration_file::pending(migration_file::read_all(directory)?, &started)?;
    if pending.is_empty() {
        return session
            .out
            .print(&json!({ "migrations": [] }), || "nothing to test: all migrations are applied".into());
    }
    let after = started
        .iter()
        .filter(|migration| migration.state == MigrationState::Applied)
        .map(|migration| migration.version)
        .max();
    let environment = Environment::real();
    with_private_dir(&environment, temp_root, async |directory| {
        let backup = fetch_to_file(session, &environment, &directory.with_extension("backup")).await?;
        let node = Loopback::restore_temporarily(backup, &directory).await?;
        let result = match Client::connect([node.endpoint()]).await {
            Ok(client) => test_all(session, &client, service, &pending, after.unwrap_or(0)).await,
            Err(error) => Err(error.into()),
        };
        node.close().await.map_err(Failure::from).and(result)
    })
    .await
}

/// Prefixes the failure of a test step with the file name and the step.
fn step_failure(file: &File, step: &str, cause: Failure) -> Failure {
    let message = format!("{}: {step} failed: {cause}", file.path.display());
    match cause {
        Failure::Api(error) | Failure::WithMessage { error, .. } => Failure::WithMessage { message, error },
        Failure::Usage(_) => Failure::Usage(message),
        Failure::Failed(_) => Failure::Failed(message),
        other => other,
    }
}

async fn test_all(
    session: &Session,
    client: &Client,
    service: &str,
    pending: &[File],
    mut after: u64,
) -> Result<(), Failure> {
    let migrations = client.migrations(service);
    let broker = client.broker(service);
    let mut items = Vec::new();
    for file in pending {
        let before = snapshot(&broker, service).await?;
        let apply = async |migrations: &Migrations| {
            migrations.begin(file.to_new(after), false).await?;
            wait_for_completion(migrations, file.version, false).await
        };
        let documents = apply(&migrations).await.map_err(|cause| step_failure(file, "applying it", cause))?;
        let mut text = format!("{} {}: applied ({documents} documents)", file.version, file.name);
        let mut not_restored = Vec::new();
        if let Down::Changes(_) = file.migration.down {
            let undo = async |migrations: &Migrations| {
                migrations.undo(file.version, false).await?;
                wait_for_completion(migrations, file.version, true).await
            };
            undo(&migrations).await.map_err(|cause| step_failure(file, "undoing it", cause))?;
            not_restored = differences(&before, &snapshot(&broker, service).await?);
            text.push_str(&match not_restored.as_slice() {
                [] => "; undone, with all data as before; applied again".into(),
                some => {
                    let named: Vec<_> = some.iter().take(MAX_LISTED).map(String::as_str).collect();
                    format!("; undone, but {} not as before: {}; applied again", some.len(), named.join(", "))
                }
            });
            apply(&migrations).await.map_err(|cause| step_failure(file, "applying it again", cause))?;
        } else {
            text.push_str("; it cannot be undone");
        }
        after = file.version;
        items.push(json!({
            "version": file.version, "name": file.name, "documents": documents, "not_as_before": not_restored,
        }));
        if !session.out.json {
            session.out.line(&text)?;
        }
    }
    if session.out.json { session.out.line(&json!({ "migrations": items }).to_string()) } else { Ok(()) }
}
