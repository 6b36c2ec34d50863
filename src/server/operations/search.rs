//! Runs searches, of callers over gRPC and of programs that embed a store. Most end quickly, but some examine much data.
//!
//! A thread of its own costs more than a short search, but a long search blocks other calls on its thread. So each search begins
//! on the thread of its call, with a small [`Allowance`]. When that is used up, the search starts again on a thread of its own,
//! when it is its turn ([`Searches`]).

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::{Error, Fault},
    model::{ScopeId, query::Explanation},
};
use meshstore_core::{View, cache::ScopeCache, view::Source};
use meshstore_platform::executor::{Executor, run_blocking};
use tokio::time::{Instant, timeout_at};

use super::searches::{Purpose, SHORT, Search, Searches};

/// How much a search may read and examine before it gets a thread of its own: about as much as a page of a list. It may not take
/// longer than [`SHORT`] either.
const ALLOWANCE: usize = 512;
/// The memory that such a search takes at most.
pub(crate) const ATTEMPT_BYTES: usize = ALLOWANCE << 10;

impl Searches {
    /// Runs a search of this principal to its end.
    ///
    /// Errors: those of the search; `DeadlineExceeded`.
    pub async fn run<T: Send + 'static>(
        &self,
        executor: &dyn Executor,
        (principal, deadline): (&str, Instant),
        view: View,
        search: impl Fn(&View) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        match attempt(&view, &search) {
            Some(found) => found,
            None => self.begin(Purpose::Read, principal, deadline).await?.finish(executor, view, search).await,
        }
    }
}

/// Runs a search if it is short; `None` if it is not, and needs a turn.
pub(crate) fn attempt<T>(view: &View, search: impl Fn(&View) -> Result<T>) -> Option<Result<T>> {
    let left = Arc::new(AtomicUsize::new(ALLOWANCE));
    let allowance = Allowance { view: view.clone(), left: Arc::clone(&left), until: Instant::now() + SHORT };
    let found = search(&View::new(view.revision(), Box::new(allowance)));
    (left.load(Ordering::Relaxed) > 0).then_some(found)
}

impl Search {
    /// Runs a search that has its turn, on a thread of its own. Errors: those of the search; `DeadlineExceeded`.
    pub(crate) async fn finish<T: Send + 'static>(
        self,
        executor: &dyn Executor,
        view: View,
        search: impl Fn(&View) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let begun = self.begun;
        let deadline = self.deadline;
        // The search is given up when this is dropped, so also at the deadline.
        let _waits = self.waits();
        let searching = run_blocking(executor, "query", move || Ok(search(&self.view(view))));
        match timeout_at(deadline, searching).await {
            Ok(found) => found.map_err(|fault| Error::Unexpected(fault.to_string()))?,
            Err(_) => Err(Error::DeadlineExceeded {
                deadline_ms: u64::try_from(deadline.saturating_duration_since(begun).as_millis()).unwrap_or(u64::MAX),
                waiting_for: "the search to finish; narrow it, or add an index".into(),
                may_have_applied: false,
            }),
        }
    }
}

/// A view with a limit on how much is read.
struct Allowance {
    view: View,
    /// What is left of [`ALLOWANCE`]. At 0 the result is incomplete and must be dropped.
    left: Arc<AtomicUsize>,
    until: Instant,
}

impl Allowance {
    fn take(&self, used: usize) -> Result<()> {
        let in_time = Instant::now() < self.until;
        let left = if in_time { self.left.load(Ordering::Relaxed).saturating_sub(used) } else { 0 };
        self.left.store(left, Ordering::Relaxed);
        if left == 0 { Err(Error::Unexpected("the search continues on another node".into())) } else { Ok(()) }
    }

    fn taken(&self, read: Result<Vec<(Bytes, Bytes)>>) -> Result<Vec<(Bytes, Bytes)>> {
        let pairs = read?;
        self.take(pairs.iter().map(|(_, value)| cost(value)).sum()).map(|()| pairs)
    }
}

/// The cost of a record, which grows with its size.
fn cost(value: &Bytes) -> usize {
    1 + (value.len() >> 10)
}

impl Source for Allowance {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let found = Source::get(&self.view, key)?;
        self.take(found.as_ref().map_or(1, cost)).map(|()| found)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.taken(Source::range(&self.view, start, end, limit.min(ALLOWANCE)))
    }

    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.taken(Source::range_back(&self.view, start, end, limit.min(ALLOWANCE)))
    }

    fn fault(&self, fault: Fault) -> Error {
        self.view.fault(fault)
    }

    fn check(&self) -> Result<()> {
        self.take(1)?;
        View::check(&self.view)
    }

    fn committed(&self) -> Option<Arc<dyn Source>> {
        Source::committed(&self.view)
    }

    fn searched(&self, collection: &str, how: &Explanation) {
        self.view.searched(collection, how);
    }

    fn cache(&self, scope: ScopeId) -> Option<ScopeCache> {
        self.view.cache(scope)
    }
}
