//! etcd's service `Watch`: a stream with many watches, fed from the changes that the node keeps.
//!
//! The next commit is looked at only when all messages for the last one were taken. So a slow reader costs no memory: once the
//! node has dropped what a watch has not seen, the watch ends as "compacted". The caller's permission is checked before each message.

use std::{sync::Arc, time::Duration};

use futures_util::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use meshstore_api::{Error, Result, model::ScopeId};
use meshstore_core::View;
use meshstore_domain::kv::raw;
use meshstore_etcd::{
    FIRST_REVISION, NAMESPACE, errors, past,
    watch::{WATCH_BYTES, Watches},
    wire::{ResponseHeader, WatchRequest, WatchResponse, watch_request::RequestUnion},
};
use meshstore_node::{Group, Look, Node, Watcher};
use tokio::{task::coop::consume_budget, time::Instant};
use tonic::{Request, Response, Status, Streaming};

use super::{Etcd, Kept, header, kv::Ring};
use crate::{
    door::{
        call::Call,
        load_limits::{Memory, Part},
        principal_of,
    },
    services::{handlers::Answer, watch::Reader},
};

/// How often an idle watch that has asked for it is told of progress.
const PROGRESS: Duration = Duration::from_secs(5);
/// How often a stream that owes a report of progress looks whether the node has come far enough.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

impl Etcd {
    pub(super) async fn watch(
        self: Arc<Self>,
        request: Request<Streaming<WatchRequest>>,
    ) -> Answer<BoxStream<'static, Result<WatchResponse, Status>>> {
        let principal = principal_of(request.extensions());
        let credentials = request.extensions().get().cloned();
        let (call, requests) = Call::open(request).await?;
        let served = Served {
            watcher: self.node.watches().watcher()?,
            node: Arc::clone(&self.node),
            kept: self.kept.clone(),
            blind: self.node.blind(),
            reader: Reader { principal, credentials, permit: call.permit },
            // Watches go on when the client has no more requests.
            requests: requests.chain(stream::pending()).boxed(),
            watches: Watches::default(),
            memory: call.memory,
            held_bytes: 0,
            place: None,
            checked: false,
            values: None,
            owed_progress: None,
            next_progress: Instant::now() + PROGRESS,
        };
        let messages = stream::try_unfold(served, |mut served| async move { Ok(Some((served.next().await?, served))) });
        Ok(Response::new(messages.boxed()))
    }
}

/// A position in a group of commits.
struct Place {
    group: Arc<Group>,
    commit: usize,
    /// The scope of the keys.
    values: Option<ScopeId>,
}

struct Served {
    node: Arc<Node>,
    kept: Kept,
    watcher: Watcher,
    /// A view without records, to which faults are reported.
    blind: View,
    reader: Reader,
    requests: BoxStream<'static, Result<WatchRequest, Status>>,
    watches: Watches,
    memory: Memory,
    /// What the watches and their messages took when they were last measured, and what was reserved since.
    held_bytes: usize,
    place: Option<Place>,
    /// The scope of the keys when it was last looked up.
    values: Option<ScopeId>,
    /// Whether the keys are known to have been in that scope since the position of every watch.
    checked: bool,
    /// The revision at which the client has asked for progress, until it is told.
    owed_progress: Option<u64>,
    next_progress: Instant,
}

impl Served {
    async fn next(&mut self) -> Result<WatchResponse, Status> {
        let told = |error: Error| errors::status(&error);
        loop {
            if let Some(message) = self.watches.outbox.pop_front() {
                self.reader.may_go_on().map_err(told)?;
                let header =
                    message.header.map(|own| ResponseHeader { revision: own.revision, ..header(&self.node, 0) });
                return Ok(WatchResponse { header, ..message });
            }
            consume_budget().await;
            // Requests go first, so that a busy watch can be cancelled.
            let mut request = self.requests.next().now_or_never().flatten();
            if request.is_none() && !self.measured_step().map_err(told)? && self.watches.outbox.is_empty() {
                let until = if self.owed_progress.is_some() { Instant::now() + LOOK_AGAIN } else { self.next_progress };
                tokio::select! {
                    next = self.requests.next() => request = next,
                    () = self.watcher.woken() => {}
                    () = tokio::time::sleep_until(until) => {}
                }
            }
            if let Some(request) = request.transpose()?.and_then(|request| request.request_union) {
                self.take(request).await.map_err(told)?;
            }
        }
    }

    async fn take(&mut self, request: RequestUnion) -> Result<()> {
        if matches!(&request, RequestUnion::CreateRequest(create) if create.start_revision > 0) {
            // A compaction that this node has acknowledged may have removed the start.
            self.kept.catch_up(&self.node).await;
        }
        let now = self.node.revision().max(self.kept.answered()).max(FIRST_REVISION);
        match request {
            RequestUnion::CreateRequest(create) => {
                if let Err(refusal) = self.memory.reserve(Part::State, self.held_bytes + WATCH_BYTES) {
                    self.watches.refuse(&refusal.to_string(), now);
                    return Ok(());
                }
                self.held_bytes += WATCH_BYTES;
                // The new watch may begin earlier.
                (self.place, self.checked) = (None, false);
                self.watches.create(&self.node.view_at_hand()?, now, &create)?;
            }
            RequestUnion::CancelRequest(cancel) => self.watches.cancel(cancel.watch_id, now),
            RequestUnion::ProgressRequest(_) => self.owed_progress = Some(now),
        }
        Ok(())
    }

    /// Makes a step, and counts what the stream holds after it. The stream is polled only while there is room for that.
    fn measured_step(&mut self) -> Result<bool> {
        let may_be_more = self.step()?;
        self.held_bytes = self.watches.bytes();
        self.memory.count(Part::State, self.held_bytes);
        Ok(may_be_more)
    }

    /// Looks at the next commit. Returns whether there may be more.
    fn step(&mut self) -> Result<bool> {
        if let Some(Place { group, commit, values }) = &mut self.place
            && let Some(next) = group.commits().get(*commit)
        {
            *commit += usize::from(self.watches.tell(&self.blind, next, values)?);
            return Ok(true);
        }
        self.place = None;
        self.watcher.check_open()?;
        let view = self.node.view_at_hand()?;
        let position = self.watches.position().unwrap_or(view.revision());
        let look = match self.look(&view, position) {
            Err(Error::NoLongerCovered { oldest, .. }) => {
                // A position from before a restored backup is older than all that is kept, whatever its number.
                let kept_after = if oldest > position { oldest } else { self.node.revision() };
                self.watches.end_before(oldest.max(position + 1), kept_after + 1);
                return Ok(true);
            }
            look => look?,
        };
        self.watches.advance(look.until);
        if let Some(group) = look.group {
            let commit = group.commits().partition_point(|commit| commit.revision <= look.until);
            self.place = Some(Place { group, commit, values: self.values });
        } else if look.newest {
            self.report(look.until.min(self.node.revision()).max(FIRST_REVISION));
            return Ok(false);
        }
        Ok(true)
    }

    /// What follows a revision in the scope in which the keys are now. Errors: `NoLongerCovered`, also if they were elsewhere.
    fn look(&mut self, view: &View, position: u64) -> Result<Look> {
        let values = raw::scope(view, NAMESPACE)?;
        self.watcher.follow(past::scopes(values));
        let look = self.watcher.look(position);
        if !self.checked || values != self.values {
            let kept =
                if let Err(Error::NoLongerCovered { oldest, .. }) = look { oldest.max(position) } else { position };
            if let Some(oldest) = past::last_replacement(view, &Ring(&self.node), kept)? {
                return Err(Error::NoLongerCovered { revision: position, oldest });
            }
            (self.values, self.checked) = (values, true);
        }
        look
    }

    /// Reports that everything up to `seen` was told, as far as that is asked for.
    fn report(&mut self, seen: u64) {
        if self.owed_progress.take_if(|asked_at| *asked_at <= seen).is_some() {
            self.watches.report(seen);
        }
        if Instant::now() >= self.next_progress {
            self.next_progress = Instant::now() + PROGRESS;
            self.watches.notify(seen);
        }
    }
}
