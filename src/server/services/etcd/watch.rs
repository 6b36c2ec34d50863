//! etcd's service `Watch`: a stream with many watches, fed from the changes that the node keeps.
//!
//! The next commit is processed only once all messages for the previous one were consumed. So a slow reader costs no
//! memory: what is no longer in memory is read from the history on disk. The caller's permission is checked before each
//! message.
//!
//! A stream is woken only by changes to the keys that it watches, so its position may be much older than the changes
//! that the node retains. The node can bridge that gap only for these keys. So the watches are advanced before the
//! stream starts to follow any other key.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _,
    stream::{
        BoxStream, {self},
    },
};
use meshstore_api::{Error, Result, model::ScopeId};
use meshstore_core::{ChangedRecords, View};
use meshstore_domain::kv::raw;
use meshstore_etcd::{
    FIRST_REVISION, NAMESPACE,
    auth::read_rule,
    errors::{self, PERMISSION_DENIED},
    history,
    watch::{MessagePart, Watches, bytes_of, bytes_of_events, interest_of, is_large},
    wire::{ResponseHeader, WatchRequest, WatchResponse, watch_request::RequestUnion},
};
use meshstore_node::{Group, NextChanges, Node, Watcher};
use prost::Message as _;
use tokio::{task::coop::consume_budget, time::Instant};
use tonic::{Response, Status, Streaming};

use super::{CATCH_UP_TIMEOUT, Etcd, EtcdState, header, transaction::WatchHistory};
use crate::{
    execution::blocking,
    middleware::{
        call::Call,
        load_limits::{Memory, Part},
        request::Request,
    },
    protocol::encoded::{Encoded, framed_first_part},
    services::{handlers::RpcResult, watch::Reader},
};

/// How often an idle watch that has asked for it gets a progress notification.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How often a stream checks whether the node has reached the revision of a progress request, or of the creation of a watch.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The reason with which etcd refuses a watch of keys that the caller may not read.
const DENIED: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

impl Etcd {
    pub(super) async fn watch(
        self: Arc<Self>,
        request: Request<Streaming<WatchRequest>>,
    ) -> RpcResult<BoxStream<'static, Result<WatchResponse, Status>>> {
        let principal = request.head.principal().clone();
        let credentials = request.head.origin.credentials.clone();
        let (call, requests) = Call::open(request).await?;
        let watches = Watches::default();
        let mut watcher = self.node.watches().watcher()?;
        watcher.follow_only(watches.interests(None));
        let watch_stream = WatchStream {
            watcher,
            followed_scope: None,
            searched_until: 0,
            authorised_at: 0,
            node: Arc::clone(&self.node),
            state: self.state.clone(),
            empty_view: self.node.empty_view(),
            reader: Reader { principal, credentials, permit: call.permit },
            // Watches go on when the client has no more requests.
            requests: requests.chain(stream::pending()).boxed(),
            watches,
            memory: call.memory,
            reserved_bytes: 0,
            cursor: None,
            is_scope_checked: false,
            scope: None,
            progress_requested_at: None,
            next_progress: Instant::now() + PROGRESS_INTERVAL,
        };
        let messages = stream::try_unfold(watch_stream, |mut watch_stream| async move {
            Ok(Some((watch_stream.next().await?, watch_stream)))
        });
        let mut response = Response::new(stream::empty().boxed());
        response.extensions_mut().insert(Encoded::new(messages.boxed()));
        Ok(response)
    }
}

/// A position in a group of commits.
struct Cursor {
    group: Arc<Group>,
    commit: usize,
    /// The scope of the keys.
    scope: Option<ScopeId>,
}

struct WatchStream {
    node: Arc<Node>,
    state: EtcdState,
    /// Follows at least the keys of all watches, in `followed_scope`.
    watcher: Watcher,
    followed_scope: Option<ScopeId>,
    /// The revision at which the last search for changes ended. Up to that revision the keys are in `followed_scope`.
    searched_until: u64,
    /// A view without records, to which faults are reported.
    empty_view: View,
    reader: Reader,
    /// The revision of the permissions at which all watches were last checked.
    authorised_at: u64,
    requests: BoxStream<'static, Result<WatchRequest, Status>>,
    watches: Watches,
    memory: Memory,
    /// The memory of the watches and their messages when it was last measured, plus what was reserved since.
    reserved_bytes: usize,
    cursor: Option<Cursor>,
    /// The scope of the keys when it was last looked up.
    scope: Option<ScopeId>,
    /// Whether the keys are known to have been in that scope since the position of every watch.
    is_scope_checked: bool,
    /// The revision at which the client requested progress, until the response is sent.
    progress_requested_at: Option<u64>,
    next_progress: Instant,
}

impl WatchStream {
    /// The next bytes of the body: a message, or a part of one.
    async fn next(&mut self) -> Result<Bytes, Status> {
        let principal = self.reader.principal.clone();
        let to_status = |error: Error| errors::status_for(&error, &principal);
        loop {
            if let Some(part) = self.next_part() {
                self.reauthorise().map_err(to_status)?;
                return self.encode(part).map_err(to_status);
            }
            consume_budget().await;
            // Requests go first, so that a busy watch can be cancelled.
            let mut request = match self.watches.is_in_revision() {
                true => None,
                false => self.requests.next().now_or_never().flatten(),
            };
            if request.is_none() && !self.measured_step().map_err(to_status)? && self.watches.outbox.is_empty() {
                let until = if self.progress_requested_at.is_some() || self.watches.is_catching_up() {
                    Instant::now() + POLL_INTERVAL
                } else {
                    self.next_progress
                };
                tokio::select! {
                    next = self.requests.next() => request = next,
                    () = self.watcher.woken() => {}
                    () = tokio::time::sleep_until(until) => {}
                }
            }
            if let Some(request) = request.transpose()?.and_then(|request| request.request_union) {
                self.handle_request(request).await.map_err(to_status)?;
            }
        }
    }

    fn next_part(&mut self) -> Option<MessagePart> {
        let Some(message) = self.watches.outbox.pop_front() else { return self.watches.part.take() };
        // From here on the message counts as response memory. A stream that waits for memory must not keep a
        // reservation for messages that it has already sent.
        self.reserved_bytes = self.reserved_bytes.saturating_sub(bytes_of_events(&message));
        self.memory.count(Part::State, self.reserved_bytes);
        Some(MessagePart::First { message, following_bytes: 0 })
    }

    fn encode(&self, part: MessagePart) -> Result<Bytes> {
        match part {
            MessagePart::First { message, following_bytes } => {
                let header =
                    message.header.map(|own| ResponseHeader { revision: own.revision, ..header(&self.node, 0) });
                framed_first_part(&WatchResponse { header, ..message }, following_bytes)
            }
            MessagePart::Next(events) => Ok(events.encode_to_vec().into()),
        }
    }

    /// Checks that the caller may still see the keys of all its watches.
    fn reauthorise(&mut self) -> Result<()> {
        self.reader.reauthorise()?;
        let revision = self.node.security_revision();
        if std::mem::replace(&mut self.authorised_at, revision) != revision
            && let Some(permit) = &self.reader.permit
            && !self.watches.rules().all(|rule| permit.allows(&rule))
        {
            return Err(PERMISSION_DENIED.into());
        }
        Ok(())
    }

    async fn handle_request(&mut self, request: RequestUnion) -> Result<()> {
        if let RequestUnion::CreateRequest(create) = &request
            && let Some(permit) = self.reader.permit.clone()
            && let Err(error) =
                permit.and(read_rule(&create.key, &create.range_end), Instant::now() + CATCH_UP_TIMEOUT).await
        {
            let Error::PermissionDenied(_) = error else { return Err(error) };
            self.watches.refuse(DENIED, self.node.revision());
            return Ok(());
        }
        if matches!(request, RequestUnion::CreateRequest(_)) && !super::has_caught_up(&self.node) {
            // Otherwise a watch from now on would report old changes.
            Box::pin(self.node.can_be_read()).await?;
        }
        if matches!(&request, RequestUnion::CreateRequest(create) if create.start_revision > 0) {
            // A compaction that this node has acknowledged may have removed the start revision.
            self.state.catch_up(&self.node).await;
        }
        let revision = self.node.revision().max(self.state.acknowledged()).max(FIRST_REVISION);
        match request {
            RequestUnion::CreateRequest(create) => {
                if let Err(refusal) = self.memory.reserve(Part::State, self.reserved_bytes + bytes_of(&create)) {
                    self.watches.refuse(&refusal.to_string(), revision);
                    return Ok(());
                }
                self.reserved_bytes += bytes_of(&create);
                self.skip_unwatched();
                // The new watch may start before the stream's current position.
                self.cursor = None;
                self.is_scope_checked = false;
                self.watches.create(&self.node.local_view()?, revision, &create)?;
                if let Some(scope) = self.followed_scope {
                    self.watcher.follow_also(interest_of(&create, scope));
                }
            }
            RequestUnion::CancelRequest(cancel) => self.watches.cancel(cancel.watch_id, revision),
            RequestUnion::ProgressRequest(_) => self.progress_requested_at = Some(revision),
        }
        // Dropping the keys of watches that have ended takes a pass over all watches, so a stream with many watches lets some
        // accumulate.
        let count = self.watches.count();
        if self.watcher.interest_count() > 1 + count + count / 8 {
            self.watcher.follow_only(self.watches.interests(self.followed_scope));
        }
        Ok(())
    }

    /// Moves the watches past the revisions that have changed none of their keys.
    fn skip_unwatched(&mut self) {
        if self.is_scope_checked
            && let Some(position) = self.watches.position()
            && let Some(batch) = self.watcher.recent_changes_after(position.min(self.searched_until))
        {
            self.watches.advance(batch.until);
        }
    }

    /// Takes a step, and records the memory that the stream holds afterwards. The stream is polled only while there is
    /// memory for a step. Returns whether there may be more to process.
    fn measured_step(&mut self) -> Result<bool> {
        let may_be_more = self.step()?;
        self.reserved_bytes = self.watches.bytes();
        self.memory.count(Part::State, self.reserved_bytes);
        Ok(may_be_more)
    }

    /// Processes the next commit. Returns whether there may be more.
    fn step(&mut self) -> Result<bool> {
        if let Some(Cursor { group, commit, scope }) = &mut self.cursor
            && let Some(next) = group.commits().get(*commit)
        {
            let large: Option<&dyn ChangedRecords> = match group.large_commit(next.revision) {
                Some(on_disk) => Some(on_disk),
                None if is_large(next) => Some(next),
                None => None,
            };
            let is_done = match large {
                Some(large) => blocking(|| self.watches.dispatch_large(&self.node.local_view()?, large, scope))?,
                None => self.watches.dispatch(&self.empty_view, next, scope)?,
            };
            *commit += usize::from(is_done);
            if *commit == group.commits().len() {
                // A slow reader must not keep the group in memory.
                self.cursor = None;
            }
            return Ok(true);
        }
        self.cursor = None;
        self.watcher.check_open()?;
        let view = self.node.local_view()?;
        let scope = raw::scope(&view, NAMESPACE)?;
        if scope != self.followed_scope {
            self.skip_unwatched();
            self.watcher.follow_only(self.watches.interests(scope));
            self.followed_scope = scope;
        }
        // A watch may begin after the view. A search from there could miss that the keys move to another scope in between.
        let position = self.watches.position().unwrap_or(u64::MAX).min(view.revision());
        let batch = match self.changes_after(&view, position) {
            Err(Error::NoLongerCovered { oldest, .. }) => {
                // A position from before a backup was restored predates all retained changes, whatever its revision
                // number.
                let retained_after = if oldest > position { oldest } else { self.node.revision() };
                self.watches.end_before(oldest.max(position + 1), retained_after + 1);
                return Ok(true);
            }
            batch => batch?,
        };
        self.searched_until = batch.until;
        self.watches.advance(batch.until);
        if let Some(group) = batch.group {
            let commit = group.commits().partition_point(|commit| commit.revision <= batch.until);
            self.cursor = Some(Cursor { group, commit, scope: self.scope });
        } else if batch.newest {
            self.report_progress(batch.until.min(self.node.revision()).max(FIRST_REVISION));
            return Ok(false);
        }
        Ok(true)
    }

    /// The changes after `position` in the scope that holds the keys now. Errors: `NoLongerCovered`, also if the keys have moved
    /// to another scope since.
    fn changes_after(&mut self, view: &View, position: u64) -> Result<NextChanges> {
        let recent = match self.watcher.recent_changes_after(position) {
            Some(recent) if self.is_scope_checked && self.scope == self.followed_scope => return Ok(recent),
            recent => recent,
        };
        let Some(retained) = history::on_disk(view)? else { return self.changes_in_memory_after(view, position) };
        if !retained.covers(view, position)? {
            let uncovered = Error::NoLongerCovered { revision: position, oldest: retained.start.revision };
            return match self.changes_in_memory_after(view, position) {
                Err(Error::NoLongerCovered { .. }) => Err(uncovered),
                batch => batch,
            };
        }
        self.scope = self.followed_scope;
        self.is_scope_checked = true;
        recent.map_or_else(|| blocking(|| self.watcher.kept_changes_after(view, &[retained], position)), Ok)
    }

    /// Like `changes_after`, for a position that the history on disk does not cover.
    fn changes_in_memory_after(&mut self, view: &View, position: u64) -> Result<NextChanges> {
        let scope = self.followed_scope;
        let batch = self.watcher.changes_after(position);
        if !self.is_scope_checked || scope != self.scope {
            let retained_after =
                if let Err(Error::NoLongerCovered { oldest, .. }) = batch { oldest.max(position) } else { position };
            if let Some(oldest) = history::last_replacement(view, &WatchHistory(&self.node), retained_after)? {
                return Err(Error::NoLongerCovered { revision: position, oldest });
            }
            self.scope = scope;
            self.is_scope_checked = true;
        }
        batch
    }

    /// Sends the progress notifications that are due. All changes up to `revision` have been sent.
    fn report_progress(&mut self, revision: u64) {
        if self.progress_requested_at.take_if(|requested_at| *requested_at <= revision).is_some() {
            self.watches.report_progress(revision);
        }
        if Instant::now() >= self.next_progress {
            self.next_progress = Instant::now() + PROGRESS_INTERVAL;
            self.watches.notify_idle(revision);
        }
    }
}
