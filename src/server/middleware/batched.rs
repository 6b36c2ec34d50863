//! The calls within a batch. The batch has been authenticated, admitted and forwarded, so they pass only the remaining steps.

use bytes::Bytes;
use http::HeaderValue;
use meshstore_api::{Error, model::trace::TRACESTATE, proto::v1::BatchCall};
use tonic::Status;

use super::{
    authorise::{Authorise, FENCE_HEADER},
    dispatch::Handlers,
    request::{Head, Payload},
    transaction::{self, TRANSACTION},
};
use crate::execution::transactions::Transactions;

/// Serves the calls of batches.
pub(crate) struct Batched {
    pub(crate) authorise: Authorise,
    pub(crate) transactions: Transactions,
    pub(crate) handlers: Handlers,
}

impl Batched {
    /// Makes a call in a transaction, for the caller of `batch`, and returns the encoded response.
    pub(crate) async fn call(&self, batch: &Head, transaction: &str, call: BatchCall) -> Result<Bytes, Status> {
        let mut head = Head::new(&call.method, batch.origin.clone());
        head.is_batched = true;
        head.timeout = batch.timeout;
        head.trace = batch.trace;
        head.memory = batch.memory.clone();
        let id = HeaderValue::from_str(transaction).map_err(|_| Error::invalid("transaction", "", "must be text"))?;
        head.headers.insert(&TRANSACTION, id);
        for state in batch.headers.get_all(TRACESTATE) {
            head.headers.append(TRACESTATE, state.clone());
        }
        if let Some(fence) = batch.headers.get(&FENCE_HEADER).filter(|_| head.rpc.may_write()) {
            head.headers.insert(&FENCE_HEADER, fence.clone());
        }
        self.authorise.check_call(&mut head)?;
        let write = transaction::join(&self.transactions, &mut head)?;
        let reply = self.handlers.call(head, Payload::Message(call.request)).await;
        if let Some(write) = write
            && let Err(status) = &reply
        {
            write.report_refusal(status);
        }
        Ok(reply?.into_message().await?.into_message())
    }
}
