//! Short forms for mesh storage and the logs of groups in an [`OpenTransaction`]. A missing record is `None` here, not an error, and
//! storing a record never waits.

use std::ops::RangeBounds;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    model::{
        consensus_log::{EntryId, IndexRange, LogEntry},
        mesh::{Change, Message, MessageFilter, RecordId, Stored},
    },
    proto::v1,
};
use serde::Serialize;

use crate::{Json, OpenTransaction, Transaction, consensus_log::Entry};

fn found<T>(outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(Error::NotFound { .. }) => Ok(None),
        outcome => outcome.map(Some),
    }
}

fn value<T>(read: Result<Stored<T>>) -> Result<Option<T>> {
    Ok(found(read)?.map(|stored| stored.value))
}

fn values<T>(items: Vec<(String, Stored<T>)>) -> Vec<(String, T)> {
    items.into_iter().map(|(key, stored)| (key, stored.value)).collect()
}

/// Short forms. They have the errors of the calls that they stand for, and `Refused` once the transaction has ended.
impl OpenTransaction {
    fn change(&self, change: Change) -> Result<()> {
        self.defer(&v1::TransactRequest::from(Transaction::default().change(change)))
    }

    /// Stores a message. It overwrites one with the same id, sender and receiver; any other makes the commit fail.
    pub fn store_message(&self, message: Message) -> Result<()> {
        self.change(Change::StoreMessage(message))
    }

    /// Reads a message.
    pub async fn get_message(&self, id: &str) -> Result<Option<Message>> {
        value(self.messages().get(id).await)
    }

    /// Deletes a message, and returns whether it existed.
    pub async fn delete_message(&self, id: &str) -> Result<bool> {
        Ok(found(self.messages().delete(id).await)?.is_some())
    }

    /// All messages that match the filter, in order of time, then id.
    pub async fn list_messages(&self, filter: &MessageFilter) -> Result<Vec<Message>> {
        Ok(self.messages().list_all(filter.clone()).await?.into_iter().map(|stored| stored.value).collect())
    }

    /// Creates or overwrites a state value.
    pub fn put_state(&self, key: &str, value: impl Into<Bytes>) -> Result<()> {
        self.change(Change::PutState { key: key.into(), value: value.into() })
    }

    /// Reads a state value.
    pub async fn get_state(&self, key: &str) -> Result<Option<Bytes>> {
        value(self.state().get(key).await)
    }

    /// Deletes a state value, and returns whether it existed.
    pub async fn delete_state(&self, key: &str) -> Result<bool> {
        Ok(found(self.state().delete(key).await)?.is_some())
    }

    /// All state keys that begin with `prefix` and their values, in order.
    pub async fn list_state(&self, prefix: &str) -> Result<Vec<(String, Bytes)>> {
        self.state().list_all(prefix).await.map(values)
    }

    /// Creates or overwrites the state of a node.
    pub fn save_node_state(&self, node_id: &str, state: &(impl Serialize + ?Sized)) -> Result<()> {
        let state_json = self.serialize_for_write("state_json", state)?;
        self.change(Change::SaveNodeState { node_id: node_id.into(), state_json })
    }

    /// Reads the state of a node.
    pub async fn get_node_state(&self, node_id: &str) -> Result<Option<Json>> {
        value(self.node_state().get(node_id).await)
    }

    /// Deletes the state of a node, and returns whether it existed.
    pub async fn delete_node_state(&self, node_id: &str) -> Result<bool> {
        Ok(found(self.node_state().delete(node_id).await)?.is_some())
    }

    /// All node states, in order of their ids.
    pub async fn list_node_states(&self) -> Result<Vec<(String, Json)>> {
        self.node_state().list_all().await.map(values)
    }

    /// Creates or overwrites a route.
    pub fn save_route(&self, destination: &str, route: &(impl Serialize + ?Sized)) -> Result<()> {
        let route_json = self.serialize_for_write("route_json", route)?;
        self.change(Change::SaveRoute { destination: destination.into(), route_json })
    }

    /// Reads a route.
    pub async fn get_route(&self, destination: &str) -> Result<Option<Json>> {
        value(self.routes().get(destination).await)
    }

    /// Deletes a route, and returns whether it existed.
    pub async fn delete_route(&self, destination: &str) -> Result<bool> {
        Ok(found(self.routes().delete(destination).await)?.is_some())
    }

    /// All routes whose destinations begin with `prefix`, in order.
    pub async fn list_routes(&self, prefix: &str) -> Result<Vec<(String, Json)>> {
        self.routes().list_all(prefix).await.map(values)
    }

    /// Creates or overwrites a configuration value.
    pub fn save_config(&self, key: &str, value: &(impl Serialize + ?Sized)) -> Result<()> {
        let value_json = self.serialize_for_write("value_json", value)?;
        self.change(Change::SaveConfig { key: key.into(), value_json })
    }

    /// Reads a configuration value.
    pub async fn get_config(&self, key: &str) -> Result<Option<Json>> {
        value(self.config().get(key).await)
    }

    /// Deletes a configuration value, and returns whether it existed.
    pub async fn delete_config(&self, key: &str) -> Result<bool> {
        Ok(found(self.config().delete(key).await)?.is_some())
    }

    /// All configuration keys that begin with `prefix`, in order.
    pub async fn list_config_keys(&self, prefix: &str) -> Result<Vec<String>> {
        self.config().list_all_keys(prefix).await
    }

    /// Appends an entry to the log of a group: JSON text, which is stored byte for byte. Indexes may have gaps.
    ///
    /// Errors: `Refused` if the log already has an entry with this term and index.
    pub async fn append_entry(&self, group: &str, term: u64, index: u64, entry_json: &str) -> Result<()> {
        let existing = self.get_entry(group, index, Some(term)).await;
        if self.begin_write("reading the entry").finish(existing)?.is_some() {
            let entry = format!("an entry with term {term} and index {index} of group {group:?}");
            return Err(Error::Refused(format!("there is {entry} already; delete it first to replace it")));
        }
        let entry = LogEntry { term, index, entry_json: entry_json.into() };
        self.change(Change::AppendEntry { group: group.into(), entry })
    }

    /// The entry with this index. If it exists in several terms, the one in `term`, or without `term` the one in the highest term.
    pub async fn get_entry(&self, group: &str, index: u64, term: Option<u64>) -> Result<Option<LogEntry>> {
        let mut entries = self.list_entries(group, index..=index).await?;
        entries.retain(|entry| term.is_none_or(|term| term == entry.term));
        Ok(entries.pop())
    }

    /// The entries in this range of indexes, in order of index, then term.
    pub async fn list_entries(&self, group: &str, indexes: impl Into<IndexRange>) -> Result<Vec<LogEntry>> {
        let entries = self.group_log(group).list_all(indexes).await?;
        let entry = |Entry { term, index, stored }| LogEntry { term, index, entry_json: stored.value.raw().into() };
        Ok(entries.into_iter().map(entry).collect())
    }

    /// Deletes the entries in this range of indexes, and returns how many there were.
    pub async fn delete_entries(
        &self,
        group: &str,
        indexes: impl RangeBounds<u64> + Into<IndexRange>,
    ) -> Result<usize> {
        let entries = self.begin_write("listing the entries").finish(self.list_entries(group, indexes).await)?;
        for &LogEntry { term, index, .. } in &entries {
            self.change(Change::Delete(RecordId::LogEntry(EntryId { group: group.into(), index, term })))?;
        }
        Ok(entries.len())
    }
}
