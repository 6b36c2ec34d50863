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
    migrate::ended,
    migration_file::{self, File},
};
use crate::{
    commands::backup::{fetched, in_private},
    failure::Failure,
    output::{parsed, visible},
    session::Session,
};

/// How many documents that differ after undoing are named.
const NAMED: usize = 3;

/// The data of a service: its collections, and each document by its ID.
type Held = BTreeMap<String, Value>;

async fn held(broker: &Broker, service: &str) -> Result<Held, Failure> {
    let mut held = Held::new();
    for Collection { name, schema, indexes, .. } in broker.all_collections(service).await? {
        for document in broker.collection(name.as_str()).find(&json!({}))?.all().await? {
            // Whatever the order of its members is.
            held.insert(format!("{name} {}", document.id), parsed(&document.json));
        }
        let mut specs: Vec<String> = indexes.into_iter().map(|index| format!("{:?}", index.spec)).collect();
        specs.sort();
        held.insert(format!("{name} (schema and indexes)"), json!([parsed(&schema), specs]));
    }
    Ok(held)
}

/// The names of entries that differ, or that only one of them has.
fn differing(before: &Held, after: &Held) -> Vec<String> {
    let all = before.keys().chain(after.keys().filter(|name| !before.contains_key(*name)));
    all.filter(|name| before.get(*name) != after.get(*name)).cloned().collect()
}

pub(super) async fn run(session: &Session, service: &str, directory: &Path, room: &Path) -> Result<(), Failure> {
    let begun = session.outside()?.migrations(service).all().await?;
    let pending = migration_file::pending(migration_file::all(directory)?, &begun)?;
    if pending.is_empty() {
        return session
            .out
            .answer(&json!({ "migrations": [] }), || "nothing to test: all migrations are applied".into());
    }
    let after = begun.iter().filter(|one| one.state == MigrationState::Applied).map(|one| one.version).max();
    let environment = Environment::real();
    in_private(&environment, room, async |directory| {
        let kept = fetched(session, &environment, &directory.with_extension("backup")).await?;
        let node = Loopback::restore(kept, &directory).await?;
        let tried = match Client::connect([node.endpoint()]).await {
            Ok(client) => all(session, &client, service, &pending, after.unwrap_or(0)).await,
            Err(error) => Err(error.into()),
        };
        node.close().await.map_err(Failure::from).and(tried)
    })
    .await
}

/// The error of a step of the test, with the name of the file.
fn failed(file: &File, step: &str, why: Failure) -> Failure {
    let said = format!("{}: {step} failed: {why}", file.path.display());
    match why {
        Failure::Answer(error) | Failure::Partly { error, .. } => Failure::Partly { said, error },
        Failure::Usage(_) => Failure::Usage(said),
        Failure::Failed(_) => Failure::Failed(said),
        other => other,
    }
}

async fn all(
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
        let before = held(&broker, service).await?;
        let begin = async |migrations: &Migrations| {
            migrations.begin(file.to_new(after), false).await?;
            ended(migrations, file.version, false).await
        };
        let documents = begin(&migrations).await.map_err(|why| failed(file, "applying it", why))?;
        let mut text = format!("{} {}: applied ({documents} documents)", file.version, visible(&file.name));
        let mut other = Vec::new();
        if let Down::Changes(_) = file.migration.down {
            let undo = async |migrations: &Migrations| {
                migrations.undo(file.version, false).await?;
                ended(migrations, file.version, true).await
            };
            undo(&migrations).await.map_err(|why| failed(file, "undoing it", why))?;
            other = differing(&before, &held(&broker, service).await?);
            text.push_str(&match other.as_slice() {
                [] => "; undone, with all data as before; applied again".into(),
                some => {
                    let named: Vec<_> = some.iter().take(NAMED).map(|name| visible(name)).collect();
                    format!("; undone, but {} not as before: {}; applied again", some.len(), named.join(", "))
                }
            });
            begin(&migrations).await.map_err(|why| failed(file, "applying it again", why))?;
        } else {
            text.push_str("; it cannot be undone");
        }
        after = file.version;
        items.push(json!({
            "version": file.version, "name": file.name, "documents": documents, "not_as_before": other,
        }));
        if !session.out.json {
            session.out.line(&text)?;
        }
    }
    if session.out.json { session.out.line(&json!({ "migrations": items }).to_string()) } else { Ok(()) }
}
