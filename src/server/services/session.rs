//! The `Session` service: client sessions, which deduplicate retried writes so that each is executed exactly once.

use std::sync::Arc;

use meshstore_api::{
    Error, Result, limits,
    proto::v1::{
        CloseSessionRequest, CloseSessionResponse, KeepSessionRequest, KeepSessionResponse, OpenSessionRequest,
        OpenSessionResponse,
    },
};
use meshstore_node::Node;
use tonic::{Response, Status};

use super::handlers;
use crate::middleware::{call::Call, request::Request};

/// Lifetime of an idle session if the client names none, in milliseconds.
const TTL_DEFAULT_MS: u64 = 60_000;

/// The `Session` service.
pub(super) struct Session {
    node: Arc<Node>,
}

impl Session {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}

impl handlers::Session for Session {
    async fn open_session(
        self: Arc<Self>,
        request: Request<OpenSessionRequest>,
    ) -> Result<Response<OpenSessionResponse>, Status> {
        let (call, OpenSessionRequest { ttl_ms }) = Call::open(request).await?;
        let ttl_ms = checked_ttl(ttl_ms)?;
        let max = limits::SESSIONS_PER_PRINCIPAL;
        if call.permit.is_some() && self.node.sessions_of(&call.principal) >= max {
            let principal = call.principal;
            let reason = format!(
                "{principal} has {max} sessions open, which is the limit: close unused ones, or wait until they expire"
            );
            return Err(Error::Refused(reason).into());
        }
        let session = self.node.open_session(call.principal, ttl_ms, call.deadline).await?;
        Ok(Response::new(OpenSessionResponse { session, ttl_ms }))
    }

    async fn keep_session(
        self: Arc<Self>,
        request: Request<KeepSessionRequest>,
    ) -> Result<Response<KeepSessionResponse>, Status> {
        let (call, KeepSessionRequest { session }) = Call::open(request).await?;
        self.node.keep_session(call.principal, checked_session(session)?, call.deadline).await?;
        Ok(Response::new(KeepSessionResponse {}))
    }

    async fn close_session(
        self: Arc<Self>,
        request: Request<CloseSessionRequest>,
    ) -> Result<Response<CloseSessionResponse>, Status> {
        let (call, CloseSessionRequest { session }) = Call::open(request).await?;
        self.node.close_session(call.principal, checked_session(session)?, call.deadline).await?;
        Ok(Response::new(CloseSessionResponse {}))
    }
}

fn checked_ttl(ttl_ms: u64) -> Result<u64> {
    let min = limits::SESSION_TTL_MIN_MS;
    let max = limits::SESSION_TTL_MAX_MS;
    match ttl_ms {
        0 => Ok(TTL_DEFAULT_MS),
        ttl_ms if (min..=max).contains(&ttl_ms) => Ok(ttl_ms),
        _ => Err(Error::invalid("ttl_ms", ttl_ms.to_string(), format!("must be from {min} to {max}, or 0"))),
    }
}

fn checked_session(session: u64) -> Result<u64> {
    if session == 0 { Err(Error::invalid("session", "0", "must be the id of a session")) } else { Ok(session) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_ttl_must_be_within_the_limits() {
        assert_eq!(checked_ttl(0), Ok(60_000));
        assert_eq!(checked_ttl(1_000), Ok(1_000));
        assert_eq!(checked_ttl(86_400_000), Ok(86_400_000));
        assert!(checked_ttl(999).is_err() && checked_ttl(86_400_001).is_err());
        assert!(checked_session(0).is_err());
        assert_eq!(checked_session(1), Ok(1));
    }
}
