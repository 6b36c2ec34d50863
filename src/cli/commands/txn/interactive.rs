//! A transaction with values or documents in it: the leader keeps it while it is put together, and it is committed as one.

use meshstore_api::{Error, Result};
use meshstore_client::{Change, Client, Condition, HeldTransaction, Isolation, RecordId, Written};

use super::{
    file::{DocumentPlace, Thing, Together, ValuePlace, Wanted},
    unmet_text,
};
use crate::failure::Failure;

/// How often it is made anew that was overtaken by others.
const RACES: u32 = 16;

/// Makes it, wholly or not at all.
pub(super) async fn run(client: &Client, asked: &Together) -> Result<Written, Failure> {
    let mut races = 0;
    loop {
        let transaction = client.begin_held(Isolation::Serializable).await?;
        match attempt(transaction, asked).await {
            Err(Failure::Answer(Error::TransactionAborted(_))) if races < RACES => races += 1,
            ended => return ended,
        }
    }
}

async fn attempt(transaction: HeldTransaction, asked: &Together) -> Result<Written, Failure> {
    for (index, (thing, condition)) in asked.required.iter().enumerate() {
        let there = there(&transaction, thing).await?;
        if !holds(*condition, there) {
            return Err(Failure::Unmet(unmet_text(index, transaction.revision(), there)));
        }
    }
    let client = transaction.client().with_lease(asked.lease.unwrap_or_default());
    for (index, step) in asked.steps.iter().enumerate() {
        let done = make(&transaction, &client, step).await;
        done.map_err(|error| match error {
            Error::TransactionAborted(_) => Failure::Answer(error),
            error => {
                Failure::Answer(error).after(&format!("this was change[{index}] in the file, and nothing was changed"))
            }
        })?;
    }
    Ok(transaction.commit().await?)
}

fn holds(condition: Condition, there: Option<(u64, u64)>) -> bool {
    match condition {
        Condition::Exists => there.is_some(),
        Condition::Missing => there.is_none(),
        Condition::Version(wanted) => there.is_some_and(|(version, _)| version == wanted),
        Condition::ModRevision(wanted) => there.is_some_and(|(_, written)| written == wanted),
    }
}

/// The version of what is there, and the revision that wrote it last; `None`: there is nothing.
async fn there(transaction: &HeldTransaction, thing: &Thing) -> Result<Option<(u64, u64)>> {
    let found = match thing {
        Thing::Value(ValuePlace { namespace, key }) => {
            let entry = transaction.kv(namespace).get(key).await;
            entry.map(|entry| (entry.metadata.version, entry.metadata.mod_revision))
        }
        Thing::Document(DocumentPlace { collection, id }) => {
            let document = transaction.broker("").collection(collection).get(id).await;
            document.map(|document| (document.version, document.revision))
        }
        Thing::Record(record) => match record {
            RecordId::Message(id) => transaction.messages().get(id).await.map(|it| (it.version, it.mod_revision)),
            RecordId::State(key) => transaction.state().get(key).await.map(|it| (it.version, it.mod_revision)),
            RecordId::NodeState(id) => transaction.node_state().get(id).await.map(|it| (it.version, it.mod_revision)),
            RecordId::Route(to) => transaction.routes().get(to).await.map(|it| (it.version, it.mod_revision)),
            RecordId::Config(key) => transaction.config().get(key).await.map(|it| (it.version, it.mod_revision)),
            RecordId::LogEntry(entry) => {
                let found = transaction.group_log(&entry.group).get(entry.index, Some(entry.term)).await;
                found.map(|entry| (entry.stored.version, entry.stored.mod_revision))
            }
        },
    };
    match found {
        Ok(found) => Ok(Some(found)),
        Err(Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

async fn make(transaction: &HeldTransaction, client: &Client, step: &Wanted) -> Result<()> {
    let documents = |collection: &str| transaction.broker("").collection(collection);
    match step {
        Wanted::Change(Change::Delete(record)) => delete(transaction, record).await,
        Wanted::Change(change) => write(client, change).await,
        Wanted::SetValue(namespace, set) => client.kv(namespace).set(set.clone()).await.map(drop),
        Wanted::DeleteValue(ValuePlace { namespace, key }) => transaction.kv(namespace).delete(key).await.map(drop),
        Wanted::Insert { collection, document } => {
            documents(collection).insert_texts(vec![document.clone()], false).await.map(drop)
        }
        Wanted::Update { collection, modification } => {
            documents(collection).modify(modification.clone()).await.map(drop)
        }
        Wanted::Replace { place: DocumentPlace { collection, id }, document } => {
            documents(collection).replace_text(id, document.clone(), (None, false)).await.map(drop)
        }
        Wanted::DeleteDocuments { collection, filter } => {
            documents(collection).delete_text(filter.clone(), (0, None)).await.map(drop)
        }
    }
}

async fn write(client: &Client, change: &Change) -> Result<()> {
    match change {
        Change::StoreMessage(message) => client.messages().store(message.clone()).await,
        Change::PutState { key, value } => client.state().put(key, value.clone()).await,
        Change::SaveNodeState { node_id, state_json } => client.node_state().save_json(node_id, state_json).await,
        Change::SaveRoute { destination, route_json } => client.routes().save_json(destination, route_json).await,
        Change::SaveConfig { key, value_json } => client.config().save_json(key, value_json).await,
        Change::AppendEntry { group, entry } => {
            client.group_log(group).append(entry.term, entry.index, &entry.entry_json).await
        }
        Change::Delete(_) | Change::Attached { .. } => {
            return Err(Error::Unexpected("this change cannot come from a file".into()));
        }
    }
    .map(drop)
}

/// Deletes a record, if there is one.
async fn delete(transaction: &HeldTransaction, record: &RecordId) -> Result<()> {
    if there(transaction, &Thing::Record(record.clone())).await?.is_none() {
        return Ok(());
    }
    match record {
        RecordId::Message(id) => transaction.messages().delete(id).await,
        RecordId::State(key) => transaction.state().delete(key).await,
        RecordId::NodeState(id) => transaction.node_state().delete(id).await,
        RecordId::Route(destination) => transaction.routes().delete(destination).await,
        RecordId::Config(key) => transaction.config().delete(key).await,
        RecordId::LogEntry(_) => {
            return Err(Error::Refused(
                "a log entry cannot be deleted in one transaction with values or documents".into(),
            ));
        }
    }
    .map(drop)
}
