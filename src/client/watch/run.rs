//! A running watch: it chooses the node to follow, continues at another node after a failure, and turns messages into events.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use meshstore_api::{
    Error, Result,
    model::{
        ReadMode,
        watch::{Change, Start, Target, Told, WatchRequest},
    },
    proto::{error_from_status, status::is_of_address},
};
use tokio::time::{Instant, timeout_at};

use super::{
    Event,
    resync::{Merge, Shown},
    stream::{Opening, Stream, open},
};
use crate::{
    Client,
    transport::{
        endpoints::Endpoint,
        failures::{Ended, Tried},
    },
};

/// A node whose data is at least this old is left, if there are others.
const STALE_MS: u64 = 10_000;
/// A node is left for old data only after this time.
const STAY: Duration = Duration::from_secs(10);
/// How late a progress message may be before the node is taken to be gone.
const LATE: Duration = Duration::from_secs(5);
/// How often in a row the current content is read anew because its revision became too old to read in the meantime.
const MOST_STARTS: u32 = 10;

/// What the watch is receiving at the moment.
#[derive(Debug)]
enum Phase {
    /// The current content.
    Content {
        merge: Merge,
        /// Whether it is compared with what was shown, and reported as differences.
        resync: bool,
    },
    /// Changes.
    Changes,
}

/// The search for a node with which the watch can continue.
#[derive(Default)]
struct Search {
    failures: u32,
    starts: u32,
    /// The failed attempts, by address.
    tried: Tried,
    /// The addresses of nodes that no longer have the changes after `last`.
    uncovered: Vec<String>,
    since: Option<(Instant, Error)>,
    /// When a node first said that its data is older than the read mode allows, and its error.
    too_stale: Option<(Instant, Error)>,
}

/// A running watch; see [`Client::watch`].
pub struct Watch {
    client: Client,
    request: WatchRequest,
    /// A node that has sent nothing for this long is taken to be gone.
    silence: Duration,
    /// All changes up to this revision have been shown.
    last: u64,
    shown: Shown,
    started: bool,
    stream: Option<Stream>,
    opening: Option<Opening>,
    phase: Phase,
    search: Search,
    /// The changes received so far of a transaction that comes in several messages.
    parts: Vec<Change>,
    ready: VecDeque<Event>,
    ended: Option<Error>,
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").field("target", &self.request.target).field("last", &self.last).finish_non_exhaustive()
    }
}

impl Watch {
    /// A watch that is not connected yet.
    fn new(client: Client, request: WatchRequest, remember: usize) -> Self {
        let phase = match request.start {
            Start::Current => Phase::Content { merge: Merge::default(), resync: false },
            Start::Now | Start::After(_) => Phase::Changes,
        };
        Self {
            silence: Duration::from_millis(request.progress_ms).saturating_mul(3).saturating_add(LATE),
            shown: Shown::new(remember, request.start == Start::Current),
            last: 0,
            started: false,
            stream: None,
            opening: None,
            phase,
            search: Search::default(),
            parts: Vec::new(),
            ready: VecDeque::new(),
            ended: None,
            client,
            request,
        }
    }

    /// Starts a watch, and returns once a node has answered. `remember` is the limit for the keys that it remembers, in bytes.
    pub(super) async fn start(client: Client, request: WatchRequest, remember: usize) -> Result<Self> {
        let mut watch = Self::new(client, request, remember);
        let allowed = watch.client.deadline;
        let begun = Instant::now();
        while !watch.started {
            if let Some(error) = watch.ended.take() {
                return Err(error);
            }
            if timeout_at(begun + allowed, watch.step()).await.is_err() {
                return Err(watch.too_late(allowed));
            }
        }
        // Refreshes the list of members, so that the watch knows where to continue after a failure.
        watch.client.shared.learn_later();
        Ok(watch)
    }

    /// The error if the watch could not start in time. That a node no longer has the changes says more than that others did not
    /// answer.
    fn too_late(self, allowed: Duration) -> Error {
        if let Some((_, error)) = self.search.since {
            return error;
        }
        let waiting_for = match &self.search.tried {
            tried if tried.is_empty() => "the watch to begin".into(),
            tried => format!("the watch to begin ({} attempts: {tried})", self.search.failures),
        };
        let deadline_ms = u64::try_from(allowed.as_millis()).unwrap_or(u64::MAX);
        Error::DeadlineExceeded { deadline_ms, waiting_for, may_have_applied: false }
    }

    /// Waits for the next event, for as long as the cluster is unreachable. No event is lost if the future is dropped.
    ///
    /// Errors: those that no other node can resolve, such as `PermissionDenied`; `TooStale` if the read mode has a maximum age, and
    /// no node was that fresh for as long as a call may take. The watch has then ended.
    pub async fn next(&mut self) -> Result<Event> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Ok(event);
            }
            if let Some(error) = &self.ended {
                return Err(error.clone());
            }
            self.step().await;
        }
    }

    /// All changes up to this revision have been returned or are ready to be. Another watch can continue after it.
    pub fn revision(&self) -> u64 {
        self.last
    }

    /// Connects, or processes one message.
    async fn step(&mut self) {
        let Some(stream) = &mut self.stream else { return self.connect().await };
        let told = match timeout_at(stream.heard + self.silence, stream.messages.message()).await {
            Ok(Ok(Some(message))) => Told::try_from(message),
            Ok(Ok(None)) => Err(Error::Unknown("the node ended the watch".into())),
            Ok(Err(status)) => Err(error_from_status(&status)),
            Err(_) => Err(Error::Unknown(format!("{} sent nothing for too long", stream.endpoint.address))),
        };
        stream.heard = Instant::now();
        match told.and_then(|told| fresh(told, self.request.mode)) {
            Ok(told) => self.take(told),
            Err(error) => {
                let endpoint = Arc::clone(&stream.endpoint);
                self.stream = None;
                self.failed(&endpoint, error);
            }
        }
    }

    /// Waits for the stream that is being opened, or starts to open one.
    async fn connect(&mut self) {
        if self.opening.is_none() {
            let Some(endpoint) = self.candidate() else { return self.none_covers() };
            let start = match &self.phase {
                Phase::Content { .. } => Start::Current,
                Phase::Changes if self.started => Start::After(self.last),
                Phase::Changes => self.request.start,
            };
            let mut request = WatchRequest { start, ..self.request.clone() };
            if self.started && start == Start::Current {
                // The content must not be older than what was already shown.
                request.mode = ReadMode::Linearizable;
            }
            let so_far = (self.search.failures, self.search.tried.late());
            self.opening = Some(Box::pin(open(self.client.clone(), endpoint, request, so_far)));
        }
        let Some(opening) = &mut self.opening else { return };
        let opened = opening.await;
        self.opening = None;
        match opened {
            Ok(stream) => self.stream = Some(stream),
            Err((endpoint, error)) => self.failed(&endpoint, error),
        }
    }

    /// The endpoints at which the watch may continue.
    fn known(&self) -> Vec<Arc<Endpoint>> {
        self.client.pin.clone().map_or_else(|| self.client.shared.endpoints.all(), |only| vec![only])
    }

    /// The endpoint to try next. `None` if no node has the changes, or those that did not answer have been waited for long
    /// enough.
    fn candidate(&self) -> Option<Arc<Endpoint>> {
        let Search { tried, uncovered, since, .. } = &self.search;
        if since.as_ref().is_some_and(|(since, _)| since.elapsed() >= self.client.deadline) {
            return None;
        }
        let left: Vec<_> = self.known().into_iter().filter(|endpoint| !uncovered.contains(&endpoint.address)).collect();
        let turn = usize::try_from(self.client.shared.jitter.next() % 1_024).unwrap_or_default() % left.len().max(1);
        let in_turn = left.iter().skip(turn).chain(left.iter().take(turn));
        let best = in_turn.min_by_key(|endpoint| {
            let rest = endpoint.rests_until();
            (rest.is_some(), tried.times(&endpoint.address), rest)
        });
        best.cloned()
    }

    /// Decides after an error whether and how the watch continues.
    fn failed(&mut self, endpoint: &Arc<Endpoint>, error: Error) {
        tracing::debug!(endpoint = endpoint.address, %error, "a watch was interrupted; continuing on another node");
        self.parts.clear();
        let known = self.known();
        let search = &mut self.search;
        match &error {
            Error::NoLongerCovered { .. } => {
                search.uncovered.push(endpoint.address.clone());
                search.since.get_or_insert_with(|| (Instant::now(), error.clone()));
            }
            // The node says that a revision that was already shown is still to come. So the cluster was restored to another
            // history.
            Error::InvalidArgument { field, .. } if field == "after_revision" && self.started => return self.reset(),
            Error::ViewTooOld { .. } if search.starts < MOST_STARTS => {
                search.starts += 1;
                search.failures += 1;
            }
            error if error.is_retryable() || is_of_address(error) => {
                search.failures += 1;
                // For an interrupted stream it is not known whether it ran out of time; it is counted as if it had.
                let ended = if matches!(error, Error::Unknown(_)) { Ended::Silent } else { Ended::Told };
                search.tried.note(&endpoint.address, error, ended);
                if search.tried.rules_out(&known) {
                    self.ended = Some(error.clone());
                }
                if matches!(error, Error::TooStale { .. }) {
                    search.too_stale.get_or_insert_with(|| (Instant::now(), error.clone()));
                }
                if let Some((_, too_stale)) =
                    search.too_stale.take_if(|(since, _)| since.elapsed() >= self.client.deadline)
                {
                    self.ended = Some(too_stale);
                }
            }
            error => self.ended = Some(error.clone()),
        }
        if let Phase::Content { merge, resync } = &mut self.phase {
            let begun = merge.begin_again();
            // Part of the content has been shown. From here on only the differences from it are reported.
            if begun && !std::mem::replace(resync, true) {
                self.ready.push_back(Event::Reset { after: self.last, complete: self.shown.is_whole() });
            }
        }
    }

    fn none_covers(&mut self) {
        if self.started {
            return self.reset();
        }
        let unknown = || Error::Unavailable { reason: "no endpoint is known".into(), leader: None };
        self.ended = Some(self.search.since.take().map_or_else(unknown, |(_, error)| error));
    }

    /// Continues by comparing the current content with what was shown.
    fn reset(&mut self) {
        if self.request.target == Target::Topology {
            // The topology keeps its whole history, so that is shown again from the beginning.
            tracing::warn!(after = self.last, "restarting a watch of the topology: its history was replaced");
            self.ready.push_back(Event::Reset { after: self.last, complete: true });
            (self.last, self.search) = (0, Search::default());
            return;
        }
        tracing::warn!(
            after = self.last,
            "no node has all changes since this revision: a watch compares the current content instead"
        );
        self.ready.push_back(Event::Reset { after: self.last, complete: self.shown.is_whole() });
        self.phase = Phase::Content { merge: Merge::since(self.last), resync: true };
        self.search = Search::default();
    }

    fn take(&mut self, told: Told) {
        if !matches!(told, Told::Started { .. }) {
            // A node that sends events works, so the search is over.
            self.search = Search { starts: self.search.starts, ..Search::default() };
        }
        match told {
            Told::Started { revision, .. } => {
                if !self.started && matches!(self.phase, Phase::Changes) {
                    self.last = revision;
                }
                // That a stream was opened does not end the search yet: the node may still be unable to send anything.
                self.started = true;
            }
            Told::Content { revision, records, last } => self.content(revision, records, last),
            Told::Changes { revision, changes, more } => self.changes(revision, changes, more),
            Told::Progress { revision, age_ms } => {
                self.last = self.last.max(revision);
                self.ready.push_back(Event::Progress { revision: self.last });
                self.leave_if_stale(age_ms);
            }
        }
        self.client.shared.seen(self.last);
    }

    fn content(&mut self, revision: u64, records: Vec<Change>, last: bool) {
        let Phase::Content { merge, resync } = &mut self.phase else { return };
        let resynced = *resync;
        let shown = self.shown.difference(merge, &self.request.target, (records, last));
        if !shown.is_empty() {
            self.ready.push_back(match resynced {
                true => Event::Changes { revision, changes: shown, resynced },
                false => Event::Content { revision, records: shown },
            });
        }
        if last {
            self.phase = Phase::Changes;
            self.last = revision;
            self.search.starts = 0;
            self.ready.push_back(Event::Current { revision });
        }
    }

    fn changes(&mut self, revision: u64, mut changes: Vec<Change>, more: bool) {
        // Skips what was already shown, whatever the node sends.
        if revision <= self.last {
            return;
        }
        self.parts.append(&mut changes);
        if more {
            return;
        }
        let changes = std::mem::take(&mut self.parts);
        self.shown.note(&changes);
        self.last = revision;
        self.ready.push_back(Event::Changes { revision, changes, resynced: false });
    }

    /// Leaves a node with old data: one that is cut off from the others does not receive new changes, and may not notice.
    fn leave_if_stale(&mut self, age_ms: u64) {
        let others = self.client.pin.is_none() && self.client.shared.endpoints.all().len() > 1;
        if !others || age_ms < STALE_MS {
            return;
        }
        if let Some(stream) = self.stream.take_if(|stream| stream.since.elapsed() >= STAY) {
            let old = Error::Unavailable { reason: "its data is too old".into(), leader: None };
            self.search.tried.note(&stream.endpoint.address, &old, Ended::Told);
        }
    }
}

/// Passes on a message, unless it says that the node's data is older than the read mode allows. The node does not check that if the
/// stream was opened with a linearizable read of the content. Errors: `TooStale`.
fn fresh(told: Told, mode: ReadMode) -> Result<Told> {
    if let (Told::Progress { age_ms, .. }, ReadMode::Stale(max_age)) = (&told, mode) {
        let max_age_ms = u64::try_from(max_age.as_millis()).unwrap_or(u64::MAX);
        if *age_ms > max_age_ms {
            return Err(Error::TooStale { age_ms: *age_ms, max_age_ms });
        }
    }
    Ok(told)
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

    fn gone(key: &str) -> Change {
        Change::Config(Changed { key: key.into(), now: None, before: None })
    }

    fn changes(revision: u64, keys: &[&str], more: bool) -> Told {
        Told::Changes { revision, changes: keys.iter().map(|key| record(key, revision)).collect(), more }
    }

    fn events(watch: &mut Watch) -> Vec<Event> {
        watch.ready.drain(..).collect()
    }

    /// Lets the next node that the watch tries fail with this error, and returns its address.
    fn fails(watch: &mut Watch, error: Error) -> Option<String> {
        let endpoint = watch.candidate()?;
        watch.failed(&endpoint, error);
        Some(endpoint.address.clone())
    }

    fn not_covered() -> Error {
        Error::NoLongerCovered { revision: 5, oldest: 9 }
    }

    fn broken() -> Error {
        Error::Unknown("broken".into())
    }

    #[tokio::test]
    async fn a_transaction_that_breaks_off_is_told_anew_and_nothing_comes_twice() {
        let mut watch = watch(Start::Now);
        watch.take(Told::Started { node_id: 1, revision: 4 });
        watch.take(changes(5, &["a"], false));
        watch.take(changes(6, &["b"], true));
        fails(&mut watch, broken());
        assert_eq!(watch.revision(), 5);
        watch.take(Told::Started { node_id: 2, revision: 5 });
        watch.take(changes(5, &["a"], false));
        watch.take(changes(6, &["b"], true));
        watch.take(changes(6, &["c"], false));
        let told = |revision, keys: &[&str]| Event::Changes {
            revision,
            changes: keys.iter().map(|key| record(key, revision)).collect(),
            resynced: false,
        };
        assert_eq!(events(&mut watch), [told(5, &["a"]), told(6, &["b", "c"])]);
        watch.take(Told::Progress { revision: 9, age_ms: 0 });
        watch.take(Told::Progress { revision: 7, age_ms: 0 });
        assert_eq!(events(&mut watch), [Event::Progress { revision: 9 }, Event::Progress { revision: 9 }]);
    }

    #[tokio::test]
    async fn every_node_is_asked_before_what_there_is_is_compared() {
        let mut watch = watch(Start::Now);
        watch.take(Told::Started { node_id: 1, revision: 4 });
        watch.take(changes(5, &["a", "b"], false));
        events(&mut watch);
        // A node that does not answer is tried again.
        let down = fails(&mut watch, broken()).unwrap();
        let mut asked = Vec::new();
        while asked.len() < 2 {
            asked.extend(fails(&mut watch, not_covered()));
        }
        assert!(!asked.contains(&down) && asked[0] != asked[1], "{down} {asked:?}");
        assert_eq!(fails(&mut watch, not_covered()), Some(down));
        assert!(watch.candidate().is_none());
        watch.none_covers();
        assert_eq!(
            events(&mut watch),
            [Event::Reset { after: 5, complete: false }],
            "its reader may have more from elsewhere"
        );
        watch.take(Told::Started { node_id: 1, revision: 9 });
        watch.take(Told::Content { revision: 9, records: vec![record("b", 5), record("c", 7)], last: true });
        let difference = vec![gone("a"), record("c", 7)];
        let expected =
            [Event::Changes { revision: 9, changes: difference, resynced: true }, Event::Current { revision: 9 }];
        assert_eq!(events(&mut watch), expected);
        assert!(watch.candidate().is_some());
    }

    #[tokio::test]
    async fn who_begins_and_cannot_go_on_is_not_asked_again() {
        let mut watch = watch(Start::Now);
        watch.take(Told::Started { node_id: 1, revision: 4 });
        watch.take(changes(5, &["a"], false));
        let mut asked = Vec::new();
        while let Some(address) = fails(&mut watch, not_covered()) {
            asked.push(address);
            assert!(asked.len() <= 3, "{asked:?}");
            watch.take(Told::Started { node_id: 1, revision: 5 });
        }
        asked.sort();
        assert_eq!(asked, ["a:1", "b:1", "c:1"]);
    }

    #[tokio::test]
    async fn a_watch_that_never_began_says_that_nobody_covers_it() {
        let mut watch = watch(Start::After(5));
        fails(&mut watch, broken());
        for _ in 0..3 {
            fails(&mut watch, not_covered());
        }
        watch.none_covers();
        assert_eq!(watch.ended, Some(not_covered()));
        assert_eq!(watch.next().await, Err(not_covered()));
    }

    #[tokio::test]
    async fn a_node_that_is_away_for_good_does_not_hide_that_the_others_do_not_cover_it() {
        let mut watch = watch(Start::After(5));
        fails(&mut watch, not_covered());
        fails(&mut watch, not_covered());
        fails(&mut watch, broken());
        assert_eq!(watch.too_late(Duration::from_secs(5)), not_covered());
    }

    #[tokio::test]
    async fn a_revision_that_nobody_has_come_to_is_of_another_history() {
        let unknown = || Error::invalid("after_revision", "5", "must be at most 2");
        let mut begun = watch(Start::Now);
        begun.take(Told::Started { node_id: 1, revision: 5 });
        fails(&mut begun, unknown());
        assert_eq!(events(&mut begun), [Event::Reset { after: 5, complete: false }]);
        let mut never = watch(Start::After(5));
        fails(&mut never, unknown());
        assert_eq!(never.next().await, Err(unknown()));
    }

    #[tokio::test]
    async fn content_that_breaks_off_goes_on_as_the_difference() {
        let mut watch = watch(Start::Current);
        watch.take(Told::Started { node_id: 1, revision: 4 });
        // Nothing has been shown yet, so this is not a reset.
        fails(&mut watch, broken());
        watch.take(Told::Started { node_id: 2, revision: 4 });
        let page = vec![record("a", 1), record("b", 2)];
        watch.take(Told::Content { revision: 4, records: page.clone(), last: false });
        fails(&mut watch, Error::ViewTooOld { revision: 4, oldest: 5 });
        watch.take(Told::Started { node_id: 2, revision: 6 });
        watch.take(Told::Content { revision: 6, records: vec![record("b", 2), record("c", 6)], last: true });
        let difference = vec![gone("a"), record("c", 6)];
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
    async fn what_no_node_can_mend_ends_it() {
        let mut watch = watch(Start::Now);
        watch.take(Told::Started { node_id: 1, revision: 5 });
        fails(&mut watch, Error::PermissionDenied("no".into()));
        assert_eq!(watch.next().await, Err(Error::PermissionDenied("no".into())));
        assert_eq!(watch.next().await, Err(Error::PermissionDenied("no".into())));
    }

    #[tokio::test(start_paused = true)]
    async fn data_that_is_too_old_is_reported_once_no_node_has_had_fresher_for_a_deadline() {
        let mode = ReadMode::Stale(Duration::from_secs(2));
        assert!(fresh(Told::Progress { revision: 5, age_ms: 2_000 }, mode).is_ok());
        let too_stale = fresh(Told::Progress { revision: 5, age_ms: 2_001 }, mode).unwrap_err();
        let mut watch = watch(Start::Now);
        watch.take(Told::Started { node_id: 1, revision: 4 });
        let left = fails(&mut watch, too_stale.clone());
        assert_ne!(watch.candidate().map(|next| next.address.clone()), left);
        // A fresh node ends the search.
        watch.take(Told::Progress { revision: 5, age_ms: 0 });
        tokio::time::advance(watch.client.deadline).await;
        fails(&mut watch, too_stale.clone());
        assert_eq!(watch.ended, None);
        tokio::time::advance(watch.client.deadline).await;
        fails(&mut watch, broken());
        assert_eq!(watch.ended, Some(too_stale));
    }
}
