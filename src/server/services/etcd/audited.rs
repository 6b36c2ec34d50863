//! Records the calls on etcd's keys in the audit trail, if the configuration asks for it. The handlers know nothing of this.

use std::sync::Arc;

use meshstore_etcd::{
    txn,
    wire::{self, TxnRequest, request_op},
};

use super::Etcd;
use crate::{
    middleware::{
        audit::{Subject, Summary},
        request::Request,
    },
    services::handlers::RpcResult,
};

impl Etcd {
    /// Runs a handler, and records its call.
    pub(super) async fn audited<Q: AuditedRequest, F: Future<Output = RpcResult<Q::Response>>>(
        self: Arc<Self>,
        mut request: Request<Q>,
        handler: fn(Arc<Self>, Request<Q>) -> F,
    ) -> RpcResult<Q::Response> {
        if !self.state.is_audited {
            return handler(self, request).await;
        }
        let writes = request.message.writes();
        let subject = |request: &Q| Subject::etcd_key(request.key());
        let entry = self.auditor.begin(&mut request, Q::OPERATION, writes, subject);
        let response = handler(Arc::clone(&self), request).await;
        self.auditor.end(entry, response, Q::summary).await
    }
}

/// A request of etcd's API that can be audited. It provides the fields of its audit entry.
pub(super) trait AuditedRequest: Sync {
    type Response;
    const OPERATION: &'static str;

    /// The first key that the request names.
    fn key(&self) -> &[u8];

    fn writes(&self) -> bool {
        true
    }

    fn summary(_response: &Self::Response) -> Summary {
        Summary::default()
    }
}

impl AuditedRequest for wire::RangeRequest {
    type Response = wire::RangeResponse;
    const OPERATION: &'static str = "etcd-range";

    fn key(&self) -> &[u8] {
        &self.key
    }

    fn writes(&self) -> bool {
        false
    }

    fn summary(response: &Self::Response) -> Summary {
        Summary {
            revision: response.header.map_or(0, |header| header.revision.cast_unsigned()),
            count: response.kvs.len() as u64,
        }
    }
}

impl AuditedRequest for wire::PutRequest {
    type Response = wire::PutResponse;
    const OPERATION: &'static str = "etcd-put";

    fn key(&self) -> &[u8] {
        &self.key
    }
}

impl AuditedRequest for wire::DeleteRangeRequest {
    type Response = wire::DeleteRangeResponse;
    const OPERATION: &'static str = "etcd-delete";

    fn key(&self) -> &[u8] {
        &self.key
    }
}

impl AuditedRequest for wire::ImportRequest {
    type Response = wire::Done;
    const OPERATION: &'static str = "etcd-import";

    fn key(&self) -> &[u8] {
        self.kvs.first().map_or(&[], |first| &first.key)
    }
}

impl AuditedRequest for TxnRequest {
    type Response = wire::TxnResponse;
    const OPERATION: &'static str = "etcd-txn";

    fn key(&self) -> &[u8] {
        first_key(self)
    }

    fn writes(&self) -> bool {
        txn::writes(self)
    }
}

fn first_key(txn: &TxnRequest) -> &[u8] {
    let operation_key = txn::operations(txn).into_iter().find_map(|request| match request {
        request_op::Request::RequestPut(put) => Some(&put.key),
        request_op::Request::RequestDeleteRange(delete) => Some(&delete.key),
        request_op::Request::RequestRange(range) => Some(&range.key),
        request_op::Request::RequestTxn(_) => None,
    });
    operation_key.map_or(&[], |key| key)
}
