//! Records the calls of handlers in the audit trail.
//!
//! To record the calls of another service, wrap it in [`Audited`] with the macro `audited!`, or call [`Auditor::begin`] and
//! [`Auditor::end`] in its handler. An operation is stored as text, so a new one needs no feature level.

use std::sync::Arc;

use meshstore_api::{
    Error,
    model::{
        Principal,
        audit::{Entry, Outcome},
    },
};
use meshstore_domain::{audit::truncate, documents::access::Actor};
use meshstore_node::Node;
use tokio::time::Instant;
use tonic::{Code, Response, Status};

use super::request::{Head, Request};
use crate::execution::audit::{CallResult, PendingEntry, Trail};

/// Records the calls of handlers.
#[derive(Clone)]
pub(crate) struct Auditor {
    node: Arc<Node>,
    trail: Trail,
}

/// The target of a call: the service on whose behalf it is made, the collection, and a filter.
#[derive(Default)]
pub(crate) struct Subject {
    service: String,
    collection: String,
    filter: String,
}

impl Subject {
    pub(crate) fn new(service: &str, collection: &str, filter: &str) -> Self {
        Self { service: truncate(service), collection: truncate(collection), filter: truncate(filter) }
    }

    /// The subject of a call on etcd's keys. `key` is the first key in the request.
    pub(crate) fn etcd_key(key: &[u8]) -> Self {
        Self::new("", "", &serde_json::json!({ "key": String::from_utf8_lossy(key) }).to_string())
    }
}

/// The part of a response that the audit entry records: the revision that was read, and the number of items.
#[derive(Default)]
pub(crate) struct Summary {
    pub(crate) revision: u64,
    pub(crate) count: u64,
}

/// A call that will be recorded when it ends.
pub(crate) struct PendingAudit {
    entry: PendingEntry,
    deadline: Instant,
}

impl Auditor {
    pub(crate) fn new(node: Arc<Node>, trail: Trail) -> Self {
        Self { node, trail }
    }

    /// Wraps a service so that its calls are recorded.
    pub(crate) fn audited<S>(&self, service: S) -> Arc<Audited<S>> {
        Arc::new(Audited { service: Arc::new(service), auditor: self.clone() })
    }

    /// Begins to record a call, given its operation and whether it may change something. `subject` is evaluated only if the call is
    /// recorded. The record of a change is written in the transaction of the change itself.
    pub(crate) fn begin<T>(
        &self,
        request: &mut Request<T>,
        operation: &str,
        may_write: bool,
        subject: impl FnOnce(&T) -> Subject,
    ) -> Option<PendingAudit> {
        // The handler will refuse a malformed deadline.
        let deadline = request.head.deadline().unwrap_or_else(|_| Instant::now());
        let new_entry = || entry(&request.head, operation, subject(&request.message));
        let entry = self.trail.begin_entry(&self.node, may_write, new_entry);
        if entry.is_some() {
            request.head.audit_entry.clone_from(&entry);
        }
        entry.map(|entry| PendingAudit { entry, deadline })
    }

    /// Records how a call ended, unless its write already did. Errors: the error in `result`; `Unavailable` if the call
    /// must be recorded and cannot be.
    pub(crate) async fn end<A>(
        &self,
        pending: Option<PendingAudit>,
        result: Result<Response<A>, Status>,
        summary: impl Fn(&A) -> Summary,
    ) -> Result<Response<A>, Status> {
        let Some(PendingAudit { entry, deadline }) = pending else { return result };
        let outcome = result.as_ref().map_or_else(outcome, |_| Some(Outcome::Done));
        if let Some(outcome) = outcome {
            let Summary { revision, count } =
                result.as_ref().map(|response| summary(response.get_ref())).unwrap_or_default();
            self.trail.end_entry(&self.node, entry, CallResult { outcome, count, revision }, deadline).await?;
        }
        result
    }
}

/// A service whose calls are recorded.
pub(crate) struct Audited<S> {
    pub(crate) service: Arc<S>,
    pub(crate) auditor: Auditor,
}

/// Implements a service trait for [`Audited`], given the name of each operation, the subject of a call, and how many
/// items it returns. Calls under `others` are not recorded, nor are those whose condition after `if` is false.
macro_rules! audited {
    (
        $trait:path, for $service:ident;
        changes { $($change:ident($change_request:ident) -> $change_response:ident: $change_name:literal, |$change_binding:ident| $change_subject:expr $(, if $change_if:expr)?;)* }
        reads { $($read:ident($read_request:ident) -> $read_response:ident: $read_name:literal, |$read_binding:ident| $subject:expr, |$response:ident| $count:expr $(, if $read_if:expr)?;)* }
        others { $($other:ident($other_request:ident) -> $other_response:ident;)* }
    ) => {
        // The names must be in the list of operations, so that a search for an unknown name can say which ones exist.
        $(const _: () = assert!(meshstore_api::model::audit::is_operation($change_name));)*
        $(const _: () = assert!(meshstore_api::model::audit::is_operation($read_name));)*

        impl $trait for Audited<$service> {
            $(async fn $change(self: std::sync::Arc<Self>, mut request: Request<meshstore_api::proto::v1::$change_request>) -> RpcResult<meshstore_api::proto::v1::$change_response> {
                $(if !$change_if(&request.message) {
                    return self.service.clone().$change(request).await;
                })?
                let pending = self.auditor.begin(&mut request, $change_name, true, |$change_binding| $change_subject);
                let result = self.service.clone().$change(request).await;
                self.auditor.end(pending, result, |_| Summary::default()).await
            })*

            $(async fn $read(self: std::sync::Arc<Self>, mut request: Request<meshstore_api::proto::v1::$read_request>) -> RpcResult<meshstore_api::proto::v1::$read_response> {
                $(if !$read_if(&request.message) {
                    return self.service.clone().$read(request).await;
                })?
                let pending = self.auditor.begin(&mut request, $read_name, false, |$read_binding| $subject);
                let result = self.service.clone().$read(request).await;
                let summary = |$response: &meshstore_api::proto::v1::$read_response| Summary {
                    revision: $response.header.map_or(0, |header| header.revision),
                    count: $count as u64,
                };
                self.auditor.end(pending, result, summary).await
            })*

            $(async fn $other(self: std::sync::Arc<Self>, request: Request<meshstore_api::proto::v1::$other_request>) -> RpcResult<meshstore_api::proto::v1::$other_response> {
                self.service.clone().$other(request).await
            })*
        }
    };
}
pub(crate) use audited;

/// The outcome to record for a failed call. `None` if the call may be retried or its outcome is unknown; if its write
/// was applied, that write included the audit record.
fn outcome(status: &Status) -> Option<Outcome> {
    match status.code() {
        Code::ResourceExhausted if Error::from(status.clone()).is_full() => Some(Outcome::Failed),
        Code::PermissionDenied | Code::Unauthenticated => Some(Outcome::Denied),
        Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::FailedPrecondition
        | Code::Aborted
        | Code::OutOfRange => Some(Outcome::Failed),
        _ => None,
    }
}

fn entry(head: &Head, operation: &str, subject: Subject) -> Entry {
    let principal = head.principal();
    let Subject { service, mut collection, filter } = subject;
    let mut allowed_by = "";
    let mut acting_service = service.clone();
    // A caller who may not act as that service will be denied. The call is recorded as it was requested.
    if let Ok(actor) = Actor::new(principal, &service) {
        acting_service = actor.service().unwrap_or_default().into();
        if let Ok(full_name) = actor.full_name(&collection) {
            allowed_by = match &head.access_check {
                Some(check) if check.allows_by_role(&head.origin.grantee(), &full_name) => "role",
                _ => actor.allowed_by(&full_name),
            };
            collection = full_name;
        }
    }
    let acts_as_itself = matches!(principal, Principal::Service(own) if *own == acting_service);
    Entry {
        request: head.trace.map_or(0, |trace| trace.trace_id().number()),
        service: acting_service,
        principal: if acts_as_itself { String::new() } else { principal.to_string() },
        operation: operation.into(),
        collection,
        filter,
        allowed_by: allowed_by.into(),
        ..Entry::default()
    }
}
