//! Handles a leader's appends and leadership confirmations, as single calls and as streams.

use std::{future::ready, sync::Arc};

use futures_util::{
    FutureExt, StreamExt,
    stream::{self, BoxStream},
};
use meshstore_api::proto::v1::{AppendRequest, AppendResponse, FollowsRequest, FollowsResponse, Pulse};
use openraft::errors::Fatal;
use tokio::sync::mpsc;
use tonic::{Request, Status, Streaming};

use super::{
    Consensus, PeerParts,
    check::{Caller, Process, check_member},
    malformed,
};
use crate::{
    monitor::{freshness::Lead, space::Level},
    types::TypeConfig,
    wire::{self, Append, Appended},
};

/// The fields of an append request that its response needs.
pub(super) struct AppendMeta {
    echo: Option<Pulse>,
    lead: Option<Lead>,
    call: u64,
}

impl<C: Consensus> PeerParts<C> {
    /// Decodes an append, and checks that there is space for its entries.
    pub(super) fn decode_append(&self, request: AppendRequest) -> Result<(Append, AppendMeta), Status> {
        let meta = AppendMeta { echo: request.echo, lead: wire::lead(&request), call: request.call };
        let request = wire::open_append(request).map_err(malformed)?;
        self.check_disk_space(&request)?;
        Ok((request, meta))
    }

    /// A node whose disk is almost full rejects entries. It lags, and catches up when there is space, instead of being
    /// stopped by a write that fails. It still accepts heartbeats, and serves stale reads that report the age of its
    /// data.
    fn check_disk_space(&self, request: &Append) -> Result<(), Status> {
        let Self { space, identity, .. } = self;
        let full = !request.entries.is_empty() && space.level() == Level::Full;
        if !full {
            return Ok(());
        }
        let node = identity.node();
        let path = space.path().display();
        let usage = space.own().unwrap_or_default();
        Err(Status::unavailable(format!("the disk of node {node} is full ({path}: {usage}): it accepts no entries")))
    }

    /// Encodes the response to an append.
    pub(super) fn append_response(
        &self,
        appended: &Appended,
        AppendMeta { echo, lead, call }: AppendMeta,
    ) -> AppendResponse {
        // Only an append that was accepted is sure to come from the leader of this term.
        if matches!(appended, Appended::Success | Appended::PartialSuccess(_)) {
            self.freshness.heard(echo, lead);
        }
        let disk = self.space.own().map(Into::into);
        let envelope = wire::appended(appended);
        let pulse = Some(self.freshness.pulse());
        let response = AppendResponse { envelope, pulse, disk, call, sum: 0 };
        AppendResponse { sum: wire::appended_sum(&response), ..response }
    }

    /// The response to a leadership confirmation: whether this node still follows the requesting leader.
    pub(super) fn follows_response(&self, request: &FollowsRequest) -> FollowsResponse {
        let follows = self.standing.follows(request.term, request.leader);
        FollowsResponse { follows, crc32c: wire::follows_sum(request, follows) }
    }

    /// The messages of a stream, until the listener is closed. The caller is checked for each: in the meantime it may have been
    /// removed, or another process may have been found to be its node.
    pub(super) fn checked_messages<T: 'static>(
        &self,
        request: Request<Streaming<T>>,
    ) -> BoxStream<'static, Result<T, Status>> {
        let caller: Option<Caller> = request.extensions().get().copied();
        let process: Process = request.extensions().get().copied().unwrap_or_default();
        let standing = Arc::clone(&self.standing);
        let mut closed = self.closed.clone();
        let end = async move {
            // Fails if the sender is gone, and with it the node.
            let _ = closed.wait_for(|closed| *closed).await;
        };
        let admit = move |message: Result<T, Status>| {
            let message = message?;
            let Some(caller) = caller else { return Ok(message) };
            check_member(&*standing, caller)?;
            let unverified = || Status::unavailable("it must be checked again which process is the caller's node");
            standing.is_process_of(caller, process).then_some(message).ok_or_else(unverified)
        };
        request.into_inner().take_until(end.boxed()).map(admit).boxed()
    }

    /// The responses to a stream of appends, in order, up to the first that is not accepted.
    pub(super) fn append_responses(
        self: &Arc<Self>,
        requests: Request<Streaming<AppendRequest>>,
    ) -> BoxStream<'static, Result<AppendResponse, Status>> {
        // Carries the `AppendMeta` of each append to its response, and at the end the reason why there are no more.
        let (meta_sender, meta_receiver) = mpsc::unbounded_channel();
        let appends = self.checked_messages(requests).scan(
            (meta_sender, Arc::clone(self)),
            move |(meta_sender, parts), request| {
                let decoded = request.and_then(|request| parts.decode_append(request));
                let (append, meta) = match decoded {
                    Ok((append, meta)) => (Some(append), Ok(meta)),
                    Err(status) => (None, Err(status)),
                };
                // Fails if the responses are not wanted any more.
                let _ = meta_sender.send(meta);
                ready(append)
            },
        );
        let responses = self.consensus.append_all(appends.boxed());
        let state = Some((responses, meta_receiver, Arc::clone(self)));
        let responses = stream::unfold(state, |state| async move {
            let (mut responses, mut meta_receiver, parts) = state?;
            match (responses.next().await, meta_receiver.try_recv()) {
                (Some(Ok(response)), Ok(Ok(meta))) => {
                    Some((Ok(parts.append_response(&response, meta)), Some((responses, meta_receiver, parts))))
                }
                (Some(Err(fatal)), _) => Some((Err(parts.stopped_status(&fatal)), None)),
                (None, Ok(Err(status))) => Some((Err(status), None)),
                (Some(Ok(_)) | None, _) => None,
            }
        });
        responses.boxed()
    }

    pub(super) fn stopped_status(&self, fatal: &Fatal<TypeConfig>) -> Status {
        Status::unavailable(format!("node {} has stopped: {fatal}", self.identity.node()))
    }
}
