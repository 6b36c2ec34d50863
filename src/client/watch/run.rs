//! A running watch: it chooses the node to follow, resumes at another node after a failure, and turns messages into events.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use meshstore_api::{
    Error, Result,
    error::Cause,
    model::{
        ReadMode, millis,
        watch::{Change, Start, Target, WatchMessage, WatchRequest},
    },
    proto::{error_from_status, status::is_endpoint_error},
};
use tokio::time::{Instant, timeout_at};

use super::{
    Event,
    resync::{DeliveredKeys, Merge},
    stream::{OpenError, Opening, Stream, fail, open},
};
use crate::{
    Client,
    transport::{
        endpoints::{Endpoint, Preference, best_endpoint},
        failures::{FailedAttempts, FailureKind},
    },
};

/// The watch switches to another node, if there is one, when its node's data is at least this old.
const STALE_MS: u64 = 10_000;
/// How long a stream must have been open before the watch leaves it because of stale data.
const MIN_STREAM_AGE: Duration = Duration::from_secs(10);
/// How late a progress message may be before the node is considered dead.
const PROGRESS_GRACE: Duration = Duration::from_secs(5);
/// Limit on consecutive restarts of reading the current content after `ViewTooOld`.
const MAX_RESTARTS: u32 = 10;

/// What the watch is receiving at the moment.
#[derive(Debug)]
enum Phase {
    /// The current content.
    Content {
        merge: Merge,
        /// Whether it is compared with what was delivered, and reported as differences.
        resync: bool,
    },
    /// Live changes.
    Changes,
}

/// The search for a node with which the watch can continue.
#[derive(Default)]
struct Failover {
    /// Failed attempts and restarts, for the backoff.
    failures: u32,
    /// How many times reading the current content was restarted.
    restarts: u32,
    /// The failed attempts, by address.
    failed_attempts: FailedAttempts,
    /// The addresses of nodes that no longer have the changes after the watch's revision.
    compacted_addresses: Vec<String>,
    /// The first `NoLongerCovered` error.
    first_compacted: Option<FirstError>,
    /// The first `TooStale` error: a node's data was older than the read mode allows.
    too_stale: Option<FirstError>,
}

/// The first error of its kind during a failover. From then on, other nodes are tried for as long as a call may take.
struct FirstError {
    occurred_at: Instant,
    error: Error,
}

/// A running watch; see [`Client::watch`].
pub struct Watch {
    client: Client,
    request: WatchRequest,
    /// A node that has sent nothing for this long is considered dead.
    idle_timeout: Duration,
    /// All changes up to this revision have been delivered.
    revision: u64,
    delivered: DeliveredKeys,
    /// Whether any node has accepted the watch. From then on, lost history leads to a resync instead of an error.
    started: bool,
    stream: Option<Stream>,
    opening: Option<Opening>,
    phase: Phase,
    failover: Failover,
    /// The changes received so far of a transaction that comes in several messages.
    partial_changes: Vec<Change>,
    /// Events that `next` has yet to return.
    ready: VecDeque<Event>,
    /// The error that ended the watch.
    fatal_error: Option<Error>,
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch")
            .field("target", &self.request.target)
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}

impl Watch {
    /// A watch that is not connected yet.
    fn new(client: Client, request: WatchRequest, max_key_bytes: usize) -> Self {
        let phase = match request.start {
            Start::Current => Phase::Content { merge: Merge::default(), resync: false },
            Start::Now | Start::After(_) => Phase::Changes,
        };
        Self {
            idle_timeout: Duration::from_millis(request.progress_ms).saturating_mul(3).saturating_add(PROGRESS_GRACE),
            delivered: DeliveredKeys::new(max_key_bytes, request.start == Start::Current),
            revision: 0,
            started: false,
            stream: None,
            opening: None,
            phase,
            failover: Failover::default(),
            partial_changes: Vec::new(),
            ready: VecDeque::new(),
            fatal_error: None,
            client,
            request,
        }
    }

    /// Starts a watch, and returns once a node has responded. `max_key_bytes` bounds the delivered keys that it remembers.
    pub(super) async fn start(client: Client, request: WatchRequest, max_key_bytes: usize) -> Result<Self> {
        let mut watch = Self::new(client, request, max_key_bytes);
        let budget = watch.client.deadline;
        let deadline = Instant::now() + budget;
        while !watch.started {
            if let Some(error) = watch.fatal_error.take() {
                return Err(error);
            }
            if timeout_at(deadline, watch.step()).await.is_err() {
                return Err(watch.deadline_exceeded(budget));
            }
        }
        // Refreshes the list of members, so that the watch knows where to continue after a failure.
        watch.client.shared.spawn_member_refresh();
        Ok(watch)
    }

    /// The error if the watch could not start in time. `NoLongerCovered` from one node is more useful than the timeouts of
    /// others, so it is preferred.
    fn deadline_exceeded(self, budget: Duration) -> Error {
        if let Some(FirstError { error, .. }) = self.failover.first_compacted {
            return error;
        }
        let waiting_for = match &self.failover.failed_attempts {
            failed_attempts if failed_attempts.is_empty() => "the watch to begin".into(),
            failed_attempts => format!("the watch to begin ({} attempts: {failed_attempts})", self.failover.failures),
        };
        let deadline_ms = millis(budget);
        Error::DeadlineExceeded { cause: Cause::Other, deadline_ms, waiting_for, may_have_applied: false }
    }

    /// Waits for the next event, and keeps reconnecting while the cluster is unreachable. Cancel-safe: no event is lost if the
    /// future is dropped.
    ///
    /// Errors: those that no other node can resolve, such as `PermissionDenied`; `TooStale` if the read mode has a maximum age, and
    /// no node was that fresh for as long as a call may take. The watch has then ended.
    pub async fn next(&mut self) -> Result<Event> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Ok(event);
            }
            if let Some(error) = &self.fatal_error {
                return Err(error.clone());
            }
            self.step().await;
        }
    }

    /// All changes up to this revision have been returned or are ready to be. Another watch can continue after it.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Connects, or processes one message.
    async fn step(&mut self) {
        let Some(stream) = &mut self.stream else { return self.connect().await };
        let message = match timeout_at(stream.last_message_at + self.idle_timeout, stream.messages.message()).await {
            Ok(Ok(Some(message))) => WatchMessage::try_from(message),
            Ok(Ok(None)) => Err(Error::Unknown("the node ended the watch".into())),
            Ok(Err(status)) => Err(error_from_status(&status)),
            Err(_) => Err(Error::Unknown(format!("{} sent nothing for too long", stream.endpoint.address))),
        };
        stream.last_message_at = Instant::now();
        match message.and_then(|message| check_freshness(message, self.request.mode)) {
            Ok(message) => self.on_message(message),
            Err(error) => {
                let endpoint = Arc::clone(&stream.endpoint);
                // Not awaited here, where the error would be lost if the caller dropped this future.
                self.opening = Some(Box::pin(fail(self.client.clone(), endpoint, error, stream.opened_at)));
                self.stream = None;
            }
        }
    }

    /// Waits for the stream that is being opened, or starts to open one.
    async fn connect(&mut self) {
        if self.opening.is_none() {
            let Some(endpoint) = self.next_endpoint() else { return self.on_history_lost() };
            let start = match &self.phase {
                Phase::Content { .. } => Start::Current,
                Phase::Changes if self.started => Start::After(self.revision),
                Phase::Changes => self.request.start,
            };
            let mut request = WatchRequest { start, ..self.request.clone() };
            if self.started && start == Start::Current {
                // The content must not be older than what was already delivered.
                request.mode = ReadMode::Linearizable;
            }
            let timeouts = self.failover.failed_attempts.timeouts();
            self.opening =
                Some(Box::pin(open(self.client.clone(), endpoint, request, self.failover.failures, timeouts)));
        }
        let Some(opening) = &mut self.opening else { return };
        let opened = opening.await;
        self.opening = None;
        match opened {
            Ok(stream) => self.stream = Some(stream),
            Err(OpenError { endpoint, error }) => self.on_error(&endpoint, error),
        }
    }

    /// The endpoints at which the watch may continue.
    fn endpoints(&self) -> Vec<Arc<Endpoint>> {
        self.client.pin.clone().map_or_else(|| self.client.shared.endpoints.all(), |pinned| vec![pinned])
    }

    /// The endpoint to try next. `None` if no node has the changes, or those that did not respond have been waited for long
    /// enough.
    fn next_endpoint(&self) -> Option<Arc<Endpoint>> {
        let Failover { failed_attempts, compacted_addresses, first_compacted, .. } = &self.failover;
        if first_compacted.as_ref().is_some_and(|first| first.occurred_at.elapsed() >= self.client.deadline) {
            return None;
        }
        let candidates: Vec<_> =
            self.endpoints().into_iter().filter(|endpoint| !compacted_addresses.contains(&endpoint.address)).collect();
        let rotation = usize::try_from(self.client.shared.jitter.next() % 1_024).unwrap_or_default();
        best_endpoint(&candidates, &Preference::Nearest, failed_attempts, rotation)
    }

    /// Decides after an error whether and how the watch continues.
    fn on_error(&mut self, endpoint: &Arc<Endpoint>, error: Error) {
        tracing::debug!(endpoint = endpoint.address, %error, "a watch was interrupted");
        self.partial_changes.clear();
        let endpoints = self.endpoints();
        let failover = &mut self.failover;
        match &error {
            Error::NoLongerCovered { .. } => {
                failover.compacted_addresses.push(endpoint.address.clone());
                failover
                    .first_compacted
                    .get_or_insert_with(|| FirstError { occurred_at: Instant::now(), error: error.clone() });
            }
            // The node says that a revision that was already delivered does not exist yet, so the cluster was restored to another
            // history.
            Error::InvalidArgument { field, .. } if field == "after_revision" && self.started => return self.reset(),
            Error::ViewTooOld { .. } if failover.restarts < MAX_RESTARTS => {
                failover.restarts += 1;
                failover.failures += 1;
            }
            error if error.is_retryable() || is_endpoint_error(error) => {
                failover.failures += 1;
                // For an interrupted stream it is not known whether it ran out of time; it is counted as if it had.
                let kind =
                    if matches!(error, Error::Unknown(_)) { FailureKind::TimedOut } else { FailureKind::Rejected };
                failover.failed_attempts.record(&endpoint.address, error, kind);
                if failover.failed_attempts.all_misconfigured(&endpoints) {
                    self.fatal_error = Some(error.clone());
                }
                if matches!(error, Error::TooStale { .. }) {
                    failover
                        .too_stale
                        .get_or_insert_with(|| FirstError { occurred_at: Instant::now(), error: error.clone() });
                }
                if let Some(too_stale) =
                    failover.too_stale.take_if(|first| first.occurred_at.elapsed() >= self.client.deadline)
                {
                    self.fatal_error = Some(too_stale.error);
                }
            }
            error => self.fatal_error = Some(error.clone()),
        }
        if let Phase::Content { merge, resync } = &mut self.phase {
            let partly_delivered = merge.restart();
            // Part of the content has been delivered. From here on only the differences from it are reported.
            if partly_delivered && !*resync {
                *resync = true;
                self.ready.push_back(Event::Reset { after: self.revision, complete: self.delivered.is_complete() });
            }
        }
    }

    /// Handles the case that no node has the changes: a running watch resyncs, and one that has not started fails.
    fn on_history_lost(&mut self) {
        if self.started {
            return self.reset();
        }
        let unknown = || Error::unavailable(Cause::Unreachable, "no endpoint is known");
        self.fatal_error = Some(self.failover.first_compacted.take().map_or_else(unknown, |first| first.error));
    }

    /// Continues by comparing the current content with what was delivered.
    fn reset(&mut self) {
        if self.request.target == Target::Topology {
            // The topology keeps its whole history, so that is delivered again from the beginning.
            tracing::warn!(after = self.revision, "restarting a watch of the topology: its history was replaced");
            self.ready.push_back(Event::Reset { after: self.revision, complete: true });
            self.revision = 0;
            self.failover = Failover::default();
            return;
        }
        tracing::warn!(
            after = self.revision,
            "no node has all changes since this revision: a watch compares the current content instead"
        );
        self.ready.push_back(Event::Reset { after: self.revision, complete: self.delivered.is_complete() });
        self.phase = Phase::Content { merge: Merge::since(self.revision), resync: true };
        self.failover = Failover::default();
    }

    fn on_message(&mut self, message: WatchMessage) {
        if !matches!(message, WatchMessage::Started { .. }) {
            // A node that sends events is healthy, so the failover is over.
            self.failover = Failover { restarts: self.failover.restarts, ..Failover::default() };
        }
        match message {
            WatchMessage::Started { revision, .. } => {
                if !self.started && matches!(self.phase, Phase::Changes) {
                    self.revision = revision;
                }
                // An open stream does not end the failover yet: the node may still be unable to send anything.
                self.started = true;
            }
            WatchMessage::Content { revision, records, last } => self.on_content(revision, records, last),
            WatchMessage::Changes { revision, changes, more } => self.on_changes(revision, changes, more),
            WatchMessage::Progress { revision, age_ms } => {
                self.revision = self.revision.max(revision);
                self.ready.push_back(Event::Progress { revision: self.revision });
                self.leave_if_stale(age_ms);
            }
        }
        self.client.shared.observe_revision(self.revision);
    }

    fn on_content(&mut self, revision: u64, records: Vec<Change>, last: bool) {
        let Phase::Content { merge, resync } = &mut self.phase else { return };
        let resynced = *resync;
        let changes = self.delivered.difference(merge, &self.request.target, records, last);
        if !changes.is_empty() {
            self.ready.push_back(match resynced {
                true => Event::Changes { revision, changes, resynced },
                false => Event::Content { revision, records: changes },
            });
        }
        if last {
            self.phase = Phase::Changes;
            self.revision = revision;
            self.failover.restarts = 0;
            self.ready.push_back(Event::Current { revision });
        }
    }

    fn on_changes(&mut self, revision: u64, mut changes: Vec<Change>, more: bool) {
        // Skips what was already delivered, whatever the node sends.
        if revision <= self.revision {
            return;
        }
        self.partial_changes.append(&mut changes);
        if more {
            return;
        }
        let changes = std::mem::take(&mut self.partial_changes);
        self.delivered.track(&changes);
        self.revision = revision;
        self.ready.push_back(Event::Changes { revision, changes, resynced: false });
    }

    /// Switches away from a node with stale data: a partitioned node does not receive new changes, and may not notice.
    fn leave_if_stale(&mut self, age_ms: u64) {
        let has_alternatives = self.client.pin.is_none() && self.client.shared.endpoints.all().len() > 1;
        if !has_alternatives || age_ms < STALE_MS {
            return;
        }
        if let Some(stream) = self.stream.take_if(|stream| stream.opened_at.elapsed() >= MIN_STREAM_AGE) {
            let error = Error::unavailable(Cause::Other, "its data is too old");
            self.failover.failed_attempts.record(&stream.endpoint.address, &error, FailureKind::Rejected);
        }
    }
}

/// Passes on a message, unless it says that the node's data is older than the read mode allows. The node does not check that if the
/// stream was opened with a linearizable read of the content. Errors: `TooStale`.
fn check_freshness(message: WatchMessage, mode: ReadMode) -> Result<WatchMessage> {
    if let WatchMessage::Progress { age_ms, .. } = &message
        && let ReadMode::Stale(max_age) = mode
    {
        let max_age_ms = millis(max_age);
        if *age_ms > max_age_ms {
            return Err(Error::TooStale { age_ms: *age_ms, max_age_ms });
        }
    }
    Ok(message)
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::watch::{Changed, Keys, Target};

    use super::{super::resync::testing::record, *};

    fn watch(start: Start) -> Watch {
        let client = Client::builder().endpoints(["a:1", "b:1", "c:1"]).seed(1).connect_lazy().unwrap();
        let target = Target::Config(Keys::All);
        let request = WatchRequest { target, start, mode: client.mode, progress_ms: 100, previous: true };
        Watch::new(client, request, 1 << 20)
    }

    fn deletion(key: &str) -> Change {
        Change::Config(Changed { key: key.into(), now: None, before: None })
    }

    fn changes(revision: u64, keys: &[&str], more: bool) -> WatchMessage {
        WatchMessage::Changes { revision, changes: keys.iter().map(|key| record(key, revision)).collect(), more }
    }

    fn events(watch: &mut Watch) -> Vec<Event> {
        watch.ready.drain(..).collect()
    }

    /// Lets the next node that the watch tries fail with this error, and returns its address.
    fn fail_next(watch: &mut Watch, error: Error) -> Option<String> {
        let endpoint = watch.next_endpoint()?;
        watch.on_error(&endpoint, error);
        Some(endpoint.address.clone())
    }

    fn not_covered() -> Error {
        Error::NoLongerCovered { revision: 5, oldest: 9 }
    }

    fn broken() -> Error {
        Error::Unknown("broken".into())
    }

    #[tokio::test]
    async fn an_interrupted_transaction_is_delivered_exactly_once() {
        let mut watch = watch(Start::Now);
        watch.on_message(WatchMessage::Started { node_id: 1, revision: 4 });
        watch.on_message(changes(5, &["a"], false));
        watch.on_message(changes(6, &["b"], true));
        fail_next(&mut watch, broken());
        assert_eq!(watch.revision(), 5);
        watch.on_message(WatchMessage::Started { node_id: 2, revision: 5 });
        watch.on_message(changes(5, &["a"], false));
        watch.on_message(changes(6, &["b"], true));
        watch.on_message(changes(6, &["c"], false));
        let event = |revision, keys: &[&str]| Event::Changes {
            revision,
            changes: keys.iter().map(|key| record(key, revision)).collect(),
            resynced: false,
        };
        assert_eq!(events(&mut watch), [event(5, &["a"]), event(6, &["b", "c"])]);
        watch.on_message(WatchMessage::Progress { revision: 9, age_ms: 0 });
        watch.on_message(WatchMessage::Progress { revision: 7, age_ms: 0 });
        assert_eq!(events(&mut watch), [Event::Progress { revision: 9 }, Event::Progress { revision: 9 }]);
    }

    #[tokio::test]
    async fn every_node_is_tried_before_a_resync() {
        let mut watch = watch(Start::Now);
        watch.on_message(WatchMessage::Started { node_id: 1, revision: 4 });
        watch.on_message(changes(5, &["a", "b"], false));
        events(&mut watch);
        // A node that does not respond is tried again.
        let down = fail_next(&mut watch, broken()).unwrap();
        let mut addresses = Vec::new();
        while addresses.len() < 2 {
            addresses.extend(fail_next(&mut watch, not_covered()));
        }
        assert!(!addresses.contains(&down) && addresses[0] != addresses[1], "{down} {addresses:?}");
        assert_eq!(fail_next(&mut watch, not_covered()), Some(down));
        assert!(watch.next_endpoint().is_none());
        watch.on_history_lost();
        assert_eq!(
            events(&mut watch),
            [Event::Reset { after: 5, complete: false }],
            "its reader may have more from elsewhere"
        );
        watch.on_message(WatchMessage::Started { node_id: 1, revision: 9 });
        watch.on_message(WatchMessage::Content {
            revision: 9,
            records: vec![record("b", 5), record("c", 7)],
            last: true,
        });
        let difference = vec![deletion("a"), record("c", 7)];
        let expected =
            [Event::Changes { revision: 9, changes: difference, resynced: true }, Event::Current { revision: 9 }];
        assert_eq!(events(&mut watch), expected);
        assert!(watch.next_endpoint().is_some());
    }

    #[tokio::test]
    async fn a_node_without_the_history_is_not_tried_again() {
        let mut watch = watch(Start::Now);
        watch.on_message(WatchMessage::Started { node_id: 1, revision: 4 });
        watch.on_message(changes(5, &["a"], false));
        let mut addresses = Vec::new();
        while let Some(address) = fail_next(&mut watch, not_covered()) {
            addresses.push(address);
            assert!(addresses.len() <= 3, "{addresses:?}");
            watch.on_message(WatchMessage::Started { node_id: 1, revision: 5 });
        }
        addresses.sort();
        assert_eq!(addresses, ["a:1", "b:1", "c:1"]);
    }

    #[tokio::test]
    async fn a_watch_fails_to_start_if_no_node_has_the_history() {
        let mut watch = watch(Start::After(5));
        fail_next(&mut watch, broken());
        for _ in 0..3 {
            fail_next(&mut watch, not_covered());
        }
        watch.on_history_lost();
        assert_eq!(watch.fatal_error, Some(not_covered()));
        assert_eq!(watch.next().await, Err(not_covered()));
    }

    #[tokio::test]
    async fn an_unreachable_node_does_not_hide_lost_history() {
        let mut watch = watch(Start::After(5));
        fail_next(&mut watch, not_covered());
        fail_next(&mut watch, not_covered());
        fail_next(&mut watch, broken());
        assert_eq!(watch.deadline_exceeded(Duration::from_secs(5)), not_covered());
    }

    #[tokio::test]
    async fn an_unknown_revision_resets_only_a_running_watch() {
        let unknown = || Error::invalid("after_revision", "5", "must be at most 2");
        let mut running = watch(Start::Now);
        running.on_message(WatchMessage::Started { node_id: 1, revision: 5 });
        fail_next(&mut running, unknown());
        assert_eq!(events(&mut running), [Event::Reset { after: 5, complete: false }]);
        let mut unstarted = watch(Start::After(5));
        fail_next(&mut unstarted, unknown());
        assert_eq!(unstarted.next().await, Err(unknown()));
    }

    #[tokio::test]
    async fn interrupted_content_continues_as_a_resync() {
        let mut watch = watch(Start::Current);
        watch.on_message(WatchMessage::Started { node_id: 1, revision: 4 });
        // Nothing has been delivered yet, so this is not a reset.
        fail_next(&mut watch, broken());
        watch.on_message(WatchMessage::Started { node_id: 2, revision: 4 });
        let page = vec![record("a", 1), record("b", 2)];
        watch.on_message(WatchMessage::Content { revision: 4, records: page.clone(), last: false });
        fail_next(&mut watch, Error::ViewTooOld { revision: 4, oldest: 5 });
        watch.on_message(WatchMessage::Started { node_id: 2, revision: 6 });
        watch.on_message(WatchMessage::Content {
            revision: 6,
            records: vec![record("b", 2), record("c", 6)],
            last: true,
        });
        let difference = vec![deletion("a"), record("c", 6)];
        let expected = [
            Event::Content { revision: 4, records: page },
            Event::Reset { after: 0, complete: true },
            Event::Changes { revision: 6, changes: difference, resynced: true },
            Event::Current { revision: 6 },
        ];
        assert_eq!(events(&mut watch), expected);
        assert_eq!(watch.revision(), 6);
    }

    #[tokio::test]
    async fn the_nearest_node_is_watched_first() {
        let mut watch = watch(Start::Now);
        for (endpoint, ms) in watch.endpoints().iter().zip([150, 1, 80]) {
            endpoint.record_round_trip(Duration::from_millis(ms));
        }
        let tried: Vec<_> = (0..4).filter_map(|_| fail_next(&mut watch, broken())).collect();
        assert_eq!(tried, ["b:1", "c:1", "a:1", "b:1"]);
    }

    #[tokio::test]
    async fn a_permanent_error_ends_the_watch() {
        let mut watch = watch(Start::Now);
        watch.on_message(WatchMessage::Started { node_id: 1, revision: 5 });
        fail_next(&mut watch, Error::PermissionDenied("no".into()));
        assert_eq!(watch.next().await, Err(Error::PermissionDenied("no".into())));
        assert_eq!(watch.next().await, Err(Error::PermissionDenied("no".into())));
    }

    #[tokio::test(start_paused = true)]
    async fn stale_data_is_reported_if_no_node_is_fresher_within_the_deadline() {
        let mode = ReadMode::Stale(Duration::from_secs(2));
        assert!(check_freshness(WatchMessage::Progress { revision: 5, age_ms: 2_000 }, mode).is_ok());
        let too_stale = check_freshness(WatchMessage::Progress { revision: 5, age_ms: 2_001 }, mode).unwrap_err();
        let mut watch = watch(Start::Now);
        watch.on_message(WatchMessage::Started { node_id: 1, revision: 4 });
        let stale_node = fail_next(&mut watch, too_stale.clone());
        assert_ne!(watch.next_endpoint().map(|next| next.address.clone()), stale_node);
        // A fresh node ends the search.
        watch.on_message(WatchMessage::Progress { revision: 5, age_ms: 0 });
        tokio::time::advance(watch.client.deadline).await;
        fail_next(&mut watch, too_stale.clone());
        assert_eq!(watch.fatal_error, None);
        tokio::time::advance(watch.client.deadline).await;
        fail_next(&mut watch, broken());
        assert_eq!(watch.fatal_error, Some(too_stale));
    }
}
