//! Transactions that are kept by the leader.
//!
//! An [`OpenTransaction`](crate::OpenTransaction) lives in this client and sends no writes before its commit. A
//! [`HeldTransaction`] is known to the leader: clients in any language can use it, it may include all values of the storage
//! contract, and the leader evaluates its reads, writes and conditions like those of any call. It ends with its commit or
//! rollback, after a timeout, or with its leader; the client is told in each case.

use std::{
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
        isolation::{Begun, Isolation},
    },
    proto::v1,
};
use serde::Serialize;
use tokio::time::Instant;

use super::PendingWrite;
use crate::{
    Broker, Client, Config, GroupLog, Kv, Messages, Namespaces, NodeStates, Routes, State, Topology, Written, json,
    transport::endpoints::Preference,
};

/// A transaction that is kept by the leader; see [`Client::begin_held`]. Clones are handles on the same transaction.
///
/// If the last handle is dropped without [`commit`](Self::commit), the client asks the leader to roll back; if that fails, the
/// transaction's timeout ends it.
#[derive(Clone, Debug)]
pub struct HeldTransaction {
    held: Arc<Held>,
}

#[derive(Debug)]
struct Held {
    /// A client whose calls are part of the transaction.
    client: Client,
    begun: Begun,
    ended: AtomicBool,
}

impl Client {
    /// Begins a transaction that the leader keeps for at most 30 seconds. Others see its writes only after the commit.
    ///
    /// ```no_run
    /// use meshstore::client::{Isolation, Set, Value};
    ///
    /// # async fn example(client: meshstore::Client) -> meshstore::Result<()> {
    /// let transaction = client.begin_held(Isolation::Serializable).await?;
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
    pub async fn begin_held(&self, isolation: Isolation) -> Result<HeldTransaction> {
        self.held(self.begin_held_ms(isolation, 0).await?)
    }

    /// Like [`begin_held`](Self::begin_held), with another timeout of at most 5 minutes.
    ///
    /// Errors: as for [`begin_held`](Self::begin_held); `InvalidArgument` if the timeout is longer.
    pub async fn begin_held_for(&self, isolation: Isolation, time: Duration) -> Result<HeldTransaction> {
        self.held(self.begin_held_id(isolation, time).await?)
    }

    /// Like [`begin_held_for`](Self::begin_held_for), but returns the id instead of a handle, so nothing rolls the transaction
    /// back when it is dropped.
    ///
    /// Errors: as for [`begin_held_for`](Self::begin_held_for).
    pub async fn begin_held_id(&self, isolation: Isolation, time: Duration) -> Result<Begun> {
        self.begin_held_ms(isolation, u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1)).await
    }

    async fn begin_held_ms(&self, isolation: Isolation, timeout_ms: u64) -> Result<Begun> {
        let isolation = v1::Isolation::from(isolation) as i32;
        let request = v1::BeginTransactionRequest { isolation, timeout_ms };
        Ok(self.outside().ask(Preference::Leader, request).await?.into())
    }

    fn held(&self, begun: Begun) -> Result<HeldTransaction> {
        let client = self.inside(&begun.id)?;
        Ok(HeldTransaction { held: Arc::new(Held { client, begun, ended: AtomicBool::new(false) }) })
    }

    /// Returns this client with all its calls being part of a transaction, which another client may have begun. Calls that
    /// cannot be part of a transaction are refused.
    ///
    /// Errors: `InvalidArgument` if the text cannot be an id.
    pub fn inside(&self, transaction: &str) -> Result<Self> {
        let id = transaction
            .parse()
            .map_err(|_| Error::invalid("transaction", transaction, "is not the id of a transaction"))?;
        Ok(Self { transaction: Some(id), ..self.clone().with_read(ReadMode::Linearizable) })
    }

    /// Returns this client with its calls being part of no transaction.
    #[must_use]
    pub fn outside(&self) -> Self {
        Self { transaction: None, ..self.clone() }
    }

    /// Commits the transaction with this id; see [`HeldTransaction::commit`].
    pub async fn commit_held(&self, transaction: &str) -> Result<Written> {
        self.commit_held_as(transaction, true).await
    }

    /// Commits the transaction with this id, unless one of its calls was refused; see [`HeldTransaction::commit_whole`].
    pub async fn commit_held_whole(&self, transaction: &str) -> Result<Written> {
        self.shared.failed_writes.check(transaction)?;
        self.commit_held_as(transaction, false).await
    }

    /// Commits a transaction, or rolls it back if one of its writes has failed. An unmet condition is no failure.
    pub(crate) async fn commit_unless_failed(&self, transaction: &str) -> Result<Written> {
        let failed_writes = &self.shared.failed_writes;
        if let Err(refusal) = failed_writes.check(transaction) {
            self.rollback_held(transaction).await?;
            return Err(refusal);
        }
        // The leader also knows the refusals of other clients in the transaction, but counts unmet conditions among them.
        self.commit_held_as(transaction, failed_writes.has_unmet_condition(transaction)).await
    }

    async fn commit_held_as(&self, transaction: &str, despite_refusals: bool) -> Result<Written> {
        let request = v1::CommitTransactionRequest { attempt: None, transaction: transaction.into(), despite_refusals };
        self.shared.failed_writes.end(transaction, self.outside().write(request).await)
    }

    /// Rolls back the transaction with this id.
    ///
    /// Errors: `InvalidArgument` if the id is unknown or the transaction has been committed; `TransactionAborted` if it has
    /// already ended without a commit.
    pub async fn rollback_held(&self, transaction: &str) -> Result<()> {
        let request = v1::RollbackTransactionRequest { transaction: transaction.into() };
        let answer = self.outside().ask(Preference::Leader, request).await;
        self.shared.failed_writes.end(transaction, answer.map(drop))
    }

    /// Begins a write. If this client is inside a transaction, a failure is remembered for the commit.
    pub(crate) fn begin_write(&self, call: &'static str) -> PendingWrite<'_> {
        self.shared.failed_writes.begin(self.transaction.as_ref().and_then(|id| id.to_str().ok()), call)
    }

    /// Serializes an argument of a write. If that fails, the write has failed.
    pub(crate) fn json_to_write(&self, field: &'static str, value: &(impl Serialize + ?Sized)) -> Result<String> {
        self.begin_write("serializing its argument").finish(json::text(field, value))
    }

    /// Runs `body` in a transaction that the leader keeps, and commits it. If the transaction is aborted, `body` is run again,
    /// until this client's deadline. So `body` may run several times, and should have no effects other than through the
    /// transaction.
    ///
    /// Errors: those of `body`; `Refused` if a write failed and `body` went on, unless the write's error was `AlreadyExists`,
    /// `ConditionFailed` or `NotFound`; `TransactionAborted` if every attempt was aborted until the deadline. Nothing was changed
    /// in these cases.
    pub async fn transact_held<T, F>(&self, isolation: Isolation, body: impl Fn(HeldTransaction) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let until = Instant::now() + self.deadline;
        let mut races = 0;
        loop {
            let transaction = self.begin_held(isolation).await?;
            let ended = match body(transaction.clone()).await {
                Ok(value) => transaction.commit_unless_failed().await.map(|_| value),
                Err(error) => Err(error),
            };
            races += 1;
            let pause = self.shared.jitter.backoff(races);
            match ended {
                Err(Error::TransactionAborted(_)) if Instant::now() + pause < until => tokio::time::sleep(pause).await,
                ended => return ended,
            }
        }
    }
}

impl HeldTransaction {
    /// The id, with which other clients can take part in the transaction.
    pub fn id(&self) -> &str {
        &self.held.begun.id
    }

    /// The revision that the transaction reads.
    pub fn revision(&self) -> u64 {
        self.held.begun.revision
    }

    /// The timeout, counted from the beginning of the transaction.
    pub fn expires_in(&self) -> Duration {
        self.held.begun.expires_in
    }

    /// A client whose calls are part of the transaction.
    pub fn client(&self) -> &Client {
        &self.held.client
    }

    /// Values by key in a namespace.
    pub fn kv(&self, namespace: impl Into<String>) -> Kv {
        self.client().kv(namespace)
    }

    /// Documents of collections, as a service sees them. They can be inserted, found, changed and deleted in a transaction.
    /// Declaring, dropping and granting collections and watching documents are not possible.
    ///
    /// ```no_run
    /// # async fn example(client: meshstore::Client) -> meshstore::Result<()> {
    /// use meshstore::client::Isolation;
    /// use serde_json::json;
    ///
    /// let transaction = client.begin_held(Isolation::Serializable).await?;
    /// let accounts = transaction.broker("accounts");
    /// let id = accounts.collection("users").insert(&json!({"email": "ada@example.org"})).await?;
    /// accounts.collection("profiles").insert(&json!({"user": id, "name": "Ada"})).await?;
    /// transaction.commit().await?; // both, or none
    /// # Ok(())
    /// # }
    /// ```
    pub fn broker(&self, service: impl Into<String>) -> Broker {
        self.client().broker(service)
    }

    /// The namespaces. Deleting and clearing them is not possible in a transaction.
    pub fn namespaces(&self) -> Namespaces {
        self.client().namespaces()
    }

    /// Messages between mesh nodes, except large ones.
    pub fn messages(&self) -> Messages {
        self.client().messages()
    }

    /// Shared state: bytes by key.
    pub fn state(&self) -> State {
        self.client().state()
    }

    /// The runtime state of mesh nodes.
    pub fn node_state(&self) -> NodeStates {
        self.client().node_state()
    }

    /// The routing table.
    pub fn routes(&self) -> Routes {
        self.client().routes()
    }

    /// Runtime configuration.
    pub fn config(&self) -> Config {
        self.client().config()
    }

    /// The definition of meshes. Its history, confirmations and rollbacks cannot be part of a transaction.
    pub fn topology(&self) -> Topology {
        self.client().topology()
    }

    /// The log of a consensus group. Deleting its entries is not possible in a transaction.
    pub fn group_log(&self, group: &str) -> GroupLog {
        self.client().group_log(group)
    }

    /// Commits all writes at one revision. If the transaction wrote nothing, the result has the revision that it read. Calls
    /// that were refused are not included: their callers got an error and decided to go on.
    ///
    /// Errors: `TransactionAborted` if nothing was written because another client changed what the transaction relies on (which
    /// the error names), because of its timeout, or because its leader was lost. `Refused` if the state forbids the changes,
    /// and `ResourceExhausted` if a namespace is full; nothing was written in these cases, either. `InvalidArgument` if the
    /// transaction has already ended.
    pub async fn commit(self) -> Result<Written> {
        // Set before the call: once a commit was sent, there is nothing to roll back, whatever its outcome.
        self.held.ended.store(true, Ordering::Relaxed);
        self.client().commit_held(self.id()).await
    }

    /// Like [`commit`](Self::commit), but refused if any write was refused, also that of another client which shares the
    /// transaction, or if one of this client failed in another way. After a refusal the transaction stays open until the last
    /// handle is dropped.
    ///
    /// Errors: as for [`commit`](Self::commit); `Refused`, which names the call.
    pub async fn commit_whole(self) -> Result<Written> {
        self.end_by(self.client().commit_held_whole(self.id())).await
    }

    async fn commit_unless_failed(self) -> Result<Written> {
        self.end_by(self.client().commit_unless_failed(self.id())).await
    }

    /// Makes a commit that may be refused and leave the transaction open. Then dropping the last handle rolls it back.
    async fn end_by(&self, commit: impl Future<Output = Result<Written>>) -> Result<Written> {
        self.held.ended.store(true, Ordering::Relaxed);
        let committed = commit.await;
        self.held.ended.store(!matches!(committed, Err(Error::Refused(_))), Ordering::Relaxed);
        committed
    }

    /// Rolls the transaction back. It is no error if it has already ended without a commit.
    ///
    /// Errors: `InvalidArgument` if it has been committed.
    pub async fn rollback(self) -> Result<()> {
        self.held.ended.store(true, Ordering::Relaxed);
        match self.client().rollback_held(self.id()).await {
            Err(Error::TransactionAborted(_)) => Ok(()),
            answer => answer,
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if self.ended.load(Ordering::Relaxed) {
            return;
        }
        // Nobody waits for this rollback. Without a runtime it cannot be sent, and the transaction's timeout ends it.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let client = self.client.outside();
            let id = self.begun.id.clone();
            drop(runtime.spawn(async move { client.rollback_held(&id).await }));
        }
    }
}
