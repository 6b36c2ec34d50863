//! Transactions with optimistic concurrency control (OCC): reads from an MVCC snapshot, buffered writes, validation at commit.
//!
//! An [`OpenTransaction`] lives in the client. All its reads see one revision, that of the first read; the serving node
//! keeps it readable for ten seconds after each read. Its writes are buffered in the client, and later reads of the
//! transaction include them. `commit` sends everything as one compare-and-write transaction: the writes are applied if
//! no record that was read has changed since, and every list would still have the same content. Otherwise nothing is
//! changed, and the error is `Conflict`. So transactions are serializable, in the order of their commits.
//!
//! The transaction is kept by the client so that the server has no locks, no forgotten transactions and nothing to recover: one
//! that is rolled back or dropped has cost the store nothing.
//!
//! A list of messages conflicts with any change of any message, not only of those that match the filter: the index of messages
//! does not record when its entries were written.

use std::{
    collections::BTreeMap,
    ops::RangeBounds,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    model::{
        ReadMode,
        consensus_log::{EntryId, IndexRange, Indexes, LogEntry, StoredEntry},
        mesh::{Change, Condition, Extent, Listed, Message, MessageFilter, Page, PageRequest, RecordId, Stored},
    },
    proto::{convert, v1},
};
use serde::Serialize;
use tokio::time::Instant;

use super::failed_writes;
use crate::{
    Client, Json, Transaction, json,
    transport::{endpoints::Preference, rpc::Read},
};

/// An optimistic, serializable transaction; see [`Client::begin`]. Clones are handles on the same transaction.
///
/// All reads see the revision of the first one, which stays readable for ten seconds after each read, and the transaction's own
/// writes. Writes are buffered in the client. The commit fails with `Conflict` if anything that was read has changed; a list of
/// messages conflicts with a change of any message.
///
/// If it is dropped without [`commit`](Self::commit), nothing is changed.
#[derive(Clone)]
pub struct OpenTransaction {
    shared: Arc<Shared>,
}

struct Shared {
    client: Client,
    /// The revision that all reads see; `None` before the first. The lock is held during the first read, so that
    /// concurrent reads cannot choose different revisions.
    revision: tokio::sync::Mutex<Option<u64>>,
    /// `None` once the transaction has ended.
    state: Mutex<Option<State>>,
}

/// The read set and the buffered writes.
#[derive(Default)]
struct State {
    /// The revision of the last write of each record that was read; 0 if the record did not exist.
    reads: BTreeMap<RecordId, u64>,
    /// The size and revision of each list that was read, by which the commit detects phantoms.
    lists: BTreeMap<Extent, Listed>,
    writes: BTreeMap<RecordId, Change>,
    /// The error of the first write that failed.
    failure: Option<Error>,
}

impl Client {
    /// Begins a transaction over any records of mesh storage and of the logs of groups. Nothing is sent before its first read
    /// or its commit.
    ///
    /// ```no_run
    /// # async fn example(client: meshstore::Client) -> meshstore::Result<()> {
    /// let transaction = client.begin();
    /// if let Some(leader) = transaction.get_state("leader").await? {
    ///     transaction.put_state("leader/before", leader)?;
    /// }
    /// transaction.put_state("leader", "node-2")?;
    /// transaction.save_config("failover/last", &serde_json::json!({ "to": "node-2" }))?;
    /// transaction.commit().await?; // or `Conflict`, and nothing is changed
    /// # Ok(())
    /// # }
    /// ```
    pub fn begin(&self) -> OpenTransaction {
        let shared =
            Shared { client: self.clone(), revision: Default::default(), state: Mutex::new(Some(State::default())) };
        OpenTransaction { shared: Arc::new(shared) }
    }

    /// Runs `body` in a transaction and commits it. On a conflict `body` is run again, until this client's deadline. So `body`
    /// may run several times, and should have no effects other than through the transaction.
    ///
    /// ```no_run
    /// # async fn example(client: meshstore::Client) -> meshstore::Result<()> {
    /// let seen = client
    ///     .transact(|transaction| async move {
    ///         let seen = match transaction.get_config("seen").await? {
    ///             Some(seen) => seen.parse::<u64>()? + 1,
    ///             None => 1,
    ///         };
    ///         transaction.save_config("seen", &seen)?;
    ///         Ok(seen)
    ///     })
    ///     .await?;
    /// # let _ = seen;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Errors: those of `body`, in which case nothing was changed; `Conflict` if every attempt had a conflict until the
    /// deadline.
    pub async fn transact<T, F>(&self, body: impl Fn(OpenTransaction) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let deadline = Instant::now() + self.deadline;
        let mut attempts = 0;
        loop {
            let transaction = self.begin();
            let result = match body(transaction.clone()).await {
                Ok(value) => transaction.commit().await.map(|_| value),
                Err(error) => {
                    transaction.rollback();
                    Err(error)
                }
            };
            attempts += 1;
            let pause = self.shared.jitter.backoff(attempts);
            match result {
                Err(Error::Conflict(_) | Error::ViewTooOld { .. }) if Instant::now() + pause < deadline => {
                    tokio::time::sleep(pause).await;
                }
                result => return result,
            }
        }
    }
}

/// Commit and rollback.
impl OpenTransaction {
    /// Applies all writes at one revision, if nothing that was read has changed since, and returns that revision. If the
    /// transaction wrote nothing, returns the revision that it read, or 0 if it read nothing, either.
    ///
    /// Errors: `Conflict` if others changed what was read; `InvalidArgument` if a write is invalid, or the transaction has more
    /// than 1,024 writes or has read more than 4,096 records and lists; `Refused` if one of its writes has failed. Nothing
    /// was changed in these cases.
    pub async fn commit(self) -> Result<u64> {
        let State { reads, lists, writes, failure } = self.lock_state().take().ok_or_else(already_ended)?;
        match failure {
            // Returned unchanged, because `transact` retries on this error.
            Some(error @ Error::ViewTooOld { .. }) => return Err(error),
            Some(error) => return Err(failed_writes::not_committed(&error.to_string())),
            None => {}
        }
        if writes.is_empty() {
            return Ok(self.shared.revision.lock().await.unwrap_or_default());
        }
        let transaction = Transaction {
            preconditions: reads
                .into_iter()
                .map(|(record, revision)| (record, Condition::ModRevision(revision)))
                .collect(),
            unchanged: lists.into_iter().collect(),
            changes: writes.into_values().collect(),
        };
        let outcome = self.shared.client.commit(transaction).await?;
        if outcome.succeeded {
            Ok(outcome.revision)
        } else {
            Err(Error::Conflict("data that the transaction had read".into()))
        }
    }

    /// Ends the transaction without changing anything. Its clones cannot be used any more, either.
    pub fn rollback(self) {
        self.lock_state().take();
    }
}

/// Messages.
impl OpenTransaction {
    /// Stores a message. It overwrites one with the same id, sender and receiver; any other makes the commit fail.
    ///
    /// Errors: `Refused` if the transaction has ended.
    pub fn store_message(&self, message: Message) -> Result<()> {
        self.write(RecordId::Message(message.id.clone()), Change::StoreMessage(message))
    }

    /// Reads a message; `None` if there is none.
    ///
    /// Errors: `ViewTooOld` if the transaction's revision can no longer be read; `Refused` if the transaction has ended; others
    /// as for any read.
    pub async fn get_message(&self, id: &str) -> Result<Option<Message>> {
        let record = RecordId::Message(id.into());
        match self.buffered_write(&record)? {
            Some(Change::StoreMessage(message)) => Ok(Some(message)),
            Some(_) => Ok(None),
            None => self.fetch(record, v1::GetMessageRequest { read: None, id: id.into() }, TryFrom::try_from).await,
        }
    }

    /// Deletes a message, and returns whether it existed.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn delete_message(&self, id: &str) -> Result<bool> {
        let exists = self.record_failure(self.get_message(id).await)?.is_some();
        self.delete(RecordId::Message(id.into()), exists)
    }

    /// All messages that match the filter, in order of time, then id. They must fit into memory.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn list_messages(&self, filter: &MessageFilter) -> Result<Vec<Message>> {
        let request = |page| convert::list_messages_request(ReadMode::default(), filter.clone(), page);
        let stored = self.fetch_all(Extent::Messages, request, Page::<Stored<Message>>::try_from).await?;
        let mut messages: Vec<Message> = stored.into_iter().map(|stored| stored.value).collect();
        self.with_state(|state| {
            messages.retain(|message| !state.writes.contains_key(&RecordId::Message(message.id.clone())));
            for change in state.writes.values() {
                if let Change::StoreMessage(message) = change
                    && filter.selects(message)
                {
                    messages.push(message.clone());
                }
            }
        })?;
        messages.sort_by(|a, b| (a.timestamp, &a.id).cmp(&(b.timestamp, &b.id)));
        Ok(messages)
    }
}

/// Shared state.
impl OpenTransaction {
    /// Creates or overwrites a state value.
    ///
    /// Errors: `Refused` if the transaction has ended.
    pub fn put_state(&self, key: &str, value: impl Into<Bytes>) -> Result<()> {
        let key = key.to_owned();
        let value = value.into();
        self.write(RecordId::State(key.clone()), Change::PutState { key, value })
    }

    /// Reads a state value; `None` if there is none.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn get_state(&self, key: &str) -> Result<Option<Bytes>> {
        let record = RecordId::State(key.into());
        match self.buffered_write(&record)? {
            Some(Change::PutState { value, .. }) => Ok(Some(value)),
            Some(_) => Ok(None),
            None => self.fetch(record, v1::GetStateRequest { read: None, key: key.into() }, without_key).await,
        }
    }

    /// Deletes a state value, and returns whether it existed.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn delete_state(&self, key: &str) -> Result<bool> {
        let exists = self.record_failure(self.get_state(key).await)?.is_some();
        self.delete(RecordId::State(key.into()), exists)
    }

    /// All state keys that begin with `prefix` and their values, in order. They must fit into memory.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn list_state(&self, prefix: &str) -> Result<Vec<(String, Bytes)>> {
        let request = |page| v1::ListStateRequest { read: None, prefix: prefix.into(), page };
        let items = self.fetch_all(Extent::State(prefix.into()), paged(request), Page::try_from).await?;
        let items = items.into_iter().map(|(key, stored): (String, Stored<Bytes>)| (key, stored.value));
        self.merge_writes(items, prefix, |change| match change {
            Change::PutState { key, value } => Some((key.clone(), Some(value.clone()))),
            Change::Delete(RecordId::State(key)) => Some((key.clone(), None)),
            _ => None,
        })
    }
}

/// Node states, routes and configuration.
impl OpenTransaction {
    /// Creates or overwrites the state of a node.
    ///
    /// Errors: `InvalidArgument` if it cannot be written as JSON; `Refused` if the transaction has ended.
    pub fn save_node_state(&self, node_id: &str, state: &(impl Serialize + ?Sized)) -> Result<()> {
        let node_id = node_id.to_owned();
        let state_json = self.record_failure(json::text("state_json", state))?;
        self.write(RecordId::NodeState(node_id.clone()), Change::SaveNodeState { node_id, state_json })
    }

    /// Reads the state of a node; `None` if there is none.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn get_node_state(&self, node_id: &str) -> Result<Option<Json>> {
        let request = v1::GetNodeStateRequest { read: None, node_id: node_id.into() };
        self.get_json(RecordId::NodeState(node_id.into()), request, without_key).await
    }

    /// Deletes the state of a node, and returns whether it existed.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn delete_node_state(&self, node_id: &str) -> Result<bool> {
        let exists = self.record_failure(self.get_node_state(node_id).await)?.is_some();
        self.delete(RecordId::NodeState(node_id.into()), exists)
    }

    /// All node states, in order of their ids. They must fit into memory.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn list_node_states(&self) -> Result<Vec<(String, Json)>> {
        let request = |page| v1::ListNodeStatesRequest { read: None, page };
        let items = self.fetch_all(Extent::NodeStates, paged(request), Page::try_from).await?;
        self.merge_writes(json_items(items), "", |change| match change {
            Change::SaveNodeState { node_id, state_json } => Some((node_id.clone(), Some(Json::of(state_json)))),
            Change::Delete(RecordId::NodeState(node_id)) => Some((node_id.clone(), None)),
            _ => None,
        })
    }

    /// Creates or overwrites a route.
    ///
    /// Errors: `InvalidArgument` if it cannot be written as JSON; `Refused` if the transaction has ended.
    pub fn save_route(&self, destination: &str, route: &(impl Serialize + ?Sized)) -> Result<()> {
        let destination = destination.to_owned();
        let route_json = self.record_failure(json::text("route_json", route))?;
        self.write(RecordId::Route(destination.clone()), Change::SaveRoute { destination, route_json })
    }

    /// Reads a route; `None` if there is none.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn get_route(&self, destination: &str) -> Result<Option<Json>> {
        let request = v1::GetRouteRequest { read: None, destination: destination.into() };
        self.get_json(RecordId::Route(destination.into()), request, without_key).await
    }

    /// Deletes a route, and returns whether it existed.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn delete_route(&self, destination: &str) -> Result<bool> {
        let exists = self.record_failure(self.get_route(destination).await)?.is_some();
        self.delete(RecordId::Route(destination.into()), exists)
    }

    /// All routes whose destinations begin with `prefix`, in order. They must fit into memory.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn list_routes(&self, prefix: &str) -> Result<Vec<(String, Json)>> {
        let request = |page| v1::ListRoutesRequest { read: None, prefix: prefix.into(), page };
        let items = self.fetch_all(Extent::Routes(prefix.into()), paged(request), Page::try_from).await?;
        self.merge_writes(json_items(items), prefix, |change| match change {
            Change::SaveRoute { destination, route_json } => Some((destination.clone(), Some(Json::of(route_json)))),
            Change::Delete(RecordId::Route(destination)) => Some((destination.clone(), None)),
            _ => None,
        })
    }

    /// Creates or overwrites a configuration value.
    ///
    /// Errors: `InvalidArgument` if it cannot be written as JSON; `Refused` if the transaction has ended.
    pub fn save_config(&self, key: &str, value: &(impl Serialize + ?Sized)) -> Result<()> {
        let key = key.to_owned();
        let value_json = self.record_failure(json::text("value_json", value))?;
        self.write(RecordId::Config(key.clone()), Change::SaveConfig { key, value_json })
    }

    /// Reads a configuration value; `None` if there is none.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn get_config(&self, key: &str) -> Result<Option<Json>> {
        let request = v1::GetConfigRequest { read: None, key: key.into() };
        self.get_json(RecordId::Config(key.into()), request, without_key).await
    }

    /// Deletes a configuration value, and returns whether it existed.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn delete_config(&self, key: &str) -> Result<bool> {
        let exists = self.record_failure(self.get_config(key).await)?.is_some();
        self.delete(RecordId::Config(key.into()), exists)
    }

    /// All configuration keys that begin with `prefix`, in order. They must fit into memory.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn list_config_keys(&self, prefix: &str) -> Result<Vec<String>> {
        let request = |page| v1::ListConfigKeysRequest { read: None, prefix: prefix.into(), page };
        let keys = self.fetch_all(Extent::Config(prefix.into()), paged(request), Page::<String>::try_from).await?;
        let items = self.merge_writes(keys.into_iter().map(|key| (key, ())), prefix, |change| match change {
            Change::SaveConfig { key, .. } => Some((key.clone(), Some(()))),
            Change::Delete(RecordId::Config(key)) => Some((key.clone(), None)),
            _ => None,
        })?;
        Ok(items.into_iter().map(|(key, ())| key).collect())
    }
}

/// Entries of the logs of groups.
impl OpenTransaction {
    /// Appends an entry to the log of a group: JSON text, which is stored byte for byte. Indexes may have gaps.
    ///
    /// Errors: `Refused` if the log already has an entry with this term and index, or this transaction deletes it; others as
    /// for [`get_message`](Self::get_message).
    pub async fn append_entry(&self, group: &str, term: u64, index: u64, entry_json: &str) -> Result<()> {
        let id = EntryId { group: group.into(), index, term };
        let describe = || format!("an entry with term {term} and index {index} of group {group:?}");
        if let Some(Change::Delete(_)) = self.buffered_write(&RecordId::LogEntry(id.clone()))? {
            return Err(Error::Refused(format!(
                "the transaction deletes {}; append it in another transaction",
                describe()
            )));
        }
        if self.record_failure(self.entry(id.clone()).await)?.is_some() {
            return Err(Error::Refused(format!("there is {} already; delete it first to replace it", describe())));
        }
        let entry = LogEntry { term, index, entry_json: entry_json.into() };
        self.write(RecordId::LogEntry(id), Change::AppendEntry { group: group.into(), entry })
    }

    /// The entry with this index. If it exists in several terms, the one in `term`, or without `term` the one in the highest
    /// term. `None` if there is none.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn get_entry(&self, group: &str, index: u64, term: Option<u64>) -> Result<Option<LogEntry>> {
        match term {
            Some(term) => self.entry(EntryId { group: group.into(), index, term }).await,
            None => Ok(self.list_entries(group, index..=index).await?.pop()),
        }
    }

    /// The entries in this range of indexes, in order of index, then term. They must fit into memory.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn list_entries(&self, group: &str, indexes: impl Into<IndexRange>) -> Result<Vec<LogEntry>> {
        let indexes = indexes.into();
        let Indexes { first: first_index, last: last_index } = indexes.covering();
        let request = |page: PageRequest| {
            let group = group.into();
            let page = Some(page.into());
            v1::ListEntriesRequest { read: None, group, first_index, last_index, page, appended: false }
        };
        let extent = Extent::LogEntries(group.into(), indexes.covering());
        let stored = self.fetch_all(extent, request, Page::<StoredEntry>::try_from).await?;
        let entries = stored.into_iter().map(|stored| ((stored.value.index, stored.value.term), stored.value));
        let mut entries: BTreeMap<(u64, u64), LogEntry> = entries.collect();
        entries.retain(|(index, _), _| indexes.contains(*index));
        self.with_state(|state| {
            for (record, change) in &state.writes {
                let RecordId::LogEntry(EntryId { group: entry_group, index, term }) = record else { continue };
                if entry_group != group || !indexes.contains(*index) {
                    continue;
                }
                match change {
                    Change::AppendEntry { entry, .. } => entries.insert((*index, *term), entry.clone()),
                    _ => entries.remove(&(*index, *term)),
                };
            }
        })?;
        Ok(entries.into_values().collect())
    }

    /// Deletes the entries in this range of indexes, and returns how many there were.
    ///
    /// Errors: as for [`get_message`](Self::get_message).
    pub async fn delete_entries(
        &self,
        group: &str,
        indexes: impl RangeBounds<u64> + Into<IndexRange>,
    ) -> Result<usize> {
        let entries = self.record_failure(self.list_entries(group, indexes).await)?;
        for LogEntry { term, index, .. } in &entries {
            let record = RecordId::LogEntry(EntryId { group: group.into(), index: *index, term: *term });
            self.delete(record, true)?;
        }
        Ok(entries.len())
    }

    async fn entry(&self, id: EntryId) -> Result<Option<LogEntry>> {
        let EntryId { group, index, term } = id.clone();
        let record = RecordId::LogEntry(id);
        match self.buffered_write(&record)? {
            Some(Change::AppendEntry { entry, .. }) => Ok(Some(entry)),
            Some(_) => Ok(None),
            None => {
                let request = v1::GetEntryRequest { read: None, group, index, term: Some(term), appended: false };
                self.fetch(record, request, StoredEntry::try_from).await
            }
        }
    }
}

// The read set and the write buffer.
impl OpenTransaction {
    fn lock_state(&self) -> MutexGuard<'_, Option<State>> {
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `access` on the state. Errors: `Refused` if the transaction has ended.
    fn with_state<T>(&self, access: impl FnOnce(&mut State) -> T) -> Result<T> {
        self.lock_state().as_mut().map(access).ok_or_else(already_ended)
    }

    fn buffered_write(&self, record: &RecordId) -> Result<Option<Change>> {
        self.with_state(|state| state.writes.get(record).cloned())
    }

    fn write(&self, record: RecordId, change: Change) -> Result<()> {
        self.with_state(|state| state.writes.insert(record, change)).map(drop)
    }

    /// Passes on the outcome of a step that a write depends on, such as a read. An error is recorded, and prevents the commit.
    fn record_failure<T>(&self, outcome: Result<T>) -> Result<T> {
        if let Some(state) = self.lock_state().as_mut()
            && let Err(error) = &outcome
        {
            state.failure.get_or_insert_with(|| error.clone());
        }
        outcome
    }

    fn delete(&self, record: RecordId, exists: bool) -> Result<bool> {
        if exists {
            self.write(record.clone(), Change::Delete(record))?;
        }
        Ok(exists)
    }

    /// Reads a record and adds it to the read set.
    async fn fetch<R: Read, T>(
        &self,
        record: RecordId,
        request: R,
        decode: impl Fn(R::Response) -> Result<Stored<T>>,
    ) -> Result<Option<T>> {
        let stored = match self.read(request).await {
            Ok(response) => Some(decode(response)?),
            Err(Error::NotFound { .. }) => None,
            Err(error) => return Err(error),
        };
        let mod_revision = stored.as_ref().map_or(0, |stored| stored.mod_revision);
        self.with_state(|state| state.reads.insert(record, mod_revision))?;
        Ok(stored.map(|stored| stored.value))
    }

    async fn get_json<R: Read>(
        &self,
        record: RecordId,
        request: R,
        decode: impl Fn(R::Response) -> Result<Stored<String>>,
    ) -> Result<Option<Json>> {
        match self.buffered_write(&record)? {
            Some(
                Change::SaveNodeState { state_json: text, .. }
                | Change::SaveRoute { route_json: text, .. }
                | Change::SaveConfig { value_json: text, .. },
            ) => Ok(Some(Json::of(text))),
            Some(_) => Ok(None),
            None => Ok(self.fetch(record, request, decode).await?.map(Json::of)),
        }
    }

    /// Reads a whole list and adds it to the read set, with the number of its items.
    async fn fetch_all<R: Read, T>(
        &self,
        extent: Extent,
        request: impl Fn(PageRequest) -> R,
        decode: impl Fn(R::Response) -> Result<Page<T>>,
    ) -> Result<Vec<T>> {
        let limit = u32::try_from(limits::PAGE_MAX).unwrap_or(u32::MAX);
        let mut items = Vec::new();
        let mut cursor = String::new();
        loop {
            let mut page = decode(self.read(request(PageRequest { limit, cursor })).await?)?;
            items.append(&mut page.items);
            cursor = page.next_cursor;
            if cursor.is_empty() {
                let listed = Listed { count: items.len() as u64, since_revision: page.revision };
                self.with_state(|state| state.lists.insert(extent, listed))?;
                return Ok(items);
            }
        }
    }

    /// Merges the transaction's buffered writes into a list that was read.
    fn merge_writes<T>(
        &self,
        items: impl Iterator<Item = (String, T)>,
        prefix: &str,
        to_item: impl Fn(&Change) -> Option<(String, Option<T>)>,
    ) -> Result<Vec<(String, T)>> {
        let mut items: BTreeMap<String, T> = items.collect();
        self.with_state(|state| {
            for (key, value) in state.writes.values().filter_map(to_item).filter(|(key, _)| key.starts_with(prefix)) {
                match value {
                    Some(value) => items.insert(key, value),
                    None => items.remove(&key),
                };
            }
        })?;
        Ok(items.into_iter().collect())
    }

    /// Reads at the transaction's revision, which the first read determines.
    async fn read<R: Read>(&self, request: R) -> Result<R::Response> {
        // Fails if the transaction has ended.
        self.with_state(|_| ())?;
        let client = &self.shared.client;
        let mut snapshot = self.shared.revision.lock().await;
        let revision = match *snapshot {
            Some(revision) => revision,
            None => {
                let (revision, response) = self.read_first(request.clone()).await?;
                *snapshot = Some(revision);
                if let Some(response) = response {
                    return Ok(response);
                }
                revision
            }
        };
        drop(snapshot);
        client.read_at(revision, request).await
    }

    /// Makes the first read, and returns its revision and response. `NotFound` does not say which revision was read: then another
    /// read determines the revision, the response is `None`, and the caller repeats its read at that revision.
    async fn read_first<R: Read>(&self, request: R) -> Result<(u64, Option<R::Response>)> {
        let client = &self.shared.client;
        let options = v1::ReadOptions { keep: true, ..client.mode.into() };
        let no_revision = || Error::Unexpected("the response to a read names no revision".into());
        match client.read_from(Preference::Leader, options, request).await {
            Ok(response) => Ok((R::revision(&response).ok_or_else(no_revision)?, Some(response))),
            Err(Error::NotFound { .. }) => {
                let page = Some(PageRequest { limit: 1, cursor: String::new() }.into());
                let probe = v1::ListConfigKeysRequest { read: None, prefix: String::new(), page };
                let response = client.read_from(Preference::Leader, options, probe).await?;
                Ok((v1::ListConfigKeysRequest::revision(&response).ok_or_else(no_revision)?, None))
            }
            Err(error) => Err(error),
        }
    }
}

impl std::fmt::Debug for OpenTransaction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenTransaction").field("ended", &self.lock_state().is_none()).finish_non_exhaustive()
    }
}

fn already_ended() -> Error {
    Error::Refused("the transaction has ended; begin another".into())
}

/// Converts the response to a read by key into the record alone.
pub(super) fn without_key<A, T>(response: A) -> Result<Stored<T>>
where
    (String, Stored<T>): TryFrom<A, Error = Error>,
{
    <(String, Stored<T>)>::try_from(response).map(|(_, stored)| stored)
}

fn json_items(items: Vec<(String, Stored<String>)>) -> impl Iterator<Item = (String, Json)> {
    items.into_iter().map(|(key, stored)| (key, Json::of(stored.value)))
}

fn paged<R>(request: impl Fn(Option<v1::PageRequest>) -> R) -> impl Fn(PageRequest) -> R {
    move |page| request(Some(page.into()))
}
