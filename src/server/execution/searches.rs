//! The query scheduler: admission control and time slicing for searches, so that they do not hold up other calls.
//!
//! A search may go through millions of records, and a caller may start many at once. Calls by key, heartbeats and health checks
//! must not wait for that. So all searches together use every CPU but one, in time slices of some milliseconds, and
//! principals take turns ([`FairQueue`]). Without slices, on a machine with two CPUs a long search would hold up all short
//! ones. A principal with many searches waits behind its own.
//!
//! A started search occupies a thread and keeps its view open. So the number of started searches is limited, and the others wait
//! without a thread. Changes that search for what they change are counted separately, because they hold their slot until the
//! change is acknowledged; so they and reads do not wait for each other.
//!
//! A search reads through a view that yields its CPU when its slice is over and others wait. So the layers know nothing
//! of this.
//!
//! A thread of its own costs more than a short search, but a long search blocks other calls on its thread. So each search begins
//! on the thread of its call, with a small [`Allowance`] of work. When that is used up, the search starts again on a thread of its
//! own, when it is its turn. It keeps nothing meanwhile, so that waiting searches take no memory; what is done twice is at most the
//! allowance.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{
            AtomicBool, AtomicUsize,
            Ordering::{self, Relaxed},
        },
    },
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::{Cause, Fault},
    limits,
    model::{ScopeId, query::Explanation},
};
use meshstore_core::{View, cache::ScopeCache, view::Source};
use meshstore_platform::executor::{Executor, run_blocking};
use tokio::time::{Instant, timeout_at};

use super::{
    blocking,
    fair_queue::{FairQueue, Turn},
    intercept::Interceptor,
};

/// A search that takes no longer than this runs without waiting for a CPU: starting a thread for it would cost more.
pub const SHORT: Duration = Duration::from_millis(2);
/// Length of a time slice.
const SLICE: Duration = Duration::from_millis(10);

/// The scheduler of a node. Clones share the same state.
#[derive(Clone)]
pub struct Searches {
    reads: FairQueue,
    changes: FairQueue,
    cpus: FairQueue,
}

/// Why a search is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A query, which returns the matching records.
    Read,
    /// A write, which changes the matching records.
    Change,
}

impl Default for Searches {
    /// Sized for this machine.
    fn default() -> Self {
        Self::with_cpus(std::thread::available_parallelism().map_or(1, usize::from))
    }
}

impl Searches {
    /// Sized for a machine with `cpus` CPUs.
    fn with_cpus(cpus: usize) -> Self {
        let admission_queue = || FairQueue::new(limits::QUERIES, limits::QUERIES_PER_PRINCIPAL);
        let all_but_one = cpus.saturating_sub(1).max(1);
        Self { reads: admission_queue(), changes: admission_queue(), cpus: FairQueue::new(all_but_one, all_but_one) }
    }

    /// Waits for the principal's turn to start a search. The search must end by the deadline.
    ///
    /// Errors: `DeadlineExceeded`.
    pub async fn begin(&self, purpose: Purpose, principal: &str, deadline: Instant) -> Result<Search> {
        let started_at = Instant::now();
        let queue = if purpose == Purpose::Read { &self.reads } else { &self.changes };
        let Some(turn) = queue.turn(principal, deadline).await else { return Err(queue_timeout(started_at, deadline)) };
        let cpus = self.cpus.clone();
        let is_awaited = Arc::new(AtomicBool::new(true));
        Ok(Search { _turn: turn, cpus, principal: principal.into(), started_at, deadline, is_awaited })
    }
}

fn queue_timeout(started_at: Instant, deadline: Instant) -> Error {
    Error::DeadlineExceeded {
        cause: Cause::Other,
        deadline_ms: u64::try_from(deadline.saturating_duration_since(started_at).as_millis()).unwrap_or(u64::MAX),
        waiting_for: "other queries on this node to finish".into(),
        may_have_applied: false,
    }
}

/// A started search. Dropping it frees a slot for another.
pub struct Search {
    _turn: Turn,
    cpus: FairQueue,
    principal: Arc<str>,
    pub(super) started_at: Instant,
    pub(super) deadline: Instant,
    is_awaited: Arc<AtomicBool>,
}

impl Search {
    /// Wraps a view so that it is read in time slices. It must be dropped when the search is over, as it may hold a CPU.
    pub fn view(&self, view: View) -> View {
        let cpus = self.cpus.clone();
        let principal = Arc::clone(&self.principal);
        let is_awaited = Arc::clone(&self.is_awaited);
        let slice = Mutex::new(Slice { turn: None, since: Instant::now() });
        let started_at = self.started_at;
        let deadline = self.deadline;
        View::new(
            view.revision(),
            Box::new(TimeSlicedView { view, cpus, principal, started_at, deadline, is_awaited, slice }),
        )
    }

    /// A handle for the caller that waits for the result. When it is dropped, the search is cancelled.
    pub fn cancel_on_drop(&self) -> CancelOnDrop {
        CancelOnDrop(Arc::clone(&self.is_awaited))
    }
}

impl Interceptor for Search {
    fn wrap_view(&self, view: View) -> View {
        self.view(view)
    }
}

/// Cancels a search when it is dropped.
pub struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(false, Relaxed);
    }
}

/// A view that can be read only while its search holds a CPU, except during an initial period of [`SHORT`].
struct TimeSlicedView {
    view: View,
    cpus: FairQueue,
    principal: Arc<str>,
    started_at: Instant,
    deadline: Instant,
    is_awaited: Arc<AtomicBool>,
    slice: Mutex<Slice>,
}

struct Slice {
    /// The CPU that the search holds; `None` during the initial period.
    turn: Option<Turn>,
    since: Instant,
}

impl TimeSlicedView {
    /// Waits for a CPU if the slice is over. Errors: `DeadlineExceeded`, also if nobody waits for the result any more.
    fn yield_if_due(&self) -> Result<()> {
        if !self.is_awaited.load(Relaxed) {
            return Err(queue_timeout(self.started_at, self.deadline));
        }
        let mut slice = self.slice.lock().unwrap_or_else(PoisonError::into_inner);
        let is_over = match &slice.turn {
            None => slice.since.elapsed() >= SHORT,
            Some(_) => slice.since.elapsed() >= SLICE && self.cpus.has_waiters(),
        };
        if is_over {
            // The CPU is released first, so that others who have waited longer get it.
            slice.turn = None;
            let next = blocking(|| self.cpus.turn_blocking(&self.principal, self.deadline));
            slice.turn = Some(next.ok_or_else(|| queue_timeout(self.started_at, self.deadline))?);
            slice.since = Instant::now();
        }
        Ok(())
    }
}

impl Source for TimeSlicedView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.yield_if_due()?;
        Source::get(&self.view, key)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.yield_if_due()?;
        Source::range(&self.view, start, end, limit)
    }

    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.yield_if_due()?;
        Source::range_back(&self.view, start, end, limit)
    }

    fn fault(&self, fault: Fault) -> Error {
        self.view.fault(fault)
    }

    fn check(&self) -> Result<()> {
        self.yield_if_due()?;
        View::check(&self.view)
    }

    fn committed(&self) -> Option<Arc<dyn Source>> {
        Source::committed(&self.view)
    }

    fn present(&self) -> Option<&View> {
        self.view.present()
    }

    fn searched(&self, collection: &str, plan: &Explanation) {
        self.view.searched(collection, plan);
    }

    fn cache(&self, scope: ScopeId) -> Option<ScopeCache> {
        self.view.cache(scope)
    }
}

/// How much a search may read and examine before it gets a thread of its own: about as much as a page of a list. Each record
/// and entry that is read counts, and each check of the view, which a search makes in proportion to the work of its filter.
const ALLOWANCE: usize = 512;
/// A search that takes this long without using up its allowance is waiting for a slow disk, and also moves to its own
/// thread. The limit is far above the scheduling delay on a busy machine, where restarting the search would only add
/// load.
const STALLED: Duration = Duration::from_millis(100);
/// The most memory that a search takes within its allowance.
pub(crate) const INLINE_SEARCH_BYTES: usize = ALLOWANCE << 10;

impl Searches {
    /// Runs a search of this principal to its end.
    ///
    /// Errors: those of the search; `DeadlineExceeded`.
    pub async fn execute<T: Send + 'static>(
        &self,
        executor: &dyn Executor,
        principal: &str,
        deadline: Instant,
        view: View,
        search: impl Fn(&View) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        match try_inline(&view, &search) {
            Some(found) => found,
            None => self.begin(Purpose::Read, principal, deadline).await?.finish(executor, view, search).await,
        }
    }
}

/// Runs a search if it is short; `None` if it is not, and needs a turn.
pub(crate) fn try_inline<T>(view: &View, search: impl Fn(&View) -> Result<T>) -> Option<Result<T>> {
    let left = Arc::new(AtomicUsize::new(ALLOWANCE));
    let allowance = Allowance { view: view.clone(), left: Arc::clone(&left), until: Instant::now() + STALLED };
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
        let started_at = self.started_at;
        let deadline = self.deadline;
        // The search is cancelled when this is dropped, so also at the deadline.
        let _guard = self.cancel_on_drop();
        let searching = run_blocking(executor, "query", move || Ok(search(&self.view(view))));
        match timeout_at(deadline, searching).await {
            Ok(found) => found.map_err(|fault| Error::Unexpected(fault.to_string()))?,
            Err(_) => Err(Error::DeadlineExceeded {
                cause: Cause::Other,
                deadline_ms: u64::try_from(deadline.saturating_duration_since(started_at).as_millis())
                    .unwrap_or(u64::MAX),
                waiting_for: "the search to finish; narrow it, or add an index".into(),
                may_have_applied: false,
            }),
        }
    }
}

/// A view with a limit on how much is read.
struct Allowance {
    view: View,
    /// The remainder of [`ALLOWANCE`]. At 0 the result is incomplete and must be discarded.
    left: Arc<AtomicUsize>,
    until: Instant,
}

impl Allowance {
    fn charge(&self, used: usize) -> Result<()> {
        let in_time = Instant::now() < self.until;
        let left = if in_time { self.left.load(Ordering::Relaxed).saturating_sub(used) } else { 0 };
        self.left.store(left, Ordering::Relaxed);
        if left == 0 { Err(Error::Unexpected("the search continues on another thread".into())) } else { Ok(()) }
    }

    fn charge_range(&self, read: Result<Vec<(Bytes, Bytes)>>) -> Result<Vec<(Bytes, Bytes)>> {
        let pairs = read?;
        self.charge(pairs.iter().map(|(_, value)| cost(value)).sum()).map(|()| pairs)
    }
}

/// The cost of a record, which grows with its size.
fn cost(value: &Bytes) -> usize {
    1 + (value.len() >> 10)
}

impl Source for Allowance {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let found = Source::get(&self.view, key)?;
        self.charge(found.as_ref().map_or(1, cost)).map(|()| found)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.charge_range(Source::range(&self.view, start, end, limit.min(ALLOWANCE)))
    }

    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.charge_range(Source::range_back(&self.view, start, end, limit.min(ALLOWANCE)))
    }

    fn fault(&self, fault: Fault) -> Error {
        self.view.fault(fault)
    }

    fn check(&self) -> Result<()> {
        self.charge(1)?;
        View::check(&self.view)
    }

    fn committed(&self) -> Option<Arc<dyn Source>> {
        Source::committed(&self.view)
    }

    fn present(&self) -> Option<&View> {
        self.view.present()
    }

    fn searched(&self, collection: &str, plan: &Explanation) {
        self.view.searched(collection, plan);
    }

    fn cache(&self, scope: ScopeId) -> Option<ScopeCache> {
        self.view.cache(scope)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    /// A store that has a record for every key.
    struct Endless;

    impl Source for Endless {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
            Ok(Some(Bytes::copy_from_slice(key)))
        }

        fn range(&self, _: &[u8], _: Option<&[u8]>, _: usize) -> Result<Vec<(Bytes, Bytes)>> {
            Ok(vec![])
        }

        fn fault(&self, fault: Fault) -> Error {
            Error::Unexpected(fault.to_string())
        }
    }

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(60)
    }

    /// Reads until `stop` is set or the search may not go on.
    fn read(search: &Search, stop: &AtomicBool, reads: &AtomicUsize) -> Result<()> {
        let view = search.view(View::new(1, Box::new(Endless)));
        while !stop.load(Relaxed) {
            Source::get(&view, b"key")?;
            reads.fetch_add(1, Relaxed);
        }
        Ok(())
    }

    #[tokio::test]
    async fn endless_searches_yield_to_other_searches() {
        let searches = Searches::with_cpus(2);
        let stop = AtomicBool::new(false);
        let ada = AtomicUsize::new(0);
        let bob = AtomicUsize::new(0);
        let mut ada_searches = Vec::new();
        for _ in 0..limits::QUERIES_PER_PRINCIPAL {
            ada_searches.push(searches.begin(Purpose::Read, "ada", soon()).await.unwrap());
        }
        let too_many = searches.begin(Purpose::Read, "ada", Instant::now() + Duration::from_millis(1)).await;
        assert!(matches!(too_many, Err(Error::DeadlineExceeded { .. })));
        let change = searches.begin(Purpose::Change, "ada", Instant::now() + Duration::from_millis(1)).await;
        assert!(change.is_ok(), "changes do not wait for what is read");
        let bob_search = searches.begin(Purpose::Read, "bob", soon()).await.unwrap();
        let stop = &stop;
        let ada = &ada;
        let bob = &bob;
        std::thread::scope(|threads| {
            for search in &ada_searches {
                threads.spawn(move || read(search, stop, ada).unwrap());
            }
            while ada.load(Relaxed) == 0 || !searches.cpus.has_waiters() {
                std::thread::sleep(SHORT);
            }
            threads.spawn(|| read(&bob_search, stop, bob).unwrap());
            // These are more reads than the initial period allows: bob has had a CPU, and then ada again.
            let mut before = (0, 0);
            for _ in 0..5 {
                while bob.load(Relaxed) <= before.0 || ada.load(Relaxed) <= before.1 {
                    std::thread::sleep(SHORT);
                }
                before = (bob.load(Relaxed), ada.load(Relaxed));
                std::thread::sleep(SLICE);
            }
            stop.store(true, Relaxed);
        });
    }

    #[tokio::test]
    async fn a_search_ends_when_nobody_waits_for_it() {
        let searches = Searches::with_cpus(2);
        let search = searches.begin(Purpose::Read, "ada", soon()).await.unwrap();
        let guard = search.cancel_on_drop();
        let never = AtomicBool::new(false);
        let reads = AtomicUsize::new(0);
        std::thread::scope(|threads| {
            let reading = threads.spawn(|| read(&search, &never, &reads));
            while reads.load(Relaxed) == 0 {
                std::thread::yield_now();
            }
            drop(guard);
            assert!(reading.join().unwrap().is_err());
        });
    }

    #[test]
    fn an_inline_search_is_offloaded_for_its_work_and_not_for_a_short_cpu_wait() {
        let clock = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let _entered = clock.enter();
        let runs_inline = |reads: usize, checks: usize, delay: Duration| {
            let search = |view: &View| {
                clock.block_on(tokio::time::advance(delay));
                (0..reads).try_for_each(|_| Source::get(view, b"key").map(drop))?;
                (0..checks).try_for_each(|_| view.check())
            };
            try_inline(&View::new(1, Box::new(Endless)), search).is_some()
        };
        assert!(runs_inline(100, 100, 10 * SHORT));
        assert!(!runs_inline(ALLOWANCE, 0, Duration::ZERO) && !runs_inline(1, ALLOWANCE, Duration::ZERO));
        assert!(!runs_inline(1, 0, STALLED));
    }
}
