//! The `Transactions` service: several calls of a transaction in one round trip.
//!
//! A batch that both begins and commits asks no quorum at its beginning, since its commit validates what it has read. Only if it ends
//! without writing is the leader confirmed.

use std::sync::Arc;

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    proto::{
        convert::kv::isolation,
        v1::{self, BatchCall},
    },
};
use meshstore_core::results::{self, CallResult};
use meshstore_node::Node;
use tonic::{Response, Status};

use super::handlers::{self, RpcResult};
use crate::{
    execution::{
        Caller, result_lost,
        results::earlier_result,
        transactions::{BatchProgress, CommitOptions, Options, Transactions},
    },
    middleware::{
        batched::Batched,
        call::Call,
        request::{Head, Request},
    },
    protocol::{rpc::Rpc, unary::call_status},
};

/// The `Transactions` service.
pub(super) struct Batches {
    pub(super) node: Arc<Node>,
    pub(super) calls: Batched,
}

/// One attempt of a batch.
struct Batch<'a> {
    node: &'a Node,
    calls: &'a Batched,
    head: Box<Head>,
    caller: Caller,
    transaction: String,
    /// Whether this attempt has begun the transaction, and its caller has yet to learn the id.
    is_new: bool,
}

impl handlers::Transactions for Batches {
    async fn batch(self: Arc<Self>, request: Request<v1::BatchRequest>) -> RpcResult<v1::BatchResponse> {
        let head = request.head.clone();
        let (call, mut request) = Call::open(request).await?;
        check(&request)?;
        let caller = call.caller(request.attempt)?;
        let node = self.node.as_ref();
        let is_new = request.transaction.is_empty();
        let transaction = if is_new {
            let v1::BeginTransactionRequest { isolation: level, timeout_ms } = request.begin.unwrap_or_default();
            let options = Options { isolation: isolation(level)?, timeout_ms, is_provisional: request.commit };
            self.calls.transactions.begin(node, &caller.principal, options, caller.deadline).await?.id
        } else {
            std::mem::take(&mut request.transaction)
        };
        let mut batch = Batch { node, calls: &self.calls, head, caller, transaction, is_new };
        let response = batch.run(request).await?;
        batch.is_new &= response.transaction.is_empty();
        Ok(Response::new(v1::BatchResponse { leader_id: node.id(), ..response }))
    }
}

fn is_write(call: &BatchCall) -> bool {
    Rpc::of(&call.method).may_write()
}

/// Errors: `InvalidArgument`.
fn check(v1::BatchRequest { calls, commit, .. }: &v1::BatchRequest) -> Result<()> {
    if calls.len() > limits::BATCH_CALLS {
        let rule = format!("must be at most {}", limits::BATCH_CALLS);
        return Err(Error::invalid("calls", format!("{} calls", calls.len()), rule));
    }
    match calls.iter().rev().skip(usize::from(!commit)).find(|call| !is_write(call)) {
        Some(read) => {
            Err(Error::invalid("calls", &read.method, "must be a write, or else end a batch that does not commit"))
        }
        None => Ok(()),
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        if self.is_new {
            self.calls.transactions.abandon(&self.transaction);
        }
    }
}

impl Batch<'_> {
    async fn run(&self, request: v1::BatchRequest) -> Result<v1::BatchResponse, Status> {
        let Self { node, caller, transaction, .. } = self;
        let transactions = &self.calls.transactions;
        let v1::BatchRequest { calls, commit, despite_refusals, .. } = request;
        let Some(mut progress) = transactions.begin_batch(*node, caller, transaction).await? else {
            return match commit {
                true => Ok(self.commit(&calls, None, despite_refusals).await?),
                false => Err(transactions.not_open(*node, caller, transaction).into()),
            };
        };
        let mut response = self.make_calls(&calls, &mut progress).await?;
        let has_failed = response.failure.is_some();
        let is_doomed = has_failed && calls.get(response.responses.len()).is_some_and(|call| call.deferred);
        if !commit && !is_doomed {
            return Ok(v1::BatchResponse { transaction: transaction.clone(), ..response });
        }
        if !has_failed && (!self.is_new || transactions.has_writes(*node, caller, transaction)) {
            return Ok(self.commit(&calls, Some(response.responses), despite_refusals).await?);
        }
        if commit && self.is_new {
            // What the calls have found may be the work of an earlier attempt.
            if let Some(revision) = Transactions::earlier_commit(*node, caller).await? {
                return Ok(self.earlier_response(&calls, revision).await?);
            }
            Transactions::confirm(*node, transaction, caller.deadline).await?;
            response.revision = if has_failed { 0 } else { node.revision() };
        }
        self.roll_back().await;
        Ok(response)
    }

    /// Makes the calls that no earlier attempt has made, up to the first that fails. Errors: those after which the batch is retried.
    async fn make_calls(&self, calls: &[BatchCall], progress: &mut BatchProgress) -> Result<v1::BatchResponse, Status> {
        let mut response = v1::BatchResponse { responses: progress.responses.clone(), ..Default::default() };
        let mut bytes: usize = response.responses.iter().map(Bytes::len).sum();
        for call in calls.iter().skip(response.responses.len()) {
            progress.is_writing = is_write(call);
            let outcome = self.calls.call(&self.head, &self.transaction, call.clone()).await;
            let answer = match outcome {
                Ok(answer) => {
                    if call.deferred {
                        Bytes::new()
                    } else {
                        answer
                    }
                }
                Err(status) => {
                    progress.is_writing = false;
                    let error = Error::from(status.clone());
                    if error.is_retryable() && !error.is_full() {
                        return Err(status);
                    }
                    return Ok(v1::BatchResponse { failure: Some(call_status(&status)), ..response });
                }
            };
            bytes += answer.len();
            if bytes > limits::ANSWER_BYTES {
                self.roll_back().await;
                return Err(Error::invalid("calls", "", "have responses of more than 4 MiB; send fewer at once").into());
            }
            if std::mem::take(&mut progress.is_writing) {
                progress.responses.push(answer.clone());
            }
            response.responses.push(answer);
        }
        Ok(response)
    }

    /// Commits the transaction. `responses` is `None` if it is no longer open, so that only an earlier attempt can have committed it.
    async fn commit(
        &self,
        calls: &[BatchCall],
        responses: Option<Vec<Bytes>>,
        despite_refusals: bool,
    ) -> Result<v1::BatchResponse> {
        let Self { node, caller, transaction, .. } = self;
        let kept = responses.as_ref().filter(|_| has_answers(calls));
        let result =
            kept.map(|responses| CallResult { found: results::encode_found(responses), keeps_operations: false });
        let options = CommitOptions { despite_refusals, result };
        let committed = self.calls.transactions.commit_transaction(*node, caller.clone(), transaction, options).await;
        match (committed?, responses) {
            (revision, Some(responses)) if !(self.is_new && caller.is_retry()) => {
                Ok(v1::BatchResponse { revision, responses, ..Default::default() })
            }
            (revision, _) => self.earlier_response(calls, revision).await,
        }
    }

    /// The response of the attempt that has committed.
    async fn earlier_response(&self, calls: &[BatchCall], revision: u64) -> Result<v1::BatchResponse> {
        let responses = match has_answers(calls) {
            true => earlier_result(self.node, &self.caller).await?.map(|(_, responses)| responses),
            false => Some(vec![Bytes::new(); calls.len()]),
        };
        let lost = || result_lost(revision, &Error::Unexpected("it was not kept for a retry".into()));
        Ok(v1::BatchResponse { revision, responses: responses.ok_or_else(lost)?, ..Default::default() })
    }

    async fn roll_back(&self) {
        // This fails if the transaction has ended, or if its commit is in doubt. Then its timeout ends it.
        let _ = self.calls.transactions.rollback(self.node, self.caller.clone(), &self.transaction).await;
    }
}

fn has_answers(calls: &[BatchCall]) -> bool {
    calls.iter().any(|call| !call.deferred)
}
