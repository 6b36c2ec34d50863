//! [`Core`]: what calls need of a store. A node implements it, and so does each backend that needs no cluster.

use meshstore_api::{
    Result,
    model::{Outcome, ReadMode, ReadStamp, ScopeId, consensus_log::ProposalPosition, session::Attempt},
};
use meshstore_core::{View, scope::Account};
use meshstore_node::{Node, Receipt, Request};
use tokio::{sync::Mutex, time::Instant};

use super::{audit::PendingEntry, handover::Handovers};

/// What has become of a proposal.
pub struct Proposed {
    /// What apply made of it.
    pub outcome: Outcome,
    /// Where it is in the Raft log; `None` in an embedded store, and inside a transaction.
    pub position: Option<ProposalPosition>,
}

impl From<Outcome> for Proposed {
    fn from(outcome: Outcome) -> Self {
        Self { outcome, position: None }
    }
}

/// The interface through which calls use a store.
pub trait Core: Send + Sync {
    /// A view of the local state: the newest that this node has applied, without a ReadIndex round. Errors: `Unavailable`.
    fn local_view(&self) -> Result<View>;
    /// Like [`local_view`](Self::local_view), for a call whose response is useless after the deadline. Errors: `Unavailable`.
    fn local_view_until(&self, _deadline: Instant) -> Result<View> {
        self.local_view()
    }
    /// Whether the local state contains everything that was acknowledged before. It may not on a node that has just become
    /// leader.
    fn is_current(&self) -> bool;
    /// Waits until the local state also contains every write that may have been visible on another node. Returns the
    /// term for which that holds, if this is the leader of a cluster. Errors: those of a read.
    fn catch_up(&self, _deadline: Instant) -> impl Future<Output = Result<Option<u64>>> + Send {
        async { Ok(None) }
    }
    /// Opens a view that is as fresh as `mode` demands, at `revision` if one is given. Errors: those of a read.
    fn read(
        &self,
        mode: ReadMode,
        revision: Option<u64>,
        deadline: Instant,
    ) -> impl Future<Output = Result<(View, ReadStamp)>> + Send;
    /// Proposes a transaction. Errors: those of a write.
    fn propose(&self, request: Request, deadline: Instant) -> impl Future<Output = Result<Proposed>> + Send;
    /// Closes a call of a session with a refusal, so that no late attempt can execute it. If it was executed already, returns its
    /// outcome. Errors: those of a write.
    fn refuse(
        &self,
        principal: String,
        attempt: Attempt,
        reason: String,
        deadline: Instant,
    ) -> impl Future<Output = Result<Outcome>> + Send;
    /// The sizes of some scopes in the newest local state, `None` for those that do not exist; and the revision of that state.
    fn accounts(&self, requested: &[ScopeId]) -> (u64, Vec<Option<Account>>);
    /// Whether `accounts` describe the state that a view shows, or a newer committed one. False inside a transaction, which may
    /// have written something itself.
    fn accounts_are_shown(&self) -> bool {
        true
    }
    /// Whether reads and writes are served.
    fn is_healthy(&self) -> bool;
    /// Keeps the revision of a view readable for some seconds, for the next page of a list.
    fn keep_for_pages(&self, view: &View);
    /// Announces a change that is decided by a filter. It also depends on records that did not match or do not exist,
    /// which its guards do not mention. So inside a serializable transaction everything that it examines is added to
    /// the read set.
    fn counts_reads(&self) {}
    /// The lock that a change holds while it creates or drops scopes; `None` if such changes do not race with each other.
    fn scope_turn(&self) -> Option<&Mutex<()>> {
        None
    }
    /// Reports that a change was applied together with its audit entry.
    fn mark_audited(&self, audit_entry: &PendingEntry) {
        audit_entry.mark_written();
    }
}

// Most of these return the node's own futures: an `async fn` around one would hold a second copy of its arguments.
impl Core for Node {
    fn local_view(&self) -> Result<View> {
        Self::local_view(self)
    }

    fn local_view_until(&self, deadline: Instant) -> Result<View> {
        Self::local_view_until(self, deadline)
    }

    fn is_current(&self) -> bool {
        Self::is_current(self)
    }

    fn catch_up(&self, deadline: Instant) -> impl Future<Output = Result<Option<u64>>> + Send {
        Self::catch_up(self, deadline)
    }

    fn read(
        &self,
        mode: ReadMode,
        revision: Option<u64>,
        deadline: Instant,
    ) -> impl Future<Output = Result<(View, ReadStamp)>> + Send {
        Self::read(self, mode, revision, deadline)
    }

    async fn propose(&self, mut request: Request, deadline: Instant) -> Result<Proposed> {
        let handovers = Handovers::begin(self, &mut request);
        let Receipt { outcome, location } = self.propose_for_receipt(request, deadline).await?;
        handovers.end(self, &outcome);
        Ok(Proposed { outcome, position: Some(location) })
    }

    fn refuse(
        &self,
        principal: String,
        attempt: Attempt,
        reason: String,
        deadline: Instant,
    ) -> impl Future<Output = Result<Outcome>> + Send {
        Self::refuse(self, principal, attempt, reason, deadline)
    }

    fn accounts(&self, requested: &[ScopeId]) -> (u64, Vec<Option<Account>>) {
        Self::accounts(self, requested)
    }

    fn is_healthy(&self) -> bool {
        Self::is_healthy(self)
    }

    fn keep_for_pages(&self, view: &View) {
        Self::keep_for_pages(self, view);
    }

    fn scope_turn(&self) -> Option<&Mutex<()>> {
        Some(Self::scope_turn(self))
    }
}
