//! The consensus log: application entries in the Raft log itself, and a separate log for each group.
//!
//! `AppendToRaft` takes no term or index, because they are known only when Raft appends the entry, which may batch
//! several proposals. The response gives the entry's position.

mod operations;

use std::sync::Arc;

use meshstore_api::{
    Error,
    model::{
        consensus_log::{Indexes, LogEntry},
        mesh::PageRequest,
    },
    proto::{consensus_log::raft_part, v1},
};
use meshstore_domain::{
    consensus_log::{Log, append, application, application_entry, delete, get, list},
    large_deletion, page_limit,
};
use meshstore_node::Node;
use tonic::Response;

use super::handlers::{self, RpcResult};
use crate::{
    execution::{self, Done, blocking},
    middleware::{call::Call, request::Request},
};

/// The `ConsensusLog` service.
pub(super) struct ConsensusLog {
    node: Arc<Node>,
}

impl ConsensusLog {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}

impl handlers::ConsensusLog for ConsensusLog {
    async fn append_to_raft(
        self: Arc<Self>,
        request: Request<v1::AppendToRaftRequest>,
    ) -> RpcResult<v1::AppendToRaftResponse> {
        let (call, v1::AppendToRaftRequest { attempt, entry_json }) = Call::open(request).await?;
        let caller = call.caller(attempt)?;
        let retry = caller.attempt.filter(|_| caller.is_retry());
        let Done { revision, position, .. } =
            execution::write(self.node.as_ref(), caller, application(entry_json)?).await?;
        let location = match retry {
            // Only the log knows which attempt was executed.
            Some(attempt) => self.node.find_call(attempt.into()).await?,
            None => position.ok_or_else(|| Error::Unexpected("the entry has no position in the log".into()))?,
        };
        let term = location.position.term;
        let index = location.position.index;
        let leader_id = self.node.id();
        let ordinal = location.ordinal;
        Ok(Response::new(v1::AppendToRaftResponse { revision, leader_id, term, index, ordinal }))
    }

    async fn read_raft(self: Arc<Self>, request: Request<v1::ReadRaftRequest>) -> RpcResult<v1::ReadRaftResponse> {
        let (call, v1::ReadRaftRequest { first_index: first, last_index: last, limit }) = Call::open(request).await?;
        let indexes = Indexes { first, last };
        let limit = page_limit(limit)?;
        let part = operations::read_raft(&self.node, indexes, limit, call.deadline).await?;
        Ok(Response::new(raft_part(self.node.id(), part, application_entry)))
    }

    async fn append_entry(self: Arc<Self>, request: Request<v1::AppendEntryRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::AppendEntryRequest { attempt, group, term, index, entry_json }) = Call::open(request).await?;
        call.write(&self.node, attempt, append(&group, LogEntry { term, index, entry_json })?).await
    }

    async fn get_entry(self: Arc<Self>, request: Request<v1::GetEntryRequest>) -> RpcResult<v1::GetEntryResponse> {
        let (call, v1::GetEntryRequest { read, group, index, term, appended }) = Call::open(request).await?;
        let log = Log::named(&group, appended)?;
        call.read(&self.node, read, None, |view| get(view, log, index, term)).await
    }

    async fn list_entries(
        self: Arc<Self>,
        request: Request<v1::ListEntriesRequest>,
    ) -> RpcResult<v1::ListEntriesResponse> {
        let (call, request) = Call::open(request).await?;
        let v1::ListEntriesRequest { read, group, first_index: first, last_index: last, page, appended } = request;
        let page = PageRequest::from(page);
        let list = list(Log::named(&group, appended)?, Indexes { first, last }, &page)?;
        call.list(&self.node, read, list.revision(), page.limit, |view| list.read(view)).await
    }

    async fn delete_entries(
        self: Arc<Self>,
        request: Request<v1::DeleteEntriesRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, request) = Call::open(request).await?;
        let v1::DeleteEntriesRequest { attempt, group, first_index: first, last_index: last, appended } = request;
        let mut write = delete(Log::named(&group, appended)?, first..=last.unwrap_or(u64::MAX))?;
        if !call.is_in_transaction() && blocking(|| large_deletion::is_needed(&self.node.local_view()?, &write))? {
            write.transaction.then.insert(0, large_deletion::RAISE_LIMITS);
        }
        call.write(&self.node, attempt, write).await
    }
}
