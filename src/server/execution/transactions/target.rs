//! Where a call is executed: directly on the store, or inside a transaction. Both are a [`Core`].

use meshstore_api::{
    Result,
    model::{Outcome, ReadMode, ReadStamp, ScopeId, lease::Fence, session::Attempt},
};
use meshstore_core::{View, scope::Account};
use meshstore_node::Request;
use tokio::time::Instant;

use super::{TransactionCall, TransactionHost, Transactions};
use crate::execution::{Core, Proposed, audit::PendingEntry};

/// The store or transaction on which a call is executed.
pub enum Target<'a, H: TransactionHost> {
    /// Directly on the store.
    Store(&'a H),
    /// Inside a transaction.
    Inside(TransactionCall<'a, H>),
}

impl<'a, H: TransactionHost> Target<'a, H> {
    /// The transaction with the given id, or the store if there is none. Other calls of the transaction wait until the result is
    /// dropped.
    ///
    /// Errors: those of entering a transaction.
    pub async fn open(
        store: &'a H,
        transaction: Option<(&Transactions, &str)>,
        principal: &str,
        fence: Option<&Fence>,
        deadline: Instant,
    ) -> Result<Self> {
        match transaction {
            None => Ok(Self::Store(store)),
            Some((transactions, id)) => {
                Ok(Self::Inside(Box::pin(transactions.begin_call(store, id, principal, fence, deadline)).await?))
            }
        }
    }
}

// The futures of rare paths are boxed. Otherwise they would enlarge the future of every call, which is copied several times.
impl<H: TransactionHost> Core for Target<'_, H> {
    fn local_view(&self) -> Result<View> {
        match self {
            Self::Store(store) => store.local_view(),
            Self::Inside(inside) => inside.local_view(),
        }
    }

    fn local_view_until(&self, deadline: Instant) -> Result<View> {
        match self {
            Self::Store(store) => store.local_view_until(deadline),
            Self::Inside(inside) => inside.local_view_until(deadline),
        }
    }

    fn is_current(&self) -> bool {
        match self {
            Self::Store(store) => store.is_current(),
            Self::Inside(inside) => inside.is_current(),
        }
    }

    async fn catch_up(&self, deadline: Instant) -> Result<Option<u64>> {
        match self {
            Self::Store(store) => store.catch_up(deadline).await,
            Self::Inside(inside) => inside.catch_up(deadline).await,
        }
    }

    async fn read(&self, mode: ReadMode, revision: Option<u64>, deadline: Instant) -> Result<(View, ReadStamp)> {
        match self {
            Self::Store(store) => store.read(mode, revision, deadline).await,
            Self::Inside(inside) => Box::pin(inside.read(mode, revision, deadline)).await,
        }
    }

    async fn propose(&self, request: Request, deadline: Instant) -> Result<Proposed> {
        match self {
            Self::Store(store) => store.propose(request, deadline).await,
            Self::Inside(inside) => Box::pin(inside.propose(request, deadline)).await,
        }
    }

    async fn refuse(&self, principal: String, attempt: Attempt, reason: String, deadline: Instant) -> Result<Outcome> {
        match self {
            Self::Store(store) => Box::pin(store.refuse(principal, attempt, reason, deadline)).await,
            Self::Inside(inside) => inside.refuse(principal, attempt, reason, deadline).await,
        }
    }

    fn accounts(&self, requested: &[ScopeId]) -> (u64, Vec<Option<Account>>) {
        match self {
            Self::Store(store) => store.accounts(requested),
            Self::Inside(inside) => inside.accounts(requested),
        }
    }

    fn accounts_are_shown(&self) -> bool {
        matches!(self, Self::Store(_))
    }

    fn is_healthy(&self) -> bool {
        match self {
            Self::Store(store) => store.is_healthy(),
            Self::Inside(inside) => inside.is_healthy(),
        }
    }

    fn keep_for_pages(&self, view: &View) {
        match self {
            Self::Store(store) => store.keep_for_pages(view),
            Self::Inside(inside) => inside.keep_for_pages(view),
        }
    }

    fn scope_turn(&self) -> Option<&tokio::sync::Mutex<()>> {
        match self {
            Self::Store(store) => store.scope_turn(),
            Self::Inside(inside) => inside.scope_turn(),
        }
    }

    fn counts_reads(&self) {
        match self {
            Self::Store(store) => store.counts_reads(),
            Self::Inside(inside) => inside.counts_reads(),
        }
    }

    fn mark_audited(&self, audit_entry: &PendingEntry) {
        match self {
            Self::Store(store) => store.mark_audited(audit_entry),
            Self::Inside(inside) => inside.mark_audited(audit_entry),
        }
    }
}
