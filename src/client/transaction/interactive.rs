//! The handle on a transaction whose id is known from its beginning, so that other clients, in any language, can take part. Each of its
//! calls is therefore sent at once.

use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use meshstore_api::{
    Error, Result,
    model::{
        ReadMode,
        isolation::{Isolation, TransactionStart},
        millis,
    },
    proto::v1,
};
use serde::Serialize;

use super::PendingWrite;
use crate::{Client, Written, json, transport::endpoints::Preference};

/// A transaction that the leader keeps open across calls; see [`Client::begin_interactive`]. Clones are handles on the same
/// transaction. It dereferences to its [`client`](Self::client).
///
/// If the last handle is dropped without [`commit`](Self::commit), the client asks the leader to roll back; if that fails, the
/// transaction's timeout ends it.
#[derive(Clone, Debug)]
pub struct InteractiveTransaction {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// A client whose calls are part of the transaction.
    client: Client,
    start: TransactionStart,
    /// Whether a commit or rollback was sent, so that dropping the last handle need not roll back.
    ended: AtomicBool,
}

impl Client {
    /// Begins an interactive transaction, which the leader keeps open for at most 30 seconds. Others see its writes only after
    /// the commit.
    ///
    /// ```no_run
    /// use meshstore::client::{Isolation, Set, Value};
    ///
    /// # async fn example(client: meshstore::Client) -> meshstore::Result<()> {
    /// let transaction = client.begin_interactive(Isolation::Serializable).await?;
    /// let accounts = transaction.kv("accounts");
    /// let balance = accounts.get("ada").await?.value;
    /// accounts.set(Set::new("ada/before", balance)).await?;
    /// accounts.set(Set::new("ada", Value::Json("17".into()))).await?;
    /// transaction.state().put("audit/last", "ada").await?;
    /// transaction.commit().await?; // or `TransactionAborted`, and nothing is changed
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Errors: `ResourceExhausted` if too many transactions are open.
    pub async fn begin_interactive(&self, isolation: Isolation) -> Result<InteractiveTransaction> {
        self.transaction_handle(self.send_begin(isolation, 0).await?)
    }

    /// Like [`begin_interactive`](Self::begin_interactive), with a custom timeout of at most 5 minutes.
    ///
    /// Errors: as for [`begin_interactive`](Self::begin_interactive); `InvalidArgument` if the timeout is longer.
    pub async fn begin_interactive_for(
        &self,
        isolation: Isolation,
        timeout: Duration,
    ) -> Result<InteractiveTransaction> {
        self.transaction_handle(self.begin_interactive_id(isolation, timeout).await?)
    }

    /// Like [`begin_interactive_for`](Self::begin_interactive_for), but returns the id instead of a handle, so nothing rolls
    /// the transaction back when it is dropped.
    ///
    /// Errors: as for [`begin_interactive_for`](Self::begin_interactive_for).
    pub async fn begin_interactive_id(&self, isolation: Isolation, timeout: Duration) -> Result<TransactionStart> {
        self.send_begin(isolation, millis(timeout).max(1)).await
    }

    async fn send_begin(&self, isolation: Isolation, timeout_ms: u64) -> Result<TransactionStart> {
        let isolation = v1::Isolation::from(isolation) as i32;
        let request = v1::BeginTransactionRequest { isolation, timeout_ms };
        Ok(self.outside().call(Preference::Leader, request).await?.into())
    }

    fn transaction_handle(&self, start: TransactionStart) -> Result<InteractiveTransaction> {
        let client = self.inside(&start.id)?;
        Ok(InteractiveTransaction { inner: Arc::new(Inner { client, start, ended: AtomicBool::new(false) }) })
    }

    /// Joins an interactive transaction by its id: returns a client whose calls are part of it. Another client may have begun it.
    /// Calls that cannot be part of a transaction are refused.
    ///
    /// Errors: `InvalidArgument` if the text cannot be an id.
    pub fn inside(&self, transaction: &str) -> Result<Self> {
        let id = transaction
            .parse()
            .map_err(|_| Error::invalid("transaction", transaction, "is not the id of a transaction"))?;
        Ok(Self { transaction: Some(id), buffer: None, ..self.clone().with_read(ReadMode::Linearizable) })
    }

    /// Returns a client whose calls are not part of any transaction, unlike one from [`inside`](Self::inside). The transaction stays
    /// open.
    #[must_use]
    pub fn outside(&self) -> Self {
        Self { transaction: None, buffer: None, ..self.clone() }
    }

    /// Commits the transaction with this id, unless one of its writes has failed; see [`InteractiveTransaction::commit`].
    pub async fn commit_interactive(&self, transaction: &str) -> Result<Written> {
        let failed_writes = &self.shared.failed_writes;
        if let Err(refusal) = failed_writes.check(transaction) {
            self.rollback_interactive(transaction).await?;
            return Err(refusal);
        }
        // The leader also tracks refused calls of other clients in the transaction, but counts unmet conditions as refusals.
        let despite_refusals = failed_writes.has_unmet_condition(transaction);
        self.send_commit(transaction, despite_refusals).await
    }

    /// Commits the transaction with this id, unless one of its calls was refused; see [`InteractiveTransaction::commit_strict`].
    pub async fn commit_interactive_strict(&self, transaction: &str) -> Result<Written> {
        self.shared.failed_writes.check(transaction)?;
        self.send_commit(transaction, false).await
    }

    /// Commits the successful writes of the transaction with this id; see [`InteractiveTransaction::commit_despite_failures`].
    pub async fn commit_interactive_despite_failures(&self, transaction: &str) -> Result<Written> {
        self.send_commit(transaction, true).await
    }

    async fn send_commit(&self, transaction: &str, despite_refusals: bool) -> Result<Written> {
        let request = v1::CommitTransactionRequest { attempt: None, transaction: transaction.into(), despite_refusals };
        self.shared.failed_writes.end(transaction, self.outside().write(request).await)
    }

    /// Rolls back the transaction with this id.
    ///
    /// Errors: `InvalidArgument` if the id is unknown or the transaction has been committed; `TransactionAborted` if it has
    /// already ended without a commit.
    pub async fn rollback_interactive(&self, transaction: &str) -> Result<()> {
        let request = v1::RollbackTransactionRequest { transaction: transaction.into() };
        let result = self.outside().call(Preference::Leader, request).await;
        self.shared.failed_writes.end(transaction, result.map(drop))
    }

    /// Begins a write. If this client is inside a transaction, a failure is remembered for the commit.
    pub(crate) fn begin_write(&self, call: &'static str) -> PendingWrite<'_> {
        self.shared.failed_writes.begin(self.transaction.as_ref().and_then(|id| id.to_str().ok()), call)
    }

    /// Serializes an argument of a write. If that fails, the write has failed.
    pub(crate) fn serialize_for_write(&self, field: &'static str, value: &(impl Serialize + ?Sized)) -> Result<String> {
        self.begin_write("serializing its argument").finish(json::text(field, value))
    }

    /// Runs `body` in an interactive transaction, and commits it. If the transaction is aborted, `body` is run again,
    /// until this client's deadline. So `body` may run several times, and should have no effects other than through the
    /// transaction.
    ///
    /// Errors: those of `body`; `Refused` if a write failed and `body` continued, unless the write's error was `AlreadyExists`,
    /// `ConditionFailed` or `NotFound`; `TransactionAborted` if every attempt was aborted until the deadline. Nothing was changed
    /// in these cases.
    pub async fn transact_interactive<T, F>(
        &self,
        isolation: Isolation,
        body: impl Fn(InteractiveTransaction) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.repeat_on_conflict(|| async {
            let transaction = self.begin_interactive(isolation).await?;
            let value = body(transaction.clone()).await?;
            transaction.commit().await.map(|_| value)
        })
        .await
    }
}

impl Deref for InteractiveTransaction {
    type Target = Client;

    fn deref(&self) -> &Client {
        self.client()
    }
}

impl InteractiveTransaction {
    /// The id, with which other clients can take part in the transaction.
    pub fn id(&self) -> &str {
        &self.inner.start.id
    }

    /// The revision that the transaction reads.
    pub fn revision(&self) -> u64 {
        self.inner.start.revision
    }

    /// The timeout, counted from the beginning of the transaction.
    pub fn expires_in(&self) -> Duration {
        self.inner.start.expires_in
    }

    /// A client whose calls are part of the transaction.
    pub fn client(&self) -> &Client {
        &self.inner.client
    }

    /// Commits all writes at one revision. If the transaction wrote nothing, the result has the revision that it read.
    ///
    /// Errors: `Refused` if a write has failed, unless its error was `AlreadyExists`, `ConditionFailed` or `NotFound`, or if the
    /// state forbids the changes. `TransactionAborted` if another client changed what the transaction relies on (which the error
    /// names), because of its timeout, or because its leader was lost. `ResourceExhausted` if a namespace is full. Nothing was
    /// written in these cases. `InvalidArgument` if the transaction has already ended.
    pub async fn commit(self) -> Result<Written> {
        self.try_commit(self.client().commit_interactive(self.id())).await
    }

    /// Like [`commit`](Self::commit), but also refused after `AlreadyExists`, `ConditionFailed` and `NotFound`. After a refusal the
    /// transaction stays open until the last handle is dropped.
    ///
    /// Errors: as for [`commit`](Self::commit).
    pub async fn commit_strict(self) -> Result<Written> {
        self.try_commit(self.client().commit_interactive_strict(self.id())).await
    }

    /// Like [`commit`](Self::commit), but commits the writes that succeeded even if others have failed.
    ///
    /// Errors: as for [`commit`](Self::commit), except for failed writes.
    pub async fn commit_despite_failures(self) -> Result<Written> {
        self.try_commit(self.client().commit_interactive_despite_failures(self.id())).await
    }

    /// Sends a commit that may be refused and leave the transaction open. Then dropping the last handle rolls it back.
    async fn try_commit(&self, commit: impl Future<Output = Result<Written>>) -> Result<Written> {
        // Set before the call: once a commit was sent, there is nothing to roll back, whatever its outcome.
        self.inner.ended.store(true, Ordering::Relaxed);
        let result = commit.await;
        let is_still_open = matches!(result, Err(Error::Refused(_)));
        self.inner.ended.store(!is_still_open, Ordering::Relaxed);
        result
    }

    /// Rolls the transaction back. It is not an error if it has already ended without a commit.
    ///
    /// Errors: `InvalidArgument` if it was committed.
    pub async fn rollback(self) -> Result<()> {
        self.inner.ended.store(true, Ordering::Relaxed);
        match self.client().rollback_interactive(self.id()).await {
            Err(Error::TransactionAborted(_)) => Ok(()),
            result => result,
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if self.ended.load(Ordering::Relaxed) {
            return;
        }
        // Nobody waits for this rollback. Without a runtime it cannot be sent, and the transaction's timeout ends it.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let client = self.client.outside();
            let id = self.start.id.clone();
            drop(runtime.spawn(async move { client.rollback_interactive(&id).await }));
        }
    }
}
