//! Runs a `txn` file as an interactive transaction, which is required if it involves values or documents.

use meshstore_api::{Error, Result};
use meshstore_client::{Change, Client, Condition, InteractiveTransaction, Isolation, RecordId, Written};

use super::{
    file::{DocumentAddress, Operation, Plan, Target, ValueAddress},
    unmet_text,
};
use crate::failure::Failure;

/// How many times a transaction is retried after a conflict has aborted it.
const MAX_RETRIES: u32 = 16;

/// Executes the plan atomically, retrying on conflicts.
pub(super) async fn run(client: &Client, plan: &Plan) -> Result<Written, Failure> {
    let mut retries = 0;
    loop {
        let transaction = client.begin_interactive(Isolation::Serializable).await?;
        match attempt(transaction, plan).await {
            Err(Failure::Api(Error::TransactionAborted(_))) if retries < MAX_RETRIES => retries += 1,
            result => return result,
        }
    }
}

async fn attempt(transaction: InteractiveTransaction, plan: &Plan) -> Result<Written, Failure> {
    for (index, (target, condition)) in plan.required.iter().enumerate() {
        let current = current_version(&transaction, target).await?;
        if !holds(*condition, current) {
            return Err(Failure::Unmet(unmet_text(index, transaction.revision(), current)));
        }
    }
    let client = transaction.client().with_lease(plan.lease.unwrap_or_default());
    for (index, step) in plan.steps.iter().enumerate() {
        let result = execute(&transaction, &client, step).await;
        result.map_err(|error| match error {
            Error::TransactionAborted(_) => Failure::Api(error),
            error => {
                Failure::Api(error).after(&format!("this was change[{index}] in the file, and nothing was changed"))
            }
        })?;
    }
    Ok(transaction.commit().await?)
}

/// Whether a precondition holds; `current` is the result of [`current_version`].
fn holds(condition: Condition, current: Option<(u64, u64)>) -> bool {
    // A missing record has version and revision 0, as in the store's own precondition checks.
    let (version, mod_revision) = current.unwrap_or_default();
    match condition {
        Condition::Exists => current.is_some(),
        Condition::Missing => current.is_none(),
        Condition::Version(expected) => version == expected,
        Condition::ModRevision(expected) => mod_revision == expected,
    }
}

/// The target's version and the revision of its last write; `None` if it does not exist.
async fn current_version(transaction: &InteractiveTransaction, target: &Target) -> Result<Option<(u64, u64)>> {
    let found = match target {
        Target::Value(ValueAddress { namespace, key }) => {
            let entry = transaction.kv(namespace).get(key).await;
            entry.map(|entry| (entry.metadata.version, entry.metadata.mod_revision))
        }
        Target::Document(DocumentAddress { collection, id }) => {
            let document = transaction.broker("").collection(collection).get(id).await;
            document.map(|document| (document.version, document.revision))
        }
        Target::Record(record) => match record {
            RecordId::Message(id) => {
                transaction.messages().get(id).await.map(|stored| (stored.version, stored.mod_revision))
            }
            RecordId::State(key) => {
                transaction.state().get(key).await.map(|stored| (stored.version, stored.mod_revision))
            }
            RecordId::NodeState(id) => {
                transaction.node_state().get(id).await.map(|stored| (stored.version, stored.mod_revision))
            }
            RecordId::Route(to) => {
                transaction.routes().get(to).await.map(|stored| (stored.version, stored.mod_revision))
            }
            RecordId::Config(key) => {
                transaction.config().get(key).await.map(|stored| (stored.version, stored.mod_revision))
            }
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

async fn execute(transaction: &InteractiveTransaction, client: &Client, step: &Operation) -> Result<()> {
    let documents = |collection: &str| transaction.broker("").collection(collection);
    match step {
        Operation::Change(Change::Delete(record)) => delete(transaction, record).await,
        Operation::Change(change) => write(client, change).await,
        Operation::SetValue(namespace, set) => client.kv(namespace).set(set.clone()).await.map(drop),
        Operation::DeleteValue(ValueAddress { namespace, key }) => {
            transaction.kv(namespace).delete(key).await.map(drop)
        }
        Operation::Insert { collection, document } => {
            documents(collection).insert_texts(vec![document.clone()], false).await.map(drop)
        }
        Operation::Update { collection, modification } => {
            documents(collection).modify(modification.clone()).await.map(drop)
        }
        Operation::Replace { address: DocumentAddress { collection, id }, document } => {
            documents(collection).replace_json(id, document.clone(), None, false).await.map(drop)
        }
        Operation::DeleteDocuments { collection, filter } => {
            documents(collection).delete_json(filter.clone(), 0, None).await.map(drop)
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
async fn delete(transaction: &InteractiveTransaction, record: &RecordId) -> Result<()> {
    if current_version(transaction, &Target::Record(record.clone())).await?.is_none() {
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
