//! Records the calls of handlers in the audit trail.
//!
//! To record the calls of another service, wrap it in [`Audited`] with the macro `audited!`, or call [`Auditor::begin`] and
//! [`Auditor::end`] in its handler. An operation is stored as text, so older members can read new ones.

use std::sync::Arc;

use meshstore_api::{
    Error,
    model::{
        Principal,
        audit::{Entry, Outcome},
        trace::{TRACEPARENT, TraceParent},
    },
};
use meshstore_domain::{audit::cut, documents::access::Actor};
use meshstore_node::Node;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status};

use super::{authorise::Asked, call::deadline, principal_of};
use crate::execution::audit::{Ended, Slip, Trail};

/// Records the calls of handlers.
#[derive(Clone)]
pub(crate) struct Auditor {
    node: Arc<Node>,
    trail: Trail,
}

/// What a call concerns: the service on whose behalf it is made, the collection, and a filter.
#[derive(Default)]
pub(crate) struct About {
    service: String,
    collection: String,
    filter: String,
}

impl About {
    pub(crate) fn of(service: &str, collection: &str, filter: &str) -> Self {
        Self { service: cut(service), collection: cut(collection), filter: cut(filter) }
    }

    /// For a call on etcd's keys, with the first key that it names.
    pub(crate) fn of_etcd_key(key: &[u8]) -> Self {
        Self::of("", "", &serde_json::json!({ "key": String::from_utf8_lossy(key) }).to_string())
    }
}

/// What an answer shows to the caller.
#[derive(Default)]
pub(crate) struct Shown {
    pub(crate) revision: u64,
    pub(crate) count: u64,
}

/// A call that will be recorded when it ends.
pub(crate) struct Open {
    slip: Slip,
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

    /// Begins to record a call, given its operation and whether it may change something. `about` is evaluated only if the call is
    /// recorded. The record of a change is written in the transaction of the change itself.
    ///
    /// Errors: those of [`Trail::slip`].
    pub(crate) async fn begin<T: Sync>(
        &self,
        request: &mut Request<T>,
        (operation, changes): (&str, bool),
        about: impl FnOnce(&T) -> About + Send,
    ) -> Result<Option<Open>, Status> {
        // The handler will refuse a malformed deadline.
        let deadline = deadline(request).unwrap_or_else(|_| Instant::now());
        let asked = &*request;
        let entry = || {
            let trace = asked.metadata().get(TRACEPARENT).and_then(|name| TraceParent::parse(name.as_bytes()));
            let request = trace.map_or(0, |trace| trace.trace_id().number());
            Entry { request, ..entry(asked.extensions(), operation, about(asked.get_ref())) }
        };
        let slip = self.trail.slip(&self.node, changes, entry, deadline).await?;
        if let Some(slip) = &slip {
            request.extensions_mut().insert(slip.clone());
        }
        Ok(slip.map(|slip| Open { slip, deadline }))
    }

    /// Records how a call ended, unless the change has done so. Errors: that of the answer; `Unavailable` if the call must be
    /// recorded and cannot be.
    pub(crate) async fn end<A>(
        &self,
        open: Option<Open>,
        answer: Result<Response<A>, Status>,
        shown: impl Fn(&A) -> Shown,
    ) -> Result<Response<A>, Status> {
        let Some(Open { slip, deadline }) = open else { return answer };
        let outcome = answer.as_ref().map_or_else(outcome, |_| Some(Outcome::Done));
        if let Some(outcome) = outcome {
            let Shown { revision, count } = answer.as_ref().map(|answer| shown(answer.get_ref())).unwrap_or_default();
            self.trail.ended(&self.node, slip, Ended { outcome, count, revision }, deadline).await?;
        }
        answer
    }
}

/// A service whose calls are recorded.
pub(crate) struct Audited<S> {
    pub(crate) service: Arc<S>,
    pub(crate) auditor: Auditor,
}

/// Implements a service trait for [`Audited`], given the name of each operation, what a call concerns, and how many items it
/// shows. Calls under `others` are not recorded, nor are those whose condition after `if` is false.
macro_rules! audited {
    (
        $trait:path, for $service:ident;
        changes { $($change:ident($changed:ident) -> $done:ident: $change_name:literal, |$wish:ident| $wished:expr $(, if $change_counts:expr)?;)* }
        reads { $($read:ident($asked:ident) -> $told:ident: $read_name:literal, |$question:ident| $about:expr, |$answer:ident| $count:expr $(, if $read_counts:expr)?;)* }
        others { $($other:ident($wanted:ident) -> $given:ident;)* }
    ) => {
        // The names must be in the list of operations, so that a search for an unknown name can say which ones exist.
        $(const _: () = assert!(meshstore_api::model::audit::is_operation($change_name));)*
        $(const _: () = assert!(meshstore_api::model::audit::is_operation($read_name));)*

        impl $trait for Audited<$service> {
            $(async fn $change(self: std::sync::Arc<Self>, mut request: Request<v1::$changed>) -> Answer<v1::$done> {
                $(if !$change_counts(request.get_ref()) {
                    return self.service.clone().$change(request).await;
                })?
                let open = self.auditor.begin(&mut request, ($change_name, true), |$wish| $wished).await?;
                let answer = self.service.clone().$change(request).await;
                self.auditor.end(open, answer, |_| Shown::default()).await
            })*

            $(async fn $read(self: std::sync::Arc<Self>, mut request: Request<v1::$asked>) -> Answer<v1::$told> {
                $(if !$read_counts(request.get_ref()) {
                    return self.service.clone().$read(request).await;
                })?
                let open = self.auditor.begin(&mut request, ($read_name, false), |$question| $about).await?;
                let answer = self.service.clone().$read(request).await;
                let shown = |$answer: &v1::$told| Shown {
                    revision: $answer.header.map_or(0, |header| header.revision),
                    count: $count as u64,
                };
                self.auditor.end(open, answer, shown).await
            })*

            $(async fn $other(self: std::sync::Arc<Self>, request: Request<v1::$wanted>) -> Answer<v1::$given> {
                self.service.clone().$other(request).await
            })*
        }
    };
}
pub(crate) use audited;

/// The outcome to record for a failed call. `None` if it may be retried or its outcome is unknown; if it has made a change, that
/// wrote a record itself.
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

fn entry(extensions: &::http::Extensions, operation: &str, about: About) -> Entry {
    let principal = &principal_of(extensions);
    let About { service, mut collection, filter } = about;
    let mut allowed_by = "";
    let mut acting = service.clone();
    // A caller who may not act as that service will be denied. The call is recorded as it was requested.
    if let Ok(actor) = Actor::new(principal, &service) {
        acting = actor.service().unwrap_or_default().into();
        if let Ok(whole) = actor.full_name(&collection) {
            allowed_by = match extensions.get::<Asked>() {
                Some(asked) if asked.allow(principal, &whole) => "role",
                _ => actor.allowed_by(&whole),
            };
            collection = whole;
        }
    }
    let itself = matches!(principal, Principal::Service(own) if *own == acting);
    Entry {
        service: acting,
        principal: if itself { String::new() } else { principal.to_string() },
        operation: operation.into(),
        collection,
        filter,
        allowed_by: allowed_by.into(),
        ..Entry::default()
    }
}
