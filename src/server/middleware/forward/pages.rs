//! Fetches the next page of a list from the node that keeps its revision.
//!
//! The node that serves a page keeps that revision readable. Any other node can serve the next page only until it
//! flushes a change to that table, unless the table has a history. Cursors do not identify a node, so a node that no
//! longer has the revision queries all the others.

use bytes::Bytes;
use futures_util::{StreamExt as _, future::ready, stream::FuturesUnordered};
use meshstore_api::Error;
use tonic::Status;

use super::{Forwarder, Peer};
use crate::middleware::request::{Head, Payload, Reply};

/// A copy of the request for a page.
pub(crate) struct PageRequest<'f> {
    forwarder: &'f Forwarder,
    head: Box<Head>,
    message: Bytes,
}

impl Forwarder {
    pub(crate) fn copy_page_request(&self, head: &Head, message: &Bytes) -> PageRequest<'_> {
        PageRequest { forwarder: self, head: Box::new(head.clone()), message: message.clone() }
    }
}

impl PageRequest<'_> {
    /// Returns the local response. If that is `ViewTooOld` and another node has the page, returns that node's response
    /// instead.
    pub(crate) async fn or_from_peers(
        self,
        local: impl Future<Output = Result<Reply, Status>>,
    ) -> Result<Reply, Status> {
        match local.await {
            Err(status) if matches!(Error::from(status.clone()), Error::ViewTooOld { .. }) => {
                Box::pin(self.fetch_from_peers()).await.ok_or(status)
            }
            local => local,
        }
    }

    /// The first successful response. Waits only half of the remaining time, so that the caller gets an error before its deadline
    /// even if a peer hangs.
    async fn fetch_from_peers(&self) -> Option<Reply> {
        let timeout = self.head.deadline().ok()?.duration_since(tokio::time::Instant::now()) / 2;
        let others = self.forwarder.leadership.others().into_iter();
        let fetch = |(id, member)| {
            Peer { forwarder: self.forwarder, id, member }.call(&self.head, Payload::Message(self.message.clone()))
        };
        let calls: FuturesUnordered<_> = others.map(fetch).collect();
        tokio::time::timeout(timeout, calls.filter_map(|reply| ready(reply.ok())).next()).await.ok()?
    }
}
