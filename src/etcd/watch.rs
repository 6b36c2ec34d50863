//! The watches of one stream: which commits they have seen, and which events they get for the next.
//!
//! They share one pass through the node's changes, which begins at the position of the watch that lags the most. A
//! watch gets each revision once, in order, and in one message unless it requested fragments. As in etcd, revisions
//! from before the watch was created are batched into shared messages.
//!
//! A large revision is read for one watch at a time, in batches, and each batch is sent before the next is read.
//! Without fragments the batches are [parts](MessagePart) of one message. A gRPC message is prefixed with its length,
//! so the revision is read twice: once to compute the length, and once to send it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{ScopeId, key::successor, policy::Rule},
};
use meshstore_core::{Change, ChangedRecords, Commit, Interest, View};
use meshstore_domain::kv::raw;
use prost::Message as _;

use crate::{
    NAMESPACE, auth,
    history::{self, CommitEffect, KeyChange},
    keys::{self, Span},
    wire::{
        Event, KeyValue, ResponseHeader, WatchCreateRequest, WatchResponse, event::EventType,
        watch_create_request::FilterType,
    },
};

/// The id in messages that concern no single watch.
const NO_WATCH: i64 = -1;
/// Backpressure: once this many bytes of events are queued, they must be sent before more are produced.
const QUEUED_BYTES: usize = 1 << 20;
/// A batch of the events of a large revision ends when they take this much memory, or fill a fragment.
const BATCH_BYTES: usize = 2 << 20;
/// The memory used by an idle watch with short keys, in bytes.
pub const WATCH_BYTES: usize = 2 * (size_of::<Watch>() + limits::KEY_BYTES);

struct Watch {
    span: Span,
    wants_puts: bool,
    wants_deletions: bool,
    /// Events after this revision have the previous value. As in etcd, those of the compacted revision have none.
    previous_after: u64,
    wants_progress: bool,
    /// A message is split after this many bytes.
    fragment_bytes: usize,
    /// The revision at which it was created.
    create_revision: u64,
    /// It has seen all changes up to this revision.
    position: u64,
    /// Buffered events, to be sent in one message with later ones.
    unsent: Vec<Event>,
    /// Whether it has had events since the last progress notification.
    had_events: bool,
}

/// All watches of one gRPC stream, and the responses that wait to be sent.
#[derive(Default)]
pub struct Watches {
    by_id: BTreeMap<i64, Watch>,
    next_id: i64,
    /// Watches that have ended as compacted. Their clients may still cancel them, and wait for the response.
    compacted_ids: BTreeSet<i64>,
    queued_bytes: usize,
    /// Messages to send. Their headers have only the revision.
    pub outbox: VecDeque<WatchResponse>,
    /// The part of a large message to send after the outbox.
    pub part: Option<MessagePart>,
    unfinished: Option<Unfinished>,
}

/// A part of a message that is too large for memory. Protobuf merges concatenated messages, so the encoded parts together are the
/// encoded message.
pub enum MessagePart {
    /// The beginning.
    First {
        /// All fields, with the first events. Its header has only the revision.
        message: WatchResponse,
        /// The encoded length of the parts that follow.
        following_bytes: usize,
    },
    /// A message with nothing but further events.
    Next(WatchResponse),
}

/// A watch that has received a part of a large revision.
struct Unfinished {
    id: i64,
    /// The stored key at which its events continue.
    next_key: Bytes,
}

/// Some of the events that a watch gets for a large revision.
struct Batch {
    events: Vec<Event>,
    /// The stored key at which the next batch starts; `None` for the last batch.
    next_key: Option<Bytes>,
}

/// Whether the events of a commit in memory are so many that they must be [sent in batches](Watches::dispatch_large).
pub fn is_large(commit: &Commit) -> bool {
    let bytes_of = |change: &Change| match change {
        Change::Record { key, old, new } => {
            let values = old.iter().chain(new).map(|record| record.value.len());
            size_of::<Event>() + key.as_bytes().len() + values.sum::<usize>()
        }
        Change::ScopeDropped { .. } => 0,
    };
    commit.changes.len() > 1 && commit.changes.iter().map(bytes_of).sum::<usize>() > QUEUED_BYTES
}

fn with_events(events: Vec<Event>) -> WatchResponse {
    WatchResponse { events, ..WatchResponse::default() }
}

fn message(watch_id: i64, revision: u64) -> WatchResponse {
    let header = ResponseHeader { revision: revision.cast_signed(), ..ResponseHeader::default() };
    WatchResponse { header: Some(header), watch_id, ..WatchResponse::default() }
}

/// The memory that the watch of a request takes while it is idle, in bytes.
pub fn bytes_of(request: &WatchCreateRequest) -> usize {
    idle_bytes(&Span::new(&request.key, &request.range_end))
}

/// The memory used by an idle watch. The bounds count several times, since the node's index of watched keys copies
/// them.
fn idle_bytes(span: &Span) -> usize {
    WATCH_BYTES.max(4 * span.bytes())
}

/// The keys that a request watches.
fn span_of(request: &WatchCreateRequest) -> Span {
    // An empty key stands for the smallest one.
    let key: &[u8] = if request.key.is_empty() { &[0] } else { &request.key };
    Span::new(&Bytes::copy_from_slice(key), &Bytes::copy_from_slice(&request.range_end))
}

/// The records that a new watch must be notified of, where `values` is the scope of etcd's keys.
pub fn interest_of(request: &WatchCreateRequest, values: ScopeId) -> Interest {
    span_of(request).interest(values)
}

impl Watches {
    /// Adds a watch, or refuses it in a message. `now`: the current revision, which `view` may not have reached.
    pub fn create(&mut self, view: &View, now: u64, request: &WatchCreateRequest) -> Result<()> {
        let key = if request.key.is_empty() { vec![0].into() } else { request.key.clone() };
        let refusals = [
            (Span::new(&key, &request.range_end).is_empty(), "mvcc: watcher range is empty"),
            (
                request.watch_id != 0 && self.by_id.contains_key(&request.watch_id),
                "mvcc: duplicate watch ID provided on the WatchStream",
            ),
            (self.by_id.len() >= limits::WATCHES, "this stream has too many watches; cancel some, or open another"),
        ];
        if let Some((_, reason)) = refusals.into_iter().find(|(applies, _)| *applies) {
            self.refuse(reason, now);
            return Ok(());
        }
        let id = if request.watch_id == 0 { self.allocate_id() } else { request.watch_id };
        self.outbox.push_back(WatchResponse { created: true, ..message(id, now) });
        let start = u64::try_from(request.start_revision).ok().filter(|start| *start > 0).unwrap_or(now + 1);
        let watch = Watch {
            span: span_of(request),
            wants_puts: !request.filters.contains(&FilterType::Noput.into()),
            wants_deletions: !request.filters.contains(&FilterType::Nodelete.into()),
            previous_after: if request.prev_kv { history::compacted(view)? } else { u64::MAX },
            wants_progress: request.progress_notify,
            fragment_bytes: if request.fragment { limits::VALUE_BYTES } else { usize::MAX },
            create_revision: now,
            position: start - 1,
            unsent: Vec::new(),
            had_events: false,
        };
        match history::oldest_event(view)? {
            oldest if start < oldest => self.cancel_as_compacted(id, oldest),
            _ => drop(self.by_id.insert(id, watch)),
        }
        Ok(())
    }

    /// Rejects a watch request. `now`: the current revision.
    pub fn refuse(&mut self, reason: &str, now: u64) {
        let refused = WatchResponse { created: true, canceled: true, ..message(NO_WATCH, now) };
        self.outbox.push_back(WatchResponse { cancel_reason: reason.into(), ..refused });
    }

    /// About how much memory the watches and their messages take.
    pub fn bytes(&self) -> usize {
        let events = self.outbox.iter().flat_map(|message| &message.events);
        self.by_id.values().map(|watch| idle_bytes(&watch.span)).sum::<usize>()
            + self.compacted_ids.len() * 2 * size_of::<i64>()
            + self.outbox.len() * size_of::<WatchResponse>()
            + events.chain(self.by_id.values().flat_map(|watch| &watch.unsent)).map(event_bytes).sum::<usize>()
    }

    fn allocate_id(&mut self) -> i64 {
        while self.by_id.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Ends a watch, if there is one with this id. `now`: the current revision.
    pub fn cancel(&mut self, id: i64, now: u64) {
        let was_compacted = self.compacted_ids.remove(&id);
        if self.by_id.remove(&id).is_some() || was_compacted {
            self.outbox.push_back(WatchResponse { canceled: true, ..message(id, now) });
        }
    }

    /// The rules that the caller needs for its watches.
    pub fn rules(&self) -> impl Iterator<Item = Rule> {
        self.by_id.values().map(|watch| match &watch.span {
            Span::One(key) => auth::read_rule(key, &[]),
            Span::Many { start, end } => auth::read_rule(start, end.as_deref().unwrap_or(keys::OPEN_END)),
        })
    }

    /// How many watches there are.
    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    /// The records that the watches must be notified of, where `values` is the scope of etcd's keys: the namespace's
    /// own record, and one interest for each watch.
    pub fn interests(&self, values: Option<ScopeId>) -> Vec<Interest> {
        let key_interests = self.by_id.values().filter_map(|watch| Some(watch.span.interest(values?)));
        key_interests.chain([Interest::Key(raw::record_key(NAMESPACE))]).collect()
    }

    /// Whether any watch is buffering events because it has not yet caught up to the revision of its creation.
    pub fn is_catching_up(&self) -> bool {
        self.by_id.values().any(|watch| !watch.unsent.is_empty())
    }

    /// The revision up to which all watches have seen everything; `None` if there is none.
    pub fn position(&self) -> Option<u64> {
        self.by_id.values().map(|watch| watch.position).min()
    }

    /// Advances all watches to `revision`, up to which none of them has further events.
    pub fn advance(&mut self, revision: u64) {
        for (id, watch) in &mut self.by_id {
            watch.advance(*id, revision, &mut self.outbox);
        }
    }

    /// Cancels as compacted the watches that have not seen revision `missed`, whose events are unavailable. `oldest` is the first
    /// available revision.
    pub fn end_before(&mut self, missed: u64, oldest: u64) {
        self.flush_all();
        let lagging: Vec<_> = self.by_id.extract_if(.., |_, watch| watch.position < missed).collect();
        lagging.into_iter().for_each(|(id, _)| self.cancel_as_compacted(id, oldest));
    }

    /// Queues the events of the next commit for all watches. `values` is the scope of the keys, and is updated if the commit
    /// replaces the namespace. Returns false if the outbox must be emptied first; the call must then be repeated for the remaining
    /// watches.
    pub fn dispatch(&mut self, view: &View, commit: &Commit, values: &mut Option<ScopeId>) -> Result<bool> {
        let CommitEffect::Changed(changes) = history::effect_of(view, commit, values)? else {
            self.end_before(commit.revision, commit.revision + 1);
            return Ok(true);
        };
        // Each change is decoded once, and only if somebody watches it.
        let mut changes: Vec<(_, _, Option<Event>)> =
            changes.into_iter().map(|changed| (changed.key.user_bytes(), changed, None)).collect();
        for (id, watch) in self.by_id.iter_mut().filter(|(_, watch)| watch.position < commit.revision) {
            if self.queued_bytes > QUEUED_BYTES {
                self.flush_all();
                return Ok(false);
            }
            for (name, changed, decoded) in &mut changes {
                if !watch.wants(name, changed) {
                    continue;
                }
                let full_event = match decoded.take() {
                    Some(cached) => cached,
                    None => event(view, changed, commit.revision)?,
                };
                *decoded = Some(full_event.clone());
                let prev_kv = full_event.prev_kv.filter(|_| commit.revision > watch.previous_after);
                let outgoing = Event { prev_kv, ..full_event };
                self.queued_bytes += event_bytes(&outgoing);
                watch.unsent.push(outgoing);
            }
            watch.advance(*id, commit.revision, &mut self.outbox);
        }
        Ok(true)
    }

    /// Like [`Watches::dispatch`], for a large commit. `view` must show the current revision.
    ///
    /// Errors: `Unavailable` if the commit is compacted after a part of it was sent. The client then resumes, and learns of the
    /// compaction.
    pub fn dispatch_large(
        &mut self,
        view: &View,
        commit: &dyn ChangedRecords,
        values: &mut Option<ScopeId>,
    ) -> Result<bool> {
        let revision = commit.revision();
        let was_unfinished = self.is_in_revision();
        let dispatched = match self.unfinished.take().zip(*values) {
            Some((unfinished, values)) => self.continue_large(view, commit, values, unfinished).map(|()| false),
            None => self.begin_large(view, commit, values),
        };
        match dispatched {
            Err(Error::NoLongerCovered { .. }) if was_unfinished => {
                let reason = format!("revision {revision} was compacted while its events were being sent");
                Err(Error::unavailable(Cause::Other, reason))
            }
            Err(Error::NoLongerCovered { oldest, .. }) => {
                self.end_before(revision, oldest.max(revision) + 1);
                Ok(true)
            }
            dispatched => dispatched,
        }
    }

    /// Whether a watch has received only a part of a revision. Nothing else may be sent until it has the rest.
    pub fn is_in_revision(&self) -> bool {
        self.unfinished.is_some()
    }

    /// Dispatches a large commit to the watches that have not seen it, and stops at the first watch that needs several
    /// batches.
    fn begin_large(&mut self, view: &View, commit: &dyn ChangedRecords, values: &mut Option<ScopeId>) -> Result<bool> {
        let revision = commit.revision();
        let definition = Commit { revision, changes: Vec::from_iter(commit.find(view, &raw::record_key(NAMESPACE))?) };
        if matches!(history::effect_of(view, &definition, values)?, CommitEffect::Replaced) {
            return Err(replaced_at(revision));
        }
        let Some(values) = *values else {
            self.advance(revision);
            return Ok(true);
        };
        for (id, watch) in self.by_id.iter_mut().filter(|(_, watch)| watch.position < revision) {
            if self.queued_bytes > QUEUED_BYTES {
                self.flush_all();
                return Ok(false);
            }
            let Batch { events, next_key } = watch.read_batch(view, commit, values, None)?;
            let Some(next_key) = next_key else {
                self.queued_bytes += events.iter().map(event_bytes).sum::<usize>();
                watch.unsent.extend(events);
                watch.advance(*id, revision, &mut self.outbox);
                continue;
            };
            watch.flush(*id, &mut self.outbox);
            let message = WatchResponse { events, ..message(*id, revision) };
            if watch.wants_fragments() {
                self.outbox.push_back(WatchResponse { fragment: true, ..message });
            } else {
                let following_bytes = watch.encoded_len_from(view, commit, values, next_key.clone())?;
                self.part = Some(MessagePart::First { message, following_bytes });
            }
            self.unfinished = Some(Unfinished { id: *id, next_key });
            return Ok(false);
        }
        Ok(true)
    }

    fn continue_large(
        &mut self,
        view: &View,
        commit: &dyn ChangedRecords,
        values: ScopeId,
        Unfinished { id, next_key }: Unfinished,
    ) -> Result<()> {
        let Some(watch) = self.by_id.get_mut(&id) else { return Ok(()) };
        let Batch { events, next_key } = watch.read_batch(view, commit, values, Some(next_key))?;
        if watch.wants_fragments() {
            let fragment = next_key.is_some();
            self.outbox.push_back(WatchResponse { events, fragment, ..message(id, commit.revision()) });
        } else {
            self.part = Some(MessagePart::Next(with_events(events)));
        }
        if next_key.is_none() {
            watch.position = commit.revision();
            watch.had_events = true;
        }
        self.unfinished = next_key.map(|next_key| Unfinished { id, next_key });
        Ok(())
    }

    /// Handles a progress request: all watches have seen everything up to `revision`. As in etcd nothing is sent if a watch starts
    /// later, because its client would resume it too early.
    pub fn report_progress(&mut self, revision: u64) {
        self.flush_all();
        let is_reached = self.by_id.values().all(|watch| watch.position <= revision);
        self.outbox.extend(is_reached.then(|| message(NO_WATCH, revision)));
    }

    /// Sends a progress notification to each watch that requested notifications, and has had no events since the last
    /// one.
    pub fn notify_idle(&mut self, revision: u64) {
        self.flush_all();
        for (id, watch) in &mut self.by_id {
            if !std::mem::take(&mut watch.had_events) && watch.wants_progress && watch.position <= revision {
                self.outbox.push_back(message(*id, revision));
            }
        }
    }

    fn flush_all(&mut self) {
        self.queued_bytes = 0;
        for (id, watch) in &mut self.by_id {
            watch.flush(*id, &mut self.outbox);
        }
    }

    /// Cancels a watch whose revisions are compacted. As in etcd, the header of this message has no revision.
    fn cancel_as_compacted(&mut self, id: i64, oldest: u64) {
        self.outbox.push_back(WatchResponse {
            canceled: true,
            compact_revision: oldest.cast_signed(),
            ..message(id, 0)
        });
        self.compacted_ids.insert(id);
        if self.compacted_ids.len() > limits::WATCHES {
            self.compacted_ids.pop_first();
        }
    }
}

impl Watch {
    fn wants(&self, name: &[u8], changed: &KeyChange<'_>) -> bool {
        self.span.contains(name) && if changed.new.is_some() { self.wants_puts } else { self.wants_deletions }
    }

    fn wants_fragments(&self) -> bool {
        self.fragment_bytes < usize::MAX
    }

    /// Reads this watch's next batch of events from a large commit, starting at the stored key `from`, or else at the
    /// start of the watch's span.
    fn read_batch(
        &self,
        view: &View,
        commit: &dyn ChangedRecords,
        values: ScopeId,
        from: Option<Bytes>,
    ) -> Result<Batch> {
        let revision = commit.revision();
        let (start, end) = match &self.span {
            Span::One(key) => (key, keys::stored_end(values, Some(&successor(key)))),
            Span::Many { start, end } => (start, keys::stored_end(values, end.as_deref())),
        };
        let start = from.unwrap_or_else(|| values.key(start).as_bytes().clone());
        let mut batch = Batch { events: Vec::new(), next_key: None };
        let mut encoded_bytes = 0;
        commit.scan(view, &start, Some(&end), &mut |change| {
            let Change::Record { key, old, new } = &change else { return Ok(true) };
            if new.as_ref().is_some_and(|new| new.mod_revision != revision) {
                return Err(replaced_at(revision));
            }
            let old = old.as_ref().filter(|_| revision > self.previous_after);
            let changed = KeyChange { key, old, new: new.as_ref() };
            if !self.wants(&key.user_bytes(), &changed) {
                return Ok(true);
            }
            let event = event(view, &changed, revision)?;
            encoded_bytes += event.encoded_len();
            let memory_bytes = encoded_bytes + batch.events.len() * size_of::<Event>();
            if (encoded_bytes > limits::VALUE_BYTES || memory_bytes > BATCH_BYTES) && !batch.events.is_empty() {
                batch.next_key = Some(key.as_bytes().clone());
                return Ok(false);
            }
            batch.events.push(event);
            Ok(true)
        })?;
        Ok(batch)
    }

    /// The encoded length of this watch's events in a large commit, starting at the stored key `from`. Computing it
    /// reads them all.
    fn encoded_len_from(
        &self,
        view: &View,
        commit: &dyn ChangedRecords,
        values: ScopeId,
        from: Bytes,
    ) -> Result<usize> {
        let mut bytes = 0;
        let mut from = Some(from);
        while from.is_some() {
            let Batch { events, next_key } = self.read_batch(view, commit, values, from)?;
            bytes += with_events(events).encoded_len();
            from = next_key;
        }
        Ok(bytes)
    }

    /// While the watch catches up on revisions from before its creation, its events are batched; afterwards they are sent at once.
    fn advance(&mut self, id: i64, revision: u64, outbox: &mut VecDeque<WatchResponse>) {
        self.position = self.position.max(revision);
        if self.position >= self.create_revision {
            self.flush(id, outbox);
        }
    }

    /// Moves the unsent events to the outbox. A fragment exceeds the size limit only if a single event does.
    fn flush(&mut self, id: i64, outbox: &mut VecDeque<WatchResponse>) {
        let mut last = message(id, self.position);
        let mut bytes = 0;
        for event in std::mem::take(&mut self.unsent) {
            bytes += event.encoded_len();
            if bytes > self.fragment_bytes && !last.events.is_empty() {
                let full = std::mem::replace(&mut last, message(id, self.position));
                outbox.push_back(WatchResponse { fragment: true, ..full });
                bytes = event.encoded_len();
            }
            last.events.push(event);
        }
        if !last.events.is_empty() {
            self.had_events = true;
            outbox.push_back(last);
        }
    }
}

/// The error for a commit that clears, replaces or imports into the namespace.
fn replaced_at(revision: u64) -> Error {
    Error::NoLongerCovered { revision: revision.saturating_sub(1), oldest: revision }
}

/// About how much memory the events of a message take.
pub fn bytes_of_events(message: &WatchResponse) -> usize {
    message.events.iter().map(event_bytes).sum()
}

fn event_bytes(event: &Event) -> usize {
    size_of::<Event>() + event.encoded_len()
}

fn event(view: &View, &KeyChange { key, old, new }: &KeyChange<'_>, revision: u64) -> Result<Event> {
    let (kind, key_value) = match new {
        Some(new) => (EventType::Put, keys::decode(view, key, new)?),
        None => {
            let tombstone =
                KeyValue { key: key.user_bytes(), mod_revision: revision.cast_signed(), ..KeyValue::default() };
            (EventType::Delete, tombstone)
        }
    };
    let prev_kv = old.map(|old| keys::decode(view, key, old)).transpose()?;
    Ok(Event { r#type: kind.into(), kv: Some(key_value), prev_kv })
}
