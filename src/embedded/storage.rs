//! A store in this process as a [`Transport`], which makes it a [`Storage`](meshstore_client::storage::Storage).
//!
//! Requests go to the server's [`Handler`], the one that serves a node's callers, as values and without being encoded. This
//! file adds only what the client and a node's background tasks do in a cluster: it remembers failed writes, finishes a commit
//! whose caller has gone, and ends transactions that have timed out.

use std::{
    ops::Deref,
    sync::{Arc, LazyLock},
    time::Duration,
};

use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::Principal,
    proto::{storage_service::StorageRequest, v1},
};
use meshstore_client::{storage::transport::Transport, transaction::FailedWrites};
use meshstore_node::Node;
use meshstore_server::{
    execution::{
        searches::Searches,
        transactions::{TransactionHost, Transactions},
    },
    services::kv::Handler,
};
use tokio::time::Instant;

/// How long a commit may take. It continues even if its caller stops waiting.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Schedules the searches of all stores in this process.
pub(super) static SEARCHES: LazyLock<Searches> = LazyLock::new(Searches::default);

/// Provides the wall time and the randomness from which new ids are made.
pub trait Stamps {
    /// Milliseconds since 1970, and 128 random bits.
    fn id_parts(&self) -> (u64, u128);
}

impl Stamps for Node {
    fn id_parts(&self) -> (u64, u128) {
        Self::id_parts(self)
    }
}

/// The backend that holds the data of a [`Store`].
pub trait Backend: Clone + Send + Sync + 'static {
    /// The node or local store that executes calls.
    type Core: TransactionHost + Stamps;
    /// An owned handle on the core, for tasks that continue after their caller has gone.
    type Handle: Deref<Target = Self::Core> + Send + Sync + 'static;

    /// Borrows the core.
    fn core(&self) -> &Self::Core;
    /// Returns an owned handle on the core.
    fn handle(&self) -> Self::Handle;
    /// Whether acknowledged writes survive the end of the process.
    fn is_durable(&self) -> bool;
}

/// A store in this process. It is a [`Storage`](meshstore_client::storage::Storage). Clones are handles on the same store.
#[derive(Clone)]
pub struct Store<B> {
    /// The open transactions. Declared first, so that they are dropped before the data: they hold views of it.
    pub(super) transactions: Transactions,
    pub(super) backend: B,
    /// The author of the writes.
    pub(super) principal: Principal,
    pub(super) failed_writes: Arc<FailedWrites>,
}

impl<B: Backend> Store<B> {
    pub(super) fn from_backend(backend: B) -> Self {
        Self {
            transactions: Transactions::default(),
            backend,
            principal: Principal::Anonymous,
            failed_writes: Arc::default(),
        }
    }

    /// Returns a handle on the same store whose writes are recorded as made by this principal.
    #[must_use]
    pub fn with_principal(self, principal: Principal) -> Self {
        Self { principal, ..self }
    }

    pub(super) fn core(&self) -> &B::Core {
        self.backend.core()
    }

    fn handler(&self, transaction: Option<&str>) -> Handler<'_, B::Core> {
        Handler::in_process(self.core(), &self.transactions, &SEARCHES, &self.principal, transaction, deadline())
    }

    /// Commits in a task of its own, which finishes even if the caller goes away: there is no session in which the
    /// caller could retrieve the outcome later.
    async fn commit_detached(&self, id: &str) -> Result<u64> {
        let transactions = self.transactions.clone();
        let core = self.backend.handle();
        let principal = self.principal.clone();
        let request = v1::CommitTransactionRequest { attempt: None, transaction: id.into(), despite_refusals: true };
        let commit = tokio::spawn(async move {
            let deadline = Instant::now() + COMMIT_TIMEOUT;
            request.dispatch(Handler::in_process(&*core, &transactions, &SEARCHES, &principal, None, deadline)).await
        });
        match tokio::time::timeout_at(deadline(), commit).await {
            Ok(Ok(response)) => Ok(response?.revision),
            Ok(Err(error)) => Err(Error::Unexpected(format!("a commit panicked: {error}"))),
            Err(_) => Err(Error::DeadlineExceeded {
                cause: Cause::Other,
                deadline_ms: limits::DEADLINE_DEFAULT_MS,
                waiting_for: "the commit to reach the disk; commit again to learn its outcome".into(),
                may_have_applied: true,
            }),
        }
    }
}

impl<B: Backend> Transport for Store<B> {
    fn is_durable(&self) -> bool {
        self.backend.is_durable()
    }

    async fn call<R: StorageRequest>(&self, transaction: Option<&str>, request: R) -> Result<R::Response> {
        let write = self.failed_writes.begin(transaction.filter(|_| R::IS_WRITE), R::NAME);
        write.finish(request.dispatch(self.handler(transaction)).await)
    }

    async fn open_transaction(&self, request: v1::BeginTransactionRequest) -> Result<v1::BeginTransactionResponse> {
        let response = self.call(None, request).await?;
        // Ends open transactions when they time out, even if no further call is made.
        if let Some(sweeper) = self.transactions.sweeping(self.core().leads()) {
            tokio::spawn(sweeper);
        }
        Ok(response)
    }

    async fn commit_transaction(&self, id: &str, despite_failures: bool) -> Result<u64> {
        if !despite_failures && let Err(refusal) = self.failed_writes.check(id) {
            self.roll_back_transaction(id).await?;
            return Err(refusal);
        }
        self.failed_writes.end(id, self.commit_detached(id).await)
    }

    async fn roll_back_transaction(&self, id: &str) -> Result<()> {
        let response = self.call(None, v1::RollbackTransactionRequest { transaction: id.into() }).await;
        self.failed_writes.end(id, response.map(drop))
    }
}

/// The deadline of a call that starts now.
pub(super) fn deadline() -> Instant {
    Instant::now() + Duration::from_millis(limits::DEADLINE_DEFAULT_MS)
}
