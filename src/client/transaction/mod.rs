//! Optimistic transactions: they read, decide, and then write.
//!
//! An [`OpenTransaction`] lives in the client. All its reads see one revision, that of the first read; the node that answered
//! keeps it readable for ten seconds after each. Its writes are buffered in the client, and later reads of the transaction
//! include them. `commit` sends everything as one compare-and-write transaction: the writes are applied if no record that was
//! read has changed since, and every list would still have the same content. Otherwise nothing is changed, and the answer is
//! `Conflict`. So transactions are serializable, in the order of their commits.
//!
//! The transaction is kept by the client so that the server has no locks, no forgotten transactions and nothing to recover: one
//! that is rolled back or dropped has cost the store nothing.
//!
//! A list of messages conflicts with any change of any message, not only of those that match the filter: the index of messages
//! does not record when its entries were written.

mod failed_writes;
pub(crate) mod interactive;
mod log;
mod preconditions;
mod records;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use meshstore_api::{
    Error, Result, limits,
    model::mesh::{Change, Condition, Extent, Listed, Page, PageRequest, RecordId, Stored},
    proto::v1,
};
use tokio::time::Instant;

pub use self::{
    failed_writes::{FailedWrites, PendingWrite},
    preconditions::Unmet,
};
use crate::{
    Client, Json, Transaction,
    transport::{endpoints::Preference, rpc::Read},
};

/// A transaction that reads and writes; see [`Client::begin`]. Clones are handles on the same transaction.
///
/// If it is dropped without [`commit`](Self::commit), nothing is changed.
#[derive(Clone)]
pub struct OpenTransaction {
    shared: Arc<Shared>,
}

struct Shared {
    client: Client,
    /// The revision that all reads see; `None` before the first. The lock is held during the first read, so that there is only
    /// one.
    revision: tokio::sync::Mutex<Option<u64>>,
    /// `None` once the transaction has ended.
    noted: Mutex<Option<Noted>>,
}

/// The read set and the buffered writes.
#[derive(Default)]
struct Noted {
    /// The revision of the last write of each record that was read; 0 if the record did not exist.
    read: BTreeMap<RecordId, u64>,
    listed: BTreeMap<Extent, Listed>,
    written: BTreeMap<RecordId, Change>,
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
            Shared { client: self.clone(), revision: Default::default(), noted: Mutex::new(Some(Noted::default())) };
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
        let until = Instant::now() + self.deadline;
        let mut races = 0;
        loop {
            let transaction = self.begin();
            let ended = match body(transaction.clone()).await {
                Ok(value) => transaction.commit().await.map(|_| value),
                Err(error) => {
                    transaction.rollback();
                    Err(error)
                }
            };
            races += 1;
            let pause = self.shared.jitter.backoff(races);
            match ended {
                Err(Error::Conflict(_) | Error::ViewTooOld { .. }) if Instant::now() + pause < until => {
                    tokio::time::sleep(pause).await;
                }
                ended => return ended,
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
        let Noted { read, listed, written, failure } = self.ended().take().ok_or_else(over)?;
        match failure {
            // `transact` begins again after this error.
            Some(error @ Error::ViewTooOld { .. }) => return Err(error),
            Some(error) => return Err(failed_writes::not_committed(&error.to_string())),
            None => {}
        }
        if written.is_empty() {
            return Ok(self.shared.revision.lock().await.unwrap_or_default());
        }
        let transaction = Transaction {
            preconditions: read.into_iter().map(|(record, at)| (record, Condition::ModRevision(at))).collect(),
            unchanged: listed.into_iter().collect(),
            changes: written.into_values().collect(),
        };
        let done = self.shared.client.commit(transaction).await?;
        if done.succeeded {
            Ok(done.revision)
        } else {
            Err(Error::Conflict("data that the transaction had read".into()))
        }
    }

    /// Ends the transaction without changing anything. Its clones cannot be used any more, either.
    pub fn rollback(self) {
        self.ended().take();
    }

    fn ended(&self) -> MutexGuard<'_, Option<Noted>> {
        self.shared.noted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn noted<T>(&self, note: impl FnOnce(&mut Noted) -> T) -> Result<T> {
        self.ended().as_mut().map(note).ok_or_else(over)
    }

    fn written(&self, record: &RecordId) -> Result<Option<Change>> {
        self.noted(|noted| noted.written.get(record).cloned())
    }

    fn write(&self, record: RecordId, change: Change) -> Result<()> {
        self.noted(|noted| noted.written.insert(record, change)).map(drop)
    }

    /// Takes the outcome of what a write must do first, such as a read. After an error the transaction cannot be committed.
    fn for_write<T>(&self, outcome: Result<T>) -> Result<T> {
        if let (Err(error), Some(noted)) = (&outcome, self.ended().as_mut()) {
            noted.failure.get_or_insert_with(|| error.clone());
        }
        outcome
    }

    fn delete(&self, record: RecordId, there: bool) -> Result<bool> {
        if there {
            self.write(record.clone(), Change::Delete(record))?;
        }
        Ok(there)
    }

    /// Reads a record and adds it to the read set.
    async fn fetch<R: Read, T>(
        &self,
        record: RecordId,
        request: R,
        open: impl Fn(R::Reply) -> Result<Stored<T>>,
    ) -> Result<Option<T>> {
        let stored = match self.read(request).await {
            Ok(reply) => Some(open(reply)?),
            Err(Error::NotFound { .. }) => None,
            Err(error) => return Err(error),
        };
        let mod_revision = stored.as_ref().map_or(0, |stored| stored.mod_revision);
        self.noted(|noted| noted.read.insert(record, mod_revision))?;
        Ok(stored.map(|stored| stored.value))
    }

    async fn get_json<R: Read>(
        &self,
        record: RecordId,
        request: R,
        open: impl Fn(R::Reply) -> Result<Stored<String>>,
    ) -> Result<Option<Json>> {
        match self.written(&record)? {
            Some(
                Change::SaveNodeState { state_json: text, .. }
                | Change::SaveRoute { route_json: text, .. }
                | Change::SaveConfig { value_json: text, .. },
            ) => Ok(Some(Json::of(text))),
            Some(_) => Ok(None),
            None => Ok(self.fetch(record, request, open).await?.map(Json::of)),
        }
    }

    /// Reads a whole list and adds it to the read set, with the number of its items.
    async fn fetch_all<R: Read, T>(
        &self,
        extent: Extent,
        request: impl Fn(PageRequest) -> R,
        open: impl Fn(R::Reply) -> Result<Page<T>>,
    ) -> Result<Vec<T>> {
        let limit = u32::try_from(limits::PAGE_MAX).unwrap_or(u32::MAX);
        let mut items = Vec::new();
        let mut cursor = String::new();
        loop {
            let mut page = open(self.read(request(PageRequest { limit, cursor })).await?)?;
            items.append(&mut page.items);
            cursor = page.next_cursor;
            if cursor.is_empty() {
                let listed = Listed { count: items.len() as u64, since_revision: page.revision };
                self.noted(|noted| noted.listed.insert(extent, listed))?;
                return Ok(items);
            }
        }
    }

    /// Merges the transaction's buffered writes into a list that was read.
    fn with_written<T>(
        &self,
        items: impl Iterator<Item = (String, T)>,
        prefix: &str,
        written: impl Fn(&Change) -> Option<(String, Option<T>)>,
    ) -> Result<Vec<(String, T)>> {
        let mut items: BTreeMap<String, T> = items.collect();
        self.noted(|noted| {
            for (key, value) in noted.written.values().filter_map(written).filter(|(key, _)| key.starts_with(prefix)) {
                match value {
                    Some(value) => items.insert(key, value),
                    None => items.remove(&key),
                };
            }
        })?;
        Ok(items.into_iter().collect())
    }

    /// Reads at the transaction's revision, which the first read determines.
    async fn read<R: Read>(&self, request: R) -> Result<R::Reply> {
        self.noted(|_| ())?;
        let client = &self.shared.client;
        let mut first = self.shared.revision.lock().await;
        let revision = match *first {
            Some(revision) => revision,
            None => {
                let (revision, reply) = self.read_first(request.clone()).await?;
                *first = Some(revision);
                if let Some(reply) = reply {
                    return Ok(reply);
                }
                revision
            }
        };
        drop(first);
        client.read_at(revision, request).await
    }

    /// Makes the first read, and returns its revision. `NotFound` does not say which revision was read, so in this case another
    /// read determines the revision, and the caller reads again there.
    async fn read_first<R: Read>(&self, request: R) -> Result<(u64, Option<R::Reply>)> {
        let client = &self.shared.client;
        let options = v1::ReadOptions { keep: true, ..client.mode.into() };
        let no_revision = || Error::Unexpected("the answer to a read names no revision".into());
        match client.read_from(Preference::Leader, options, request).await {
            Ok(reply) => Ok((R::revision(&reply).ok_or_else(no_revision)?, Some(reply))),
            Err(Error::NotFound { .. }) => {
                let page = Some(PageRequest { limit: 1, cursor: String::new() }.into());
                let any = v1::ListConfigKeysRequest { read: None, prefix: String::new(), page };
                let reply = client.read_from(Preference::Leader, options, any).await?;
                Ok((v1::ListConfigKeysRequest::revision(&reply).ok_or_else(no_revision)?, None))
            }
            Err(error) => Err(error),
        }
    }
}

impl std::fmt::Debug for OpenTransaction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenTransaction").field("ended", &self.ended().is_none()).finish_non_exhaustive()
    }
}

fn over() -> Error {
    Error::Refused("the transaction has ended; begin another".into())
}
