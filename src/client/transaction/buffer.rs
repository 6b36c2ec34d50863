//! The buffer of an open transaction. A *blind* write, whose response would say nothing, waits here, and travels in one batch with the
//! next other call or with the commit. The first batch also begins the transaction on the leader.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    proto::{
        error_from_status,
        v1::{self, BatchCall},
    },
};
use opentelemetry::trace::FutureExt;
use prost::Message;

use super::failed_writes::{is_unmet_condition, not_committed};
use crate::{
    Client,
    transport::{multiplex::to_status, rpc::Rpc},
};

/// A batch takes no further call beyond this size.
const BATCH_BYTES: usize = limits::TRANSACTION_BYTES / 2;

pub(crate) struct Buffer {
    /// A client outside of the transaction, which sends the batches.
    pub(super) outside: Client,
    settings: v1::BeginTransactionRequest,
    defers_writes: bool,
    state: Mutex<State>,
    /// Held while a batch is on its way.
    sending: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// The id on the leader; empty before the first batch, and once the transaction has ended there.
    id: String,
    deferred: Vec<BatchCall>,
    /// The error of all further calls.
    end: Option<Error>,
}

/// What the buffer has done with a call.
pub(crate) enum Passage {
    /// It was deferred, or was part of a batch, and this is its response.
    Answered(Bytes),
    /// It is to be sent on its own, by this client.
    Alone(Client),
}

/// The outcome of several calls in a transaction.
#[derive(Debug, Default)]
pub struct Answers {
    /// The encoded responses to the calls that have succeeded.
    pub responses: Vec<Bytes>,
    /// The error of the call after those.
    pub failure: Option<Error>,
    /// The revision that contains the writes, if they were committed.
    pub revision: u64,
}

impl Buffer {
    pub(super) fn new(outside: Client, settings: v1::BeginTransactionRequest, defers_writes: bool) -> Self {
        Self { outside, settings, defers_writes, state: Mutex::default(), sending: tokio::sync::Mutex::default() }
    }

    /// The state of a transaction that has not ended.
    fn open_state(&self) -> Result<MutexGuard<'_, State>> {
        let state = self.state();
        state.end.clone().map_or(Ok(state), Err)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a write whose failure ends the transaction. Errors: that of its end.
    pub(super) fn defer(&self, path: &str, request: Bytes) -> Result<()> {
        self.open_state()?.deferred.push(BatchCall { method: path.into(), request, deferred: true });
        Ok(())
    }

    /// Makes a call of `client` in a batch, or defers it, if that saves a round trip.
    pub(crate) async fn call(self: &Arc<Self>, client: &Client, path: &str, request: &Bytes) -> Result<Passage> {
        // A batch has only the fence of the transaction.
        let can_join = client.fence == self.outside.fence;
        if let Some(response) = blind_response(path, request).filter(|_| can_join && self.defers_writes) {
            return self.defer(path, request.clone()).map(|()| Passage::Answered(response));
        }
        let is_flushed = {
            let _sending = self.sending.lock().await;
            let state = self.open_state()?;
            state.deferred.is_empty() && !state.id.is_empty()
        };
        if !is_flushed {
            let call = can_join.then(|| BatchCall { method: path.into(), request: request.clone(), deferred: false });
            let Answers { mut responses, failure, .. } = self.send(client, call.into_iter().collect(), false).await?;
            if let Some(outcome) = failure.map(Err).or(responses.pop().map(Ok)) {
                return outcome.map(Passage::Answered);
            }
        }
        client.inside(&self.open_state()?.id).map(Passage::Alone)
    }

    /// Sends the deferred writes and then `calls`, up to the first that fails. With `commit`, that ends the transaction.
    ///
    /// Errors: those of a deferred write; those of the commit; that of the transaction's end.
    pub(super) async fn send(
        self: &Arc<Self>,
        client: &Client,
        calls: Vec<BatchCall>,
        commit: bool,
    ) -> Result<Answers> {
        let sender = self.outside.clone().with_deadline(client.deadline);
        let begins = !commit && self.open_state()?.id.is_empty();
        let buffer = Arc::clone(self);
        let sending = async move { buffer.send_batches(&sender, calls, commit).await };
        if !begins {
            return sending.await;
        }
        // Even if the caller gives up, the id must arrive, or the transaction could not be rolled back.
        let task = tokio::spawn(sending.with_current_context());
        task.await.unwrap_or_else(|error| Err(Error::Unexpected(error.to_string())))
    }

    async fn send_batches(&self, sender: &Client, calls: Vec<BatchCall>, commit: bool) -> Result<Answers> {
        let _sending = self.sending.lock().await;
        let mut unsent = std::mem::take(&mut self.open_state()?.deferred);
        let deferred = unsent.len();
        unsent.extend(calls);
        if commit && unsent.is_empty() && self.state().id.is_empty() {
            self.state().end = Some(already_ended());
            return Ok(Answers::default());
        }
        let mut unconfirmed = Unconfirmed { buffer: self, is_lost: deferred > 0 || commit };
        let mut answers = Answers::default();
        let mut failed_path = String::new();
        while answers.failure.is_none() {
            let rest = unsent.split_off(batch_size(&unsent));
            let calls = std::mem::replace(&mut unsent, rest);
            let paths: Vec<String> = calls.iter().map(|call| call.method.clone()).collect();
            let request = v1::BatchRequest {
                attempt: None,
                transaction: self.state().id.clone(),
                begin: Some(self.settings),
                calls,
                commit: commit && unsent.is_empty(),
                // The client tracks the failed writes, and the leader would count unmet conditions as well.
                despite_refusals: true,
            };
            let response = sender.execute(request).await.inspect_err(|error| unconfirmed.fail(error))?;
            failed_path = paths.into_iter().nth(response.responses.len()).unwrap_or_default();
            self.state().id = response.transaction;
            answers.responses.extend(response.responses);
            answers.failure = response.failure.map(|status| error_from_status(&to_status(status)));
            answers.revision = response.revision;
            if unsent.is_empty() {
                break;
            }
        }
        unconfirmed.is_lost = false;
        if let Some(error) = answers.failure.as_ref().filter(|_| answers.responses.len() < deferred) {
            // The call that reports it must not take it for an outcome of its own.
            let named = || not_committed(&format!("{}: {error}", failed_path.trim_start_matches("/meshstore.v1.")));
            let error = if is_unmet_condition(error) && !commit { named() } else { error.clone() };
            self.state().end = Some(if is_unmet_condition(&error) { named() } else { error.clone() });
            return Err(error);
        }
        if commit {
            self.state().end = Some(already_ended());
        }
        answers.responses.drain(..deferred);
        Ok(answers)
    }

    /// Ends the transaction here. Returns its id if it is open on the leader.
    pub(super) fn end(&self) -> Option<String> {
        let mut state = self.state();
        state.end = Some(already_ended());
        Some(std::mem::take(&mut state.id)).filter(|id| !id.is_empty())
    }

    pub(super) fn roll_back_in_background(&self) {
        if let Some(id) = self.end() {
            let client = self.outside.clone();
            self.outside.shared.cleanups.spawn(async move { client.rollback_interactive(&id).await });
        }
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.roll_back_in_background();
    }
}

/// Ends the transaction unless the leader has confirmed the deferred writes that were taken from the buffer.
struct Unconfirmed<'a> {
    buffer: &'a Buffer,
    is_lost: bool,
}

impl Unconfirmed<'_> {
    fn fail(&mut self, error: &Error) {
        if std::mem::take(&mut self.is_lost) {
            let is_aborted = matches!(error, Error::TransactionAborted(_));
            self.buffer.state().end = Some(if is_aborted { error.clone() } else { not_committed(&error.to_string()) });
        }
    }
}

impl Drop for Unconfirmed<'_> {
    fn drop(&mut self) {
        if self.is_lost {
            self.buffer.state().end = Some(not_committed("it was cancelled before its response arrived"));
        }
    }
}

fn already_ended() -> Error {
    Error::Refused("the transaction has ended; begin another".into())
}

/// How many of these calls fit into the next batch.
fn batch_size(calls: &[BatchCall]) -> usize {
    let mut bytes = 0;
    let fit = calls.iter().take(limits::BATCH_CALLS).take_while(|call| {
        bytes += call.encoded_len();
        bytes <= BATCH_BYTES
    });
    fit.count().max(1).min(calls.len())
}

/// The response to a blind write in a transaction; `None` for any other call.
fn blind_response(path: &str, request: &Bytes) -> Option<Bytes> {
    const BLIND: [&str; 4] = [
        v1::PutStateRequest::METHOD.path,
        v1::SaveNodeStateRequest::METHOD.path,
        v1::SaveRouteRequest::METHOD.path,
        v1::SaveConfigRequest::METHOD.path,
    ];
    let is_blind = |set: &v1::SetValue| set.overwrite != Some(false) && set.condition.is_none();
    if path == v1::StorageSetRequest::METHOD.path {
        let request: v1::StorageSetRequest = Message::decode(request.clone()).ok()?;
        return request.set.filter(is_blind).map(|_| Bytes::new());
    }
    if path == v1::StorageSetManyRequest::METHOD.path {
        let v1::StorageSetManyRequest { sets, per_key, .. } = Message::decode(request.clone()).ok()?;
        let results = sets.iter().map(|set| v1::SetResult { key: set.key.clone(), ..Default::default() }).collect();
        let response = v1::StorageSetManyResponse { results, ..Default::default() };
        return (!per_key && sets.iter().all(is_blind)).then(|| response.encode_to_vec().into());
    }
    BLIND.contains(&path).then(Bytes::new)
}
