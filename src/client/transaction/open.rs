//! The handle on a transaction that only this client uses, so that its writes can wait in a [`Buffer`].

use std::{ops::Deref, sync::Arc, time::Duration};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    model::{ReadMode, isolation::Isolation, millis},
    proto::v1::{self, BatchCall},
};
use tokio::time::Instant;

use super::{Answers, Buffer};
use crate::{Client, transport::rpc::Rpc};

/// A serializable transaction; see [`Client::begin`]. Clones are handles on the same transaction.
///
/// It dereferences to a [`Client`] whose calls are part of it: on documents, namespaces, mesh storage and the topology, and to send
/// and acknowledge mail. All reads see the revision of the first one, and the transaction's own writes.
///
/// A write without a condition, such as [`State::put`](crate::State::put) or [`Kv::set`](crate::Kv::set), returns at once with the
/// revision 0, and travels with the next other call or the commit, which also reports its error. So a transaction of such writes takes one
/// round trip.
///
/// If the last handle is dropped without [`commit`](Self::commit), nothing is changed.
#[derive(Clone)]
pub struct OpenTransaction {
    client: Client,
    buffer: Arc<Buffer>,
}

/// The settings of an [`OpenTransaction`].
#[derive(Clone, Copy, Debug, Default)]
pub struct BeginOptions {
    /// How it is isolated from others.
    pub isolation: Isolation,
    /// How long the leader keeps it; zero for the default.
    pub timeout: Duration,
    /// Whether each write is sent at once, so that it reports its own error.
    pub sends_each_write: bool,
}

impl Client {
    /// Begins a transaction. Nothing is sent before its first read or its commit, and from then on the leader keeps it for at most
    /// 30 seconds.
    ///
    /// ```no_run
    /// # async fn example(client: meshstore::Client) -> meshstore::Result<()> {
    /// let transaction = client.begin();
    /// if let Some(leader) = transaction.get_state("leader").await? {
    ///     transaction.put_state("leader/before", leader)?;
    /// }
    /// transaction.put_state("leader", "node-2")?;
    /// transaction.broker("ops").collection("failovers").insert(&serde_json::json!({ "to": "node-2" })).await?;
    /// transaction.commit().await?; // or `Conflict`, and nothing is changed
    /// # Ok(())
    /// # }
    /// ```
    pub fn begin(&self) -> OpenTransaction {
        self.begin_with(BeginOptions::default())
    }

    #[doc(hidden)] // For the Python package.
    pub fn begin_with(&self, BeginOptions { isolation, timeout, sends_each_write }: BeginOptions) -> OpenTransaction {
        let isolation = v1::Isolation::from(isolation).into();
        let settings = v1::BeginTransactionRequest { isolation, timeout_ms: millis(timeout) };
        let buffer = Arc::new(Buffer::new(self.outside(), settings, !sends_each_write));
        let client = Self {
            transaction: Some(self.shared.trace_ids.next().into()),
            buffer: Some(Arc::clone(&buffer)),
            ..self.clone().with_read(ReadMode::Linearizable)
        };
        OpenTransaction { client, buffer }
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
    /// Errors: those of `body` and of the [commit](OpenTransaction::commit). Nothing was changed in these cases.
    pub async fn transact<T, F>(&self, body: impl Fn(OpenTransaction) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.repeat_on_conflict(|| async {
            let transaction = self.begin();
            let value = body(transaction.clone()).await.inspect_err(|_| transaction.clone().rollback())?;
            transaction.commit().await.map(|_| value)
        })
        .await
    }

    /// Makes attempts until one has no conflict, or until this client's deadline.
    pub(super) async fn repeat_on_conflict<T, F>(&self, attempt: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let deadline = Instant::now() + self.deadline;
        let mut attempts = 0;
        loop {
            let result = attempt().await;
            attempts += 1;
            let pause = self.shared.jitter.backoff(attempts);
            match result {
                Err(Error::Conflict(_) | Error::TransactionAborted(_)) if Instant::now() + pause < deadline => {
                    tokio::time::sleep(pause).await;
                }
                result => return result,
            }
        }
    }
}

impl OpenTransaction {
    /// Applies all writes at one revision, and returns it. If the transaction wrote nothing, returns the revision that it read, or 0
    /// if it read nothing, either.
    ///
    /// Errors: `Conflict` if others changed what it read, if it has timed out, or if its leader was lost; the error of a write that
    /// had not been sent yet; `Refused` if another write has failed, unless its error was `AlreadyExists`, `ConditionFailed` or
    /// `NotFound`. Nothing was changed in these cases.
    pub async fn commit(self) -> Result<u64> {
        let failed_writes = &self.client.shared.failed_writes;
        let local_id = self.client.transaction.as_ref().and_then(|id| id.to_str().ok()).unwrap_or_default();
        let committed = match failed_writes.check(local_id) {
            Ok(()) => self.buffer.send(&self.client, Vec::new(), true).await.map(|answers| answers.revision),
            Err(refusal) => Err(refusal),
        };
        self.buffer.roll_back_in_background();
        failed_writes.forget(local_id);
        committed.map_err(|error| match error {
            Error::TransactionAborted(reason) => Error::Conflict(format!("data of the transaction ({reason})")),
            error => error,
        })
    }

    /// Ends the transaction without changing anything. Its clones cannot be used any more, either.
    pub fn rollback(self) {
        self.buffer.roll_back_in_background();
    }

    /// Makes writes in as few round trips as possible, each given by its path and encoded request, up to the first that fails. With
    /// `commit` it then ends the transaction, without regard to earlier failures.
    #[doc(hidden)] // For the Python package.
    pub async fn call_all(&self, calls: Vec<(String, Bytes)>, commit: bool) -> Result<Answers> {
        let calls = calls.into_iter().map(|(method, request)| BatchCall { method, request, deferred: false });
        let answers = self.buffer.send(&self.client, calls.collect(), commit).await;
        if commit {
            self.buffer.roll_back_in_background();
        }
        answers
    }

    /// Like [`rollback`](Self::rollback), and waits for the leader.
    #[doc(hidden)] // For the Python package.
    pub async fn roll_back_now(&self) -> Result<()> {
        let Some(id) = self.buffer.end() else { return Ok(()) };
        self.buffer.outside.rollback_interactive(&id).await
    }

    /// Adds a write whose failure ends the transaction. Errors: `Refused` if it has ended.
    #[doc(hidden)] // For the Python package.
    pub fn defer_encoded(&self, path: &str, request: Bytes) -> Result<()> {
        self.buffer.defer(path, request)
    }

    pub(crate) fn defer<R: Rpc + prost::Message>(&self, request: &R) -> Result<()> {
        self.buffer.defer(R::METHOD.path, request.encode_to_vec().into())
    }
}

impl Deref for OpenTransaction {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl std::fmt::Debug for OpenTransaction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenTransaction").finish_non_exhaustive()
    }
}
