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
        transactions::{BatchProgress, CommitOptions, FailedBatch, Options, Transactions},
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
    /// Whether this attempt has begun the transaction.
    is_new: bool,
    /// Whether the caller has the id, without which nobody could end the transaction.
    is_id_known: bool,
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
        let mut batch = Batch { node, calls: &self.calls, head, caller, transaction, is_new, is_id_known: !is_new };
        let response = batch.run(request).await?;
        batch.is_id_known |= !response.transaction.is_empty();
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
        if !self.is_id_known {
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
            return Ok(self.respond_after_end(&calls, commit).await?);
        };
        let response = self.make_calls(&calls, &mut progress).await?;
        let failed_call = response.failure.as_ref().and(calls.get(response.responses.len()));
        let is_whole = commit && self.is_new;
        Ok(match failed_call {
            None if is_whole && transactions.is_read_only(*node, caller, transaction) => {
                self.end_unwritten(&calls, v1::BatchResponse { revision: node.revision(), ..response }).await?
            }
            None if commit => self.commit(&calls, Some(response.responses), despite_refusals).await?,
            Some(_) if is_whole => self.end_unwritten(&calls, response).await?,
            Some(call) if commit || call.deferred => self.end_with_failure(response).await,
            _ => v1::BatchResponse { transaction: transaction.clone(), ..response },
        })
    }

    /// Responds for a transaction that is no longer open, which an earlier attempt may have ended.
    async fn respond_after_end(&self, calls: &[BatchCall], commit: bool) -> Result<v1::BatchResponse> {
        let Self { node, caller, transaction, .. } = self;
        let transactions = &self.calls.transactions;
        match transactions.failed_batch(*node, caller, transaction) {
            Some(FailedBatch { succeeded, failure, .. }) => Ok(v1::BatchResponse {
                responses: vec![Bytes::new(); succeeded],
                failure: Some(failure),
                ..Default::default()
            }),
            None if commit => self.commit(calls, None, false).await,
            None => Err(transactions.not_open(*node, caller, transaction)),
        }
    }

    /// Ends a transaction that consists of this batch, and has nothing to commit.
    async fn end_unwritten(&self, calls: &[BatchCall], response: v1::BatchResponse) -> Result<v1::BatchResponse> {
        let Self { node, caller, transaction, .. } = self;
        // What the calls have found may be the work of an earlier attempt.
        if let Some(revision) = Transactions::earlier_commit(*node, caller).await? {
            return self.earlier_response(calls, revision).await;
        }
        Transactions::confirm(*node, transaction, caller.deadline).await?;
        self.roll_back().await;
        Ok(response)
    }

    async fn end_with_failure(&self, response: v1::BatchResponse) -> v1::BatchResponse {
        self.roll_back().await;
        self.calls.transactions.keep_failure(&self.caller, &self.transaction, &response);
        response
    }

    /// Makes the calls that no earlier attempt has made, up to the first that fails. Errors: those after which the batch is retried.
    async fn make_calls(&self, calls: &[BatchCall], progress: &mut BatchProgress) -> Result<v1::BatchResponse, Status> {
        let mut response = v1::BatchResponse { responses: progress.responses.clone(), ..Default::default() };
        let mut bytes: usize = response.responses.iter().map(Bytes::len).sum();
        for call in calls.iter().skip(response.responses.len()) {
            progress.is_writing = is_write(call);
            let outcome = self.calls.call(&self.head, &self.transaction, call.clone()).await;
            let answer = match outcome {
                Ok(_) if call.deferred => Bytes::new(),
                Ok(answer) => answer,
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
        let is_in_doubt = self.is_new && caller.is_retry();
        let options = CommitOptions { despite_refusals, result, is_in_doubt };
        let committed = self.calls.transactions.commit_transaction(*node, caller.clone(), transaction, options).await;
        match (committed?, responses) {
            (revision, Some(responses)) if !is_in_doubt => {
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
