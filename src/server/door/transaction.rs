//! Calls that are part of an open transaction. They say so in a header.
//!
//! It is a header and not a field of each request, because it is the same for all calls, and because a node that forwards calls
//! does not decode them. Its name does not begin with `x-meshstore-`, since such headers are removed when a call is forwarded.
//! `proto/` declares which calls may be part of a transaction. Any other call with the header is refused, never executed outside
//! of the transaction.

use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, Either};
use http::{Request, Response};
use meshstore_api::{
    Error, Result,
    model::{document::Permission, isolation::TRANSACTION as HEADER},
};
use meshstore_platform::security::Access;
use tonic::Status;
use tower::{Layer, Service};

use super::gate::{Gate, Gated};
use crate::{execution::transactions::Transactions, protocol::methods};

/// The name of the header. A call with it is forwarded to the leader even if it only reads.
pub(crate) const TRANSACTION: &str = HEADER;

/// The transaction of a call. An extension of such calls.
#[derive(Clone)]
pub(crate) struct TransactionRef {
    pub(super) id: String,
    pub(super) transactions: Transactions,
}

/// The layer that finds the transaction of a call, and refuses calls that cannot be part of one. On the client listener it comes
/// before the layer that forwards calls.
#[derive(Clone)]
pub struct TransactionLayer(Transactions);

impl TransactionLayer {
    /// Uses the transactions that this node keeps.
    pub fn new(transactions: Transactions) -> Self {
        Self(transactions)
    }
}

impl Gate for TransactionLayer {
    fn check<B>(&self, request: &mut http::Request<B>) -> Result<(), Status> {
        let Some(header) = request.headers().get(HEADER) else { return Ok(()) };
        let path = request.uri().path();
        if !methods::method(path).is_some_and(|method| method.is_transactional) {
            let call = path.trim_start_matches("/meshstore.v1.");
            return Err(Error::Refused(format!("{call} cannot be part of a transaction")).into());
        }
        let id = header.to_str().map_err(|_| Error::invalid("transaction", "", "must be text"))?.to_owned();
        request.extensions_mut().insert(TransactionRef { id, transactions: self.0.clone() });
        Ok(())
    }
}

impl<S> Layer<S> for TransactionLayer {
    type Service = Gated<Self, ReportRefusals<S>>;

    fn layer(&self, inner: S) -> Self::Service {
        Gated::new(self.clone(), ReportRefusals(inner))
    }
}

/// A service that reports refused calls to their transactions.
#[derive(Clone)]
pub struct ReportRefusals<S>(S);

/// Whether a call may change something.
fn may_write(path: &str) -> bool {
    matches!(methods::access(path), Some(Access::Of(permission, _) | Access::Each(permission)) if permission != Permission::Read)
}

impl<S, B, R> Service<Request<B>> for ReportRefusals<S>
where
    S: Service<Request<B>, Response = Response<R>>,
    S::Future: Send + 'static,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<R>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let path = request.uri().path();
        let transaction = request.extensions().get::<TransactionRef>().filter(|_| may_write(path)).cloned();
        let Some(TransactionRef { id, transactions }) = transaction else { return Either::Left(self.0.call(request)) };
        let call = path.trim_start_matches("/meshstore.v1.").to_owned();
        let answer = self.0.call(request);
        Either::Right(Box::pin(async move {
            let answer = answer.await;
            // An error is in the headers already.
            if let Some(status) = answer.as_ref().ok().and_then(|answer| Status::from_header_map(answer.headers())) {
                transactions.refused(&id, &call, &Error::from(status));
            }
            answer
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_cannot_be_in_a_transaction_is_refused_by_name() {
        let gate = TransactionLayer::new(Transactions::default());
        let ask = |path: &str, id: Option<&str>| {
            let mut request = http::Request::builder().uri(format!("http://node/meshstore.v1.{path}"));
            if let Some(id) = id {
                request = request.header(HEADER, id);
            }
            let mut request = request.body(()).unwrap();
            gate.check(&mut request)
                .map(|()| request.extensions().get::<TransactionRef>().map(|transaction| transaction.id.clone()))
        };
        assert_eq!(ask("Mesh/Transact", None).unwrap(), None);
        assert_eq!(ask("Mesh/PutState", Some("tx-1")).unwrap(), Some("tx-1".into()));
        for path in ["Mesh/Transact", "Storage/Clear", "Storage/Commit", "Cluster/Status", "Mesh/StoreLargeMessage"] {
            let refused = Error::Refused(format!("{path} cannot be part of a transaction"));
            assert_eq!(Error::from(ask(path, Some("tx-1")).unwrap_err()), refused);
        }
    }
}
