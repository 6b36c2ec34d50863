//! Wraps a store so that an [`Interceptor`] sees the views and proposals of a change. Wrappers nest: one for each concern.

use meshstore_api::{
    Result,
    model::{Outcome, ReadMode, ReadStamp, ScopeId, session::Attempt},
};
use meshstore_core::{View, scope::Account};
use meshstore_node::Request;
use tokio::time::Instant;

use super::{Core, Proposed, audit::PendingEntry};

/// Hooks around the reads and proposals of a store.
pub(crate) trait Interceptor: Send + Sync {
    /// Wraps each view that the store opens.
    fn wrap_view(&self, view: View) -> View {
        view
    }

    /// Runs before [`Core::read`], which a change calls when it must be decided on a newer state.
    fn before_read(&self, _deadline: Instant) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Runs before [`Core::propose`], when the change is decided.
    fn before_propose(&self) {}
}

/// A store, or a transaction in it, behind an interceptor.
pub(crate) struct Intercepted<C, I> {
    interceptor: I,
    core: C,
}

impl<C, I> Intercepted<C, I> {
    pub(crate) fn new(core: C, interceptor: I) -> Self {
        Self { interceptor, core }
    }
}

impl<C: Core, I: Interceptor> Core for Intercepted<C, I> {
    fn local_view(&self) -> Result<View> {
        self.core.local_view().map(|view| self.interceptor.wrap_view(view))
    }

    fn local_view_until(&self, deadline: Instant) -> Result<View> {
        self.core.local_view_until(deadline).map(|view| self.interceptor.wrap_view(view))
    }

    fn is_current(&self) -> bool {
        self.core.is_current()
    }

    async fn catch_up(&self, deadline: Instant) -> Result<Option<u64>> {
        self.core.catch_up(deadline).await
    }

    async fn read(&self, mode: ReadMode, revision: Option<u64>, deadline: Instant) -> Result<(View, ReadStamp)> {
        self.interceptor.before_read(deadline).await?;
        let (view, stamp) = self.core.read(mode, revision, deadline).await?;
        Ok((self.interceptor.wrap_view(view), stamp))
    }

    async fn propose(&self, request: Request, deadline: Instant) -> Result<Proposed> {
        self.interceptor.before_propose();
        self.core.propose(request, deadline).await
    }

    async fn refuse(&self, principal: String, attempt: Attempt, reason: String, deadline: Instant) -> Result<Outcome> {
        self.core.refuse(principal, attempt, reason, deadline).await
    }

    fn accounts(&self, requested: &[ScopeId]) -> (u64, Vec<Option<Account>>) {
        self.core.accounts(requested)
    }

    fn accounts_are_shown(&self) -> bool {
        self.core.accounts_are_shown()
    }

    fn is_healthy(&self) -> bool {
        self.core.is_healthy()
    }

    fn keep_for_pages(&self, view: &View) {
        self.core.keep_for_pages(view);
    }

    fn scope_turn(&self) -> Option<&tokio::sync::Mutex<()>> {
        self.core.scope_turn()
    }

    fn counts_reads(&self) {
        self.core.counts_reads();
    }

    fn mark_audited(&self, audit_entry: &PendingEntry) {
        self.core.mark_audited(audit_entry);
    }
}
