//! The `Watch` service: change streams, a gRPC stream for each watch.
//!
//! The caller is authenticated and authorised when the watch begins, and again whenever messages are about to be sent
//! ([`Reader::reauthorise`]), even if another watcher encoded them. So a revoked rule ends the watch at its next
//! message or progress report. A revoked token ends it at once ([`crate::middleware::load_limits`]). The watch itself
//! checks the grants made by owners of collections.

pub mod operations;

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use futures_util::{
    StreamExt,
    stream::{
        BoxStream, {self},
    },
};
use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{Principal, document::Permission, watch::WatchMessage},
    proto::v1::{self, watch_request::What},
};
use meshstore_domain::documents::access::Actor;
use meshstore_node::{Node, Permit as _};
use tonic::{Response, Status};

use super::handlers;
use crate::{
    execution::permissions::Permit,
    middleware::{
        audit::{Auditor, Subject, Summary},
        authenticate::Credentials,
        call::Call,
        request::Request,
        required_permissions::Collections,
    },
    protocol::encoded::{Encoded, framed},
};

/// The retry delay for a caller whose connection has too many watches, in milliseconds.
const RETRY_AFTER_MS: u64 = 1_000;

/// The `Watch` service.
pub(super) struct Watch {
    pub(super) node: Arc<Node>,
    pub(super) auditor: Auditor,
    /// Whether watches of etcd's keys are audited.
    pub(super) audits_etcd: bool,
}

/// The stream type that tonic expects. It stays empty: a watch sends a pre-encoded body ([`Encoded`]).
type Messages = BoxStream<'static, Result<v1::WatchResponse, Status>>;

impl handlers::Watch for Watch {
    async fn watch(self: Arc<Self>, mut request: Request<v1::WatchRequest>) -> Result<Response<Messages>, Status> {
        let subject = match &request.message.what {
            Some(What::Documents(documents)) => {
                Subject::new(&documents.service, &documents.collection, &documents.filter_json)
            }
            Some(What::Values(values)) if self.audits_etcd && values.namespace == meshstore_etcd::NAMESPACE => {
                Subject::etcd_key(b"")
            }
            _ => return self.begin(request).await,
        };
        // The audit trail records the beginning of the watch, but not its messages.
        let pending = self.auditor.begin(&mut request, "watch", false, |_| subject);
        let result = self.begin(request).await;
        self.auditor.end(pending, result, |_| Summary::default()).await
    }
}

impl Watch {
    async fn begin(&self, request: Request<v1::WatchRequest>) -> Result<Response<Messages>, Status> {
        let slot = WatchSlot::acquire(&request)?;
        let principal = request.head.principal().clone();
        let credentials = request.head.origin.credentials.clone();
        let (mut call, request) = Call::open_addressed(&self.node, request).await?;
        let actor = match &request.what {
            Some(What::Documents(documents)) => {
                call.authorise_actor(
                    &principal,
                    &documents.service,
                    Collections::Collection(&documents.collection),
                    Permission::Read,
                )
                .await?
            }
            _ => Actor::new(&principal, "")?,
        };
        let watch = operations::Watch::open(&self.node, &actor, request.try_into()?, call.deadline).await?;
        let reader = Reader { principal, credentials, permit: call.permit };
        let encode = |message: WatchMessage| framed(&v1::WatchResponse::from(message));
        let messages = stream::unfold(Some((watch, reader, slot)), move |open| async move {
            let (mut watch, reader, slot) = open?;
            let messages = match watch.next(encode).await {
                Ok(messages) => reader.reauthorise().map(|()| messages),
                Err(error) => Err(error),
            };
            // The stream ends after an error.
            let open = messages.is_ok().then_some((watch, reader, slot));
            Some((messages.map_err(Status::from), open))
        });
        let mut response = Response::new(stream::empty().boxed());
        response.extensions_mut().insert(Encoded::new(messages.boxed()));
        Ok(response)
    }
}

/// The caller of a watch, with its credentials and permit.
pub(super) struct Reader {
    pub(super) principal: Principal,
    /// The caller's credentials; `None` if callers are not authenticated.
    pub(super) credentials: Option<Credentials>,
    /// `None` if the caller may see everything.
    pub(super) permit: Option<Permit>,
}

impl Reader {
    /// Checks that the caller may still receive messages. Errors: `PermissionDenied`; `Unauthenticated`; `Unavailable`.
    pub(super) fn reauthorise(&self) -> Result<()> {
        if let Some(credentials) = &self.credentials
            && credentials.authenticate()?.principal != self.principal
        {
            return Err(Error::Unauthenticated("the watch was started by another caller".into()));
        }
        self.permit.as_ref().map_or(Ok(()), |permit| permit.check().map(drop))
    }
}

/// Counts a watch of a connection until it is dropped.
struct WatchSlot(Arc<AtomicUsize>);

impl WatchSlot {
    /// Counts one more watch. Errors: `ResourceExhausted`.
    fn acquire<T>(request: &Request<T>) -> Result<Self> {
        let watches = request.head.origin.connection.as_ref().map(|connection| Arc::clone(&connection.watches));
        let slot = Self(watches.unwrap_or_default());
        if slot.0.fetch_add(1, SeqCst) >= limits::WATCHES_PER_CONNECTION {
            let max = limits::WATCHES_PER_CONNECTION;
            let reason = format!("this connection has {max} watches, which is the limit; use another connection");
            return Err(Error::ResourceExhausted { cause: Cause::Overloaded, reason, retry_after_ms: RETRY_AFTER_MS });
        }
        Ok(slot)
    }
}

impl Drop for WatchSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

#[cfg(test)]
mod tests;
