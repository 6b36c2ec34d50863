//! The audit trail (audit log): queues this node's audit entries, and writes them to the Raft log.
//!
//! Each audited call carries a [`PendingEntry`]. If the call changes something, its entry is written by the same
//! transaction (`super::change`). Everything else (reads, calls without effect, refusals) is queued here by the node
//! that served the call, and proposed to the leader in batches. Auditing a read this way costs a small part of a write.
//! A batch has a number for deduplication: its transaction does nothing if a batch with that number was applied
//! already. So it can be proposed again until a response arrives.
//!
//! **Reads do not wait for the trail**, unless `reads = "sync"` demands it. Otherwise a follower without a leader would
//! have to stop serving stale reads. Entries wait in a bounded queue; if it is full, further entries are only counted,
//! and the trail shows their number. A node that is killed loses its queued entries, about a second of reads.
//!
//! **Refusals** cost the caller nothing, so anybody could flood the trail with them. A few per caller are recorded
//! individually, and the rest only as a count.

use std::{
    collections::BTreeMap,
    fmt, mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use meshstore_api::{
    Error, Result,
    error::Cause,
    model::{
        ReadMode,
        audit::{Entry, Outcome, Reads, Rules},
        features,
    },
    redact,
};
use meshstore_domain::audit::{self, Chain};
use meshstore_node::Node;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout, timeout_at},
};

/// How long entries are collected for a batch, and how many entries cause a batch to be proposed immediately.
const BATCH_DELAY: Duration = Duration::from_secs(1);
const BATCH_ENTRIES: usize = 1_000;
/// An entry that has waited longer than this many milliseconds may have missed an erasure of the trail.
const LATE_MS: u64 = 2_000;
/// Length of the queue.
const MAX_QUEUED: usize = 50_000;
/// How many refusals per caller are recorded individually in each time window.
const MAX_REFUSALS: u32 = 10;
const WINDOW: Duration = Duration::from_secs(10);
/// The maximum number of callers whose refusals are counted separately.
const MAX_CALLERS: usize = 1_000;
/// Timeout of one attempt to propose a batch, and the pause after a failed one.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long a stopping node tries to write its queued entries.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// The operation name of entries that stand for several operations.
const LEFT_OUT: &str = "left-out";

/// The audit entry of a call in flight. Clones share the same state.
#[derive(Clone)]
pub struct PendingEntry(Arc<EntryState>);

struct EntryState {
    entry: Entry,
    begun_ms: u64,
    written: AtomicBool,
    /// The trail on which the entry is queued if no change writes it.
    trail: Trail,
}

impl fmt::Debug for PendingEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PendingEntry").field(&self.0.entry).finish()
    }
}

impl PendingEntry {
    /// The entry, as far as it is known before the call ends.
    pub(crate) fn entry(&self) -> &Entry {
        &self.0.entry
    }

    /// Marks the entry as written to the trail.
    pub(crate) fn mark_written(&self) {
        self.0.written.store(true, Relaxed);
    }

    /// Queues the entry as failed, because the transaction that was to write it was abandoned.
    pub(crate) fn audit_as_failed(&self) {
        let EntryState { entry, begun_ms, trail, .. } = self.0.as_ref();
        trail.enqueue(Entry { at_ms: *begun_ms, outcome: Outcome::Failed, allowed_by: String::new(), ..entry.clone() });
    }
}

/// The result of a call, for its audit entry.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallResult {
    /// Whether it succeeded, and if not, why.
    pub outcome: Outcome,
    /// How many items it returned.
    pub count: u64,
    /// The revision that it read; 0: none.
    pub revision: u64,
}

/// The entries that a node has yet to write. Clones share the same queue.
#[derive(Clone)]
pub struct Trail(Arc<Shared>);

struct Shared {
    rules: Rules,
    queue: Mutex<Queue>,
    /// Signals that the queue has become non-empty, and that it holds a full batch.
    not_empty: Notify,
    batch_full: Notify,
    /// How many entries have been written since the start.
    written_count: watch::Sender<u64>,
    /// The number of this node's next batch. Locked while batches are proposed.
    numbering: tokio::sync::Mutex<Option<BatchNumber>>,
}

#[derive(Default)]
struct Queue {
    entries: Vec<Entry>,
    /// How many entries were queued since the start, including those that have left the queue.
    count: u64,
    /// The number of entries that were dropped because the queue was full.
    dropped: u64,
    /// Recent refusals, by service and principal.
    refusals: BTreeMap<(String, String), RefusalWindow>,
}

/// Identifies a batch of entries across restarts.
#[derive(Clone, Copy)]
struct BatchNumber {
    /// A revision that was read after this node started.
    epoch: u64,
    number: u64,
}

/// Recent refusals of one caller.
struct RefusalWindow {
    since: Instant,
    written: u32,
    /// The number of refusals that were only counted, and the last of them.
    left_out: u64,
    last: Entry,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code panics while it holds one of these locks, and none leaves a partial update.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Queue {
    /// Whether a refusal is recorded on its own. Otherwise it is counted.
    fn admits(&mut self, entry: &Entry) -> bool {
        let mut caller = (entry.service.clone(), entry.principal.clone());
        if self.refusals.len() >= MAX_CALLERS && !self.refusals.contains_key(&caller) {
            caller = Default::default();
        }
        let (service, principal) = caller.clone();
        let new = || RefusalWindow { since: Instant::now(), written: 0, left_out: 0, last: Entry::default() };
        let window = self.refusals.entry(caller).or_insert_with(new);
        if window.written < MAX_REFUSALS {
            window.written += 1;
            return true;
        }
        window.left_out += 1;
        window.last = Entry { service, principal, outcome: entry.outcome, ..Entry::default() };
        false
    }

    /// Adds summary entries for the refusals that were only counted, once their window is over, and for entries that
    /// were dropped because the queue was full.
    fn add_summaries(&mut self, node: u64, at_ms: u64, is_final: bool) {
        let is_expired = |window: &RefusalWindow| is_final || window.since.elapsed() >= WINDOW;
        let closed_windows: Vec<RefusalWindow> =
            self.refusals.extract_if(.., |_, window| is_expired(window)).map(|(_, one)| one).collect();
        for RefusalWindow { left_out, last, .. } in closed_windows.into_iter().filter(|window| window.left_out > 0) {
            let Entry { service, principal, outcome, .. } = last;
            let operation = LEFT_OUT.into();
            let count = left_out;
            self.push(Entry { at_ms, service, principal, operation, count, outcome, ..Entry::default() });
        }
        if self.dropped > 0 && self.entries.len() < MAX_QUEUED {
            let principal = format!("node/{node}");
            let operation = LEFT_OUT.into();
            let count = mem::take(&mut self.dropped);
            self.push(Entry { at_ms, principal, operation, count, ..Entry::default() });
        }
    }

    fn push(&mut self, entry: Entry) {
        self.entries.push(entry);
        self.count += 1;
    }
}

impl Trail {
    /// Makes an empty trail with the configured rules.
    pub fn new(rules: Rules) -> Self {
        Self(Arc::new(Shared {
            rules,
            queue: Mutex::default(),
            not_empty: Notify::new(),
            batch_full: Notify::new(),
            written_count: watch::Sender::new(0),
            numbering: tokio::sync::Mutex::default(),
        }))
    }

    /// Begins the audit entry of a call; `None` if the call is not audited. `changes`: whether the call may change something.
    pub fn begin_entry(&self, node: &Node, changes: bool, entry: impl FnOnce() -> Entry) -> Option<PendingEntry> {
        let Rules { on, reads, .. } = self.0.rules;
        let is_audited = on && (changes || reads != Reads::Off);
        let state = || EntryState {
            entry: entry(),
            begun_ms: node.wall_ms(),
            written: AtomicBool::new(false),
            trail: self.clone(),
        };
        is_audited.then(|| PendingEntry(Arc::new(state())))
    }

    /// Completes the audit entry of a call. If the response may only be sent once the entry is written, waits for that.
    ///
    /// Errors: `Unavailable` if the entry had to be written first, and could not be in time.
    pub async fn end_entry(
        &self,
        node: &Node,
        pending: PendingEntry,
        result: CallResult,
        deadline: Instant,
    ) -> Result<()> {
        let PendingEntry(state) = pending;
        if state.written.load(Relaxed) {
            return Ok(());
        }
        let CallResult { outcome, count, revision } = result;
        let allowed_by = if outcome == Outcome::Done { state.entry.allowed_by.clone() } else { String::new() };
        let entry = Entry { at_ms: node.wall_ms(), outcome, count, revision, allowed_by, ..state.entry.clone() };
        let succeeded = outcome == Outcome::Done;
        if !succeeded && !lock(&self.0.queue).admits(&entry) {
            return Ok(());
        }
        let number = self.enqueue(entry);
        if !succeeded || self.0.rules.reads != Reads::Sync {
            return Ok(());
        }
        let unwritten = || {
            Error::unavailable(
                Cause::Other,
                "the read could not be recorded in the audit trail, so its result is withheld",
            )
        };
        let mut written_count = self.0.written_count.subscribe();
        let number = number.ok_or_else(unwritten)?;
        let written = timeout_at(deadline, written_count.wait_for(|written_count| *written_count >= number)).await;
        written.map_err(|_| unwritten())?.map(drop).map_err(|_| unwritten())
    }

    /// Queues an entry that belongs to no call.
    pub(crate) fn add(&self, entry: Entry) {
        if self.0.rules.on {
            self.enqueue(entry);
        }
    }

    /// Adds an entry to the queue. Returns its number; `None` if the queue is full.
    fn enqueue(&self, entry: Entry) -> Option<u64> {
        let (number, queued) = {
            let mut queue = lock(&self.0.queue);
            let has_capacity = queue.entries.len() < MAX_QUEUED;
            if has_capacity {
                queue.push(entry);
            } else {
                queue.dropped += 1;
            }
            (has_capacity.then_some(queue.count), queue.entries.len())
        };
        if queued == 1 {
            self.0.not_empty.notify_one();
        }
        if queued == BATCH_ENTRIES {
            self.0.batch_full.notify_one();
        }
        number
    }

    fn queued(&self) -> usize {
        lock(&self.0.queue).entries.len()
    }

    /// Writes queued entries to the trail for as long as the node runs.
    pub async fn run(self, node: Node) {
        loop {
            self.wait_for_batch().await;
            let mut numbering = self.0.numbering.lock().await;
            lock(&self.0.queue).add_summaries(node.id(), node.wall_ms(), false);
            self.write_batch(&node, &mut numbering).await;
        }
    }

    /// Waits until a batch is due. Entries that arrived while the last batch was being proposed also wait for the batch
    /// delay, since a busy node always has some.
    async fn wait_for_batch(&self) {
        // The timeout makes sure that counted refusals are written even if no more calls arrive.
        self.wait_for_entries(1, &self.0.not_empty, WINDOW).await;
        if self.0.rules.reads != Reads::Sync {
            self.wait_for_entries(BATCH_ENTRIES, &self.0.batch_full, BATCH_DELAY).await;
        }
    }

    /// Waits until `count` entries are queued, which `signal` announces, but no longer than `max_wait`.
    async fn wait_for_entries(&self, count: usize, signal: &Notify, max_wait: Duration) {
        let until = Instant::now() + max_wait;
        while self.queued() < count && timeout_at(until, signal.notified()).await.is_ok() {}
    }

    /// Writes the remaining entries when the node stops.
    pub async fn finish(&self, node: &Node) {
        if timeout(SHUTDOWN_TIMEOUT, self.flush(node)).await.is_err() {
            let left = self.queued();
            tracing::warn!(left, "the last operations could not be recorded in the audit trail");
        }
    }

    /// Writes all queued entries, and the counts of refusals even if their window is not over.
    async fn flush(&self, node: &Node) {
        let mut numbering = self.0.numbering.lock().await;
        lock(&self.0.queue).add_summaries(node.id(), node.wall_ms(), true);
        while self.queued() > 0 {
            self.write_batch(node, &mut numbering).await;
        }
    }

    /// Writes the oldest entries, if there are any.
    async fn write_batch(&self, node: &Node, numbering: &mut Option<BatchNumber>) {
        let mut batch = self.next_batch();
        if !batch.is_empty() {
            self.propose(node, numbering, &mut batch).await;
            self.remove_written(batch.len());
        }
    }

    fn next_batch(&self) -> Vec<Entry> {
        lock(&self.0.queue).entries.iter().take(BATCH_ENTRIES).cloned().collect()
    }

    fn remove_written(&self, count: usize) {
        let mut queue = lock(&self.0.queue);
        queue.entries.drain(..count);
        self.0.written_count.send_replace(queue.count - queue.entries.len() as u64);
    }

    /// Proposes a batch until it is in the trail.
    async fn propose(&self, node: &Node, numbering: &mut Option<BatchNumber>, batch: &mut [Entry]) {
        loop {
            let deadline = Instant::now() + PROPOSAL_TIMEOUT;
            let attempt = async {
                let BatchNumber { epoch, number } = match *numbering {
                    Some(numbering) => numbering,
                    None => *numbering
                        .insert(BatchNumber { epoch: Self::numbering_epoch(node, deadline).await?, number: 1 }),
                };
                if batch.iter().any(|entry| node.wall_ms().saturating_sub(entry.at_ms) > LATE_MS) {
                    let (view, _) = node.read(ReadMode::Linearizable, None, deadline).await?;
                    audit::erase::redact_late(&view, batch)?;
                }
                let number = u128::from(epoch) << 64 | u128::from(number);
                let chain = if node.has_level(features::CHAIN_OF_READS)? { Chain::Reads } else { Chain::Changes };
                node.propose_at_leader(audit::record_batch(node.id(), number, chain, batch), deadline).await
            };
            match attempt.await {
                Ok(()) => break,
                Err(error @ (Error::InvalidArgument { .. } | Error::Refused(_))) => {
                    tracing::error!(
                        error = redact::error(&error),
                        operations = batch.len(),
                        "the audit trail cannot record these operations"
                    );
                    break;
                }
                Err(error) => tracing::debug!(%error, "operations are waiting to be recorded in the audit trail"),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        if let Some(BatchNumber { number, .. }) = numbering {
            *number += 1;
        }
    }

    /// A revision greater than any that this node used to number batches before its last start.
    async fn numbering_epoch(node: &Node, deadline: Instant) -> Result<u64> {
        let revision = async || Ok::<_, Error>(node.read(ReadMode::Linearizable, None, deadline).await?.0.revision());
        // A batch from before the restart may still be in flight, numbered with the same revision that is read now.
        // Proposing an empty batch raises the revision, whichever of the two is applied first.
        let empty = audit::record_batch(node.id(), u128::from(revision().await?) << 64, Chain::Changes, &[]);
        node.propose_at_leader(empty, deadline).await?;
        revision().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(principal: &str) -> Entry {
        Entry { principal: principal.into(), outcome: Outcome::Denied, ..Entry::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_beyond_the_limit_are_counted_instead_of_audited() {
        let mut queue = Queue::default();
        let admitted =
            |queue: &mut Queue, principal: &str| (0..30).filter(|_| queue.admits(&refusal(principal))).count();
        assert_eq!(admitted(&mut queue, "person/ada"), 10);
        assert_eq!(admitted(&mut queue, "person/bob"), 10);
        queue.add_summaries(1, 5, false);
        assert!(queue.entries.is_empty(), "it is still being counted");
        tokio::time::advance(WINDOW).await;
        queue.add_summaries(1, 5, false);
        let fields = |entry: &Entry| (entry.principal.clone(), entry.operation.clone(), entry.count, entry.outcome);
        let expected =
            ["person/ada", "person/bob"].map(|principal| (principal.into(), LEFT_OUT.into(), 20, Outcome::Denied));
        assert_eq!(queue.entries.iter().map(fields).collect::<Vec<_>>(), expected);
        assert_eq!(admitted(&mut queue, "person/ada"), 10);
    }

    #[test]
    fn refusals_of_callers_beyond_the_limit_are_counted_together() {
        let mut queue = Queue::default();
        for n in 0..2 * MAX_CALLERS {
            queue.admits(&refusal(&format!("person/{n}")));
        }
        assert_eq!(queue.refusals.len(), MAX_CALLERS + 1);
        queue.dropped = 3;
        queue.add_summaries(7, 5, true);
        let counts: Vec<u64> = queue.entries.iter().map(|entry| entry.count).collect();
        assert_eq!(counts, [MAX_CALLERS as u64 - u64::from(MAX_REFUSALS), 3]);
        assert_eq!((queue.entries[1].principal.as_str(), queue.count), ("node/7", 2));
    }

    /// The batch sizes for this many reads, at ten reads per millisecond, if a proposal takes 5 ms.
    async fn batches(reads: Reads, count: usize) -> Vec<usize> {
        let trail = Trail::new(Rules { on: true, reads, keep_ms: 0, keep_bytes: 0 });
        let reading = async {
            for _ in 0..count / 10 {
                assert!((0..10).all(|_| trail.enqueue(Entry::default()).is_some()));
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let writing = async {
            let mut sizes = Vec::new();
            while sizes.iter().sum::<usize>() < count {
                trail.wait_for_batch().await;
                let size = trail.next_batch().len();
                tokio::time::sleep(Duration::from_millis(5)).await;
                trail.remove_written(size);
                sizes.push(size);
            }
            sizes
        };
        tokio::join!(reading, writing).1
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_node_writes_full_batches_unless_reads_wait_for_them() {
        assert_eq!(batches(Reads::Batched, 3_500).await, [1_000, 1_000, 1_000, 500]);
        assert!(batches(Reads::Sync, 3_500).await.iter().all(|size| (1..=100).contains(size)));
    }
}
