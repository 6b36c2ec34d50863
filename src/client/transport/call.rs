//! One call, from its first attempt to its answer.
//!
//! A call has one deadline and as many attempts as fit into it. Each attempt goes to the endpoint that seems best at that
//! moment, and has a timeout of its own, a part of the deadline, so that a node that is frozen or cut off does not use up the
//! whole call. A read goes on beyond its timeout as long as its node shows that it is alive (`liveness.rs`): started again
//! elsewhere, a long query would never end. So does a change that searches for what it changes, as long as its node leads with a
//! quorum. Other writes take long only if something is wrong, and are sent again. The client waits between attempts, longer each
//! time, with jitter.
//!
//! What matters about a failed attempt of a write is whether it may have been executed. *Certainly not* (no connection, or a
//! node refused it): it can always be repeated. *Perhaps* (the connection broke, or a timeout): this is remembered in
//! [`Call::may_have_applied`], and the write is repeated only if the session makes that harmless. So no write is silently
//! executed twice, and no error claims that nothing happened when something may have.

use std::{error::Error as _, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    model::{isolation::TRANSACTION, trace::TraceParent},
    proto::{
        error_from_status,
        lease::{FENCE, fence_header},
        status::{CA, ENDPOINT, is_of_address},
    },
    telemetry,
};
use opentelemetry::{
    Context, KeyValue,
    trace::{self, SpanBuilder, SpanKind, TraceContextExt},
};
use prost::Message;
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use tracing::Instrument;

use super::{
    endpoints::{Endpoint, Preference},
    failures::{Ended, Tried},
    liveness::{Life, Work},
    multiplex::Line,
    rpc::{Kind, Rpc},
};
use crate::Client;

const SHORTEST_ATTEMPT: Duration = Duration::from_millis(500);
const LONGEST_FIRST_ATTEMPT: Duration = Duration::from_secs(5);
/// The changes that search for what they change, and may therefore take as long as a query.
const SEARCHING: [&str; 3] =
    ["/meshstore.v1.Broker/Update", "/meshstore.v1.Broker/FindAndUpdate", "/meshstore.v1.Broker/DeleteDocuments"];
/// The field with the id of a document, as it stands in filters.
const ID: &[u8] = b"\"_id\"";

/// A call under way.
pub(crate) struct Call<'a> {
    client: &'a Client,
    name: &'static str,
    pub(crate) preference: Preference,
    allowed: Duration,
    deadline: Instant,
    attempts: u32,
    tried: Tried,
    stale: usize,
    /// The revision that a node must have applied to serve this call.
    least: u64,
    /// Whether the call is one of [`SEARCHING`], and does not name the ids of what it changes.
    searches: bool,
    /// Whether a failed attempt may have been executed.
    pub(crate) may_have_applied: bool,
    /// Whether the call may still be repeated after that.
    pub(crate) repeatable: bool,
    /// The trace id that all attempts of this call share on all nodes.
    trace: TraceParent,
}

impl<'a> Call<'a> {
    pub(crate) fn new(client: &'a Client, name: &'static str, preference: Preference) -> Self {
        let preference = client.pin.clone().map_or(preference, Preference::Only);
        Self {
            client,
            name,
            preference,
            allowed: client.deadline,
            deadline: Instant::now() + client.deadline,
            attempts: 0,
            tried: Tried::default(),
            stale: 0,
            least: 0,
            searches: false,
            may_have_applied: false,
            repeatable: true,
            trace: client.shared.names.trace(),
        }
    }

    /// Sets the time for the whole call, from now on.
    pub(crate) fn within(mut self, allowed: Duration) -> Self {
        self.allowed = allowed;
        self.deadline = Instant::now() + allowed;
        self
    }

    /// Sets the revision that a node must have applied to serve this call.
    pub(crate) fn reading(self, least: u64) -> Self {
        Self { least, ..self }
    }

    pub(crate) fn client(&self) -> &'a Client {
        self.client
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Makes the next attempt.
    pub(crate) async fn attempt<R: Rpc>(&mut self, message: R) -> Result<R::Reply> {
        let time = self.time_for(message.encoded_len())?;
        message.attempt(self, time).await
    }

    /// Makes the next attempt of a unary call whose message is encoded.
    pub(crate) async fn attempt_encoded(&mut self, kind: Kind, path: &'static str, message: Bytes) -> Result<Bytes> {
        let time = self.time_for(message.len())?;
        self.exchange_bytes(kind, path, message, time).await
    }

    /// The timeout of the next attempt, whose message has `size` bytes. Errors: the message is too large; no time is left.
    fn time_for(&self, size: usize) -> Result<Duration> {
        if size > limits::CLIENT_DECODE_BYTES {
            let rule = format!("must be at most {} bytes (it has {size})", limits::CLIENT_DECODE_BYTES);
            return Err(Error::invalid("request", "", rule));
        }
        let time = self.attempt_time();
        if time.is_zero() {
            return Err(self.too_late("the deadline leaves no time for another attempt"));
        }
        Ok(time)
    }

    /// Makes the next attempt of a unary call.
    pub(crate) async fn exchange<R: Rpc<Reply: Message + Default>>(
        &mut self,
        path: &'static str,
        message: R,
        time: Duration,
    ) -> Result<R::Reply> {
        let answer = self.exchange_bytes(R::KIND, path, message.encode_to_vec().into(), time).await?;
        R::Reply::decode(answer).map_err(|error| Error::Unexpected(format!("the answer cannot be read: {error}")))
    }

    async fn exchange_bytes(
        &mut self,
        kind: Kind,
        path: &'static str,
        message: Bytes,
        time: Duration,
    ) -> Result<Bytes> {
        let names_ids = || message.windows(ID.len()).any(|part| part == ID);
        self.searches = SEARCHING.contains(&path) && !names_ids();
        let searches = self.searches;
        let send = |request, line: Line| async move {
            match searches {
                // In the shared stream, no other call would be answered during the search.
                true => line.call_apart(path, request).await,
                false => line.call(path, request).await,
            }
        };
        self.attempt_by(kind, message, time, send).await
    }

    /// Makes the next attempt through `send`. It may take `time`, or longer as long as the node shows that it can finish
    /// its [`Work`].
    pub(crate) async fn attempt_by<T, A, F>(
        &mut self,
        kind: Kind,
        message: T,
        time: Duration,
        send: impl FnOnce(Request<T>, Line) -> F,
    ) -> Result<A>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let endpoint = self.client.shared.endpoints.choose(&self.preference, &self.tried)?;
        self.attempts = self.attempts.saturating_add(1);
        let began = Instant::now();
        let work = self.work(kind, &endpoint);
        let most = if work.is_some() { self.deadline.saturating_duration_since(began) } else { time };
        let recorded = self.record(&endpoint);
        let request = self.request(kind, message, most);
        let call = self.name;
        let trace = self.trace.trace_id();
        let span = tracing::debug_span!("attempt", call, %trace, endpoint = endpoint.address, attempt = self.attempts);
        let line = endpoint.line()?;
        // Pinned here, so that the futures around it hold a reference and not each a copy.
        let answer = pin!(send(request, line.clone()).instrument(span));
        let answer = async {
            match work {
                Some(work) => Life { client: self.client, line: &line, work }.wait_for(answer, time).await,
                None => Some(answer.await),
            }
        };
        let (error, ended) = match tokio::time::timeout(most, answer).await.ok().flatten() {
            Some(Ok(reply)) => {
                endpoint.answered();
                return Ok(reply.into_inner());
            }
            // A status without a source was sent by the node, so the node is alive, whatever the status says.
            Some(Err(status)) if status.source().is_none() => {
                endpoint.answered();
                (error_from_status(&status), Ended::Told)
            }
            Some(Err(status)) if !timed_out(&status) => {
                endpoint.failed();
                (error_from_status(&status), Ended::Broken)
            }
            // tonic has the same timeout, so either of the two may fire first.
            Some(Err(_)) | None => {
                endpoint.failed();
                (Error::Unknown(format!("it did not answer within {} ms", began.elapsed().as_millis())), Ended::Silent)
            }
        };
        let error = of_address(error, &endpoint.address);
        if let Some(recorded) = recorded {
            recorded.span().set_status(trace::Status::error("the attempt failed"));
        }
        tracing::debug!(call, %trace, endpoint = endpoint.address, attempt = self.attempts, %error, "attempt failed");
        self.tried.note(&endpoint.address, &error, ended);
        self.note(&endpoint, &error, kind.changes);
        Err(error)
    }

    /// Starts the OpenTelemetry span of an attempt, if the caller has one, and makes it the parent of the node's span.
    fn record(&mut self, endpoint: &Endpoint) -> Option<Context> {
        let caller = telemetry::current()?;
        let span = SpanBuilder::from_name(self.name).with_kind(SpanKind::Client).with_attributes([
            KeyValue::new("rpc.system", "grpc"),
            KeyValue::new("server.address", endpoint.address.clone()),
            KeyValue::new("meshstore.attempt", i64::from(self.attempts)),
        ]);
        let span = telemetry::start(span, &caller);
        self.trace = telemetry::header_of(&span).unwrap_or(self.trace);
        Some(span)
    }

    /// The work of an attempt at this endpoint that may go on for as long as the node is alive; `None` if it may not.
    fn work(&self, kind: Kind, endpoint: &Endpoint) -> Option<Work> {
        let inside = self.client.transaction.is_some();
        if kind.reads && !inside {
            return Some(Work::Read { least: self.least });
        }
        // Only the leader reads within a transaction. The life of a node that forwards the call to it says nothing.
        let of_leader = kind.reads || self.searches;
        (of_leader && self.client.shared.endpoints.may_lead(endpoint)).then_some(Work::Lead)
    }

    /// The request with its headers: timeout, fence, transaction.
    fn request<T>(&self, kind: Kind, message: T, time: Duration) -> Request<T> {
        let mut request = self.client.request(message, &self.trace);
        request.set_timeout(time);
        if let Some(fence) = self.client.fence.as_ref().filter(|_| kind.fenced) {
            request.metadata_mut().insert_bin(FENCE, fence_header(fence));
        }
        if let Some(transaction) = &self.client.transaction {
            request.metadata_mut().insert(TRANSACTION, transaction.clone());
        }
        request
    }

    /// The timeout of the next attempt.
    pub(crate) fn attempt_time(&self) -> Duration {
        attempt_time(self.allowed, self.tried.late()).min(self.deadline.saturating_duration_since(Instant::now()))
    }

    /// Updates the call and what is known of the leader after a failed attempt.
    fn note(&mut self, endpoint: &Arc<Endpoint>, error: &Error, changes: bool) {
        let endpoints = &self.client.shared.endpoints;
        let session_gone = matches!(error, Error::SessionExpired { .. });
        self.may_have_applied |= changes && !session_gone && error.may_have_applied();
        self.stale += usize::from(matches!(error, Error::TooStale { .. }));
        if let Error::Unavailable { leader, .. } = error {
            endpoints.leads_not(endpoint);
            if let Some(leader) = leader {
                endpoints.leader_is_at(leader);
            }
        } else if matches!(error, Error::Unknown(_) | Error::DeadlineExceeded { .. }) {
            // A leader that finishes nothing may have lost its quorum without knowing it.
            endpoints.leads_not(endpoint);
        }
    }

    /// Waits until the next attempt is due. Errors: the answer of the call, if it must not or cannot be attempted again.
    pub(crate) async fn again(&mut self, error: Error) -> Result<()> {
        let exhausted = match &error {
            // Asking the same node again, or all of them, will not make the data fresher soon.
            Error::TooStale { .. } => {
                matches!(self.preference, Preference::Only(_)) || self.stale >= self.client.shared.endpoints.all().len()
            }
            // The error is about the address that was called, so another address may work.
            error if is_of_address(error) => {
                matches!(self.preference, Preference::Only(_))
                    || self.tried.rules_out(&self.client.shared.endpoints.all())
            }
            error => !error.is_retryable(),
        };
        if exhausted || (self.may_have_applied && !self.repeatable) {
            return Err(match error {
                // The limit on changed documents also counts those of earlier attempts, so this refusal is the answer for the
                // whole call.
                Error::InvalidArgument { ref field, .. } if field == "documents" => error,
                // This refusal says nothing about an earlier attempt, which may have been executed. An invalid request may also
                // have been damaged on its way.
                Error::PermissionDenied(_) | Error::Unauthenticated(_) | Error::InvalidArgument { .. }
                    if self.may_have_applied =>
                {
                    Error::Unknown(format!(
                        "the answer to an earlier attempt was lost, and a later attempt was refused: {error}"
                    ))
                }
                // Several attempts may have failed, so the error lists all of them.
                Error::Unknown(_) if !self.tried.is_empty() => Error::Unknown(self.tried.to_string()),
                error => error,
            });
        }
        let jitter = &self.client.shared.jitter;
        let left = self.deadline.saturating_duration_since(Instant::now());
        let wait = match &error {
            // If a disk or a collection is full, waiting does not help, and the reason is worth more to the caller than a
            // passed deadline. The same holds if the node asks for a longer wait than there is time, unless an earlier attempt
            // may have been executed.
            Error::ResourceExhausted { retry_after_ms, .. }
                if error.is_full() || Duration::from_millis(*retry_after_ms) > left && !self.may_have_applied =>
            {
                return Err(error);
            }
            Error::ResourceExhausted { retry_after_ms, .. } => jitter.spread(Duration::from_millis(*retry_after_ms)),
            // A node named the leader: follow the first such hint without a wait.
            Error::Unavailable { leader: Some(_), .. } if self.attempts == 1 => Duration::ZERO,
            _ => jitter.backoff(self.attempts),
        };
        tokio::time::sleep_until(self.deadline.min(Instant::now() + wait.min(self.allowed))).await;
        if Instant::now() < self.deadline { Ok(()) } else { Err(self.too_late(&error.to_string())) }
    }

    /// Repeats a call that is safe to repeat until it is answered.
    pub(crate) async fn until_answered<R: Rpc>(mut self, request: R) -> Result<R::Reply> {
        loop {
            match self.attempt(request.clone()).await {
                Ok(reply) => return Ok(reply),
                Err(error) => self.again(error).await?,
            }
        }
    }

    /// The error for a passed deadline. It lists the addresses that were tried and why each failed, or `last` if none was
    /// tried.
    pub(crate) fn too_late(&self, last: &str) -> Error {
        let tried = match self.tried.is_empty() {
            true => last.to_owned(),
            false => format!("{} attempts: {}", self.attempts, self.tried),
        };
        Error::DeadlineExceeded {
            deadline_ms: u64::try_from(self.allowed.as_millis()).unwrap_or(u64::MAX),
            waiting_for: format!("an answer to {} ({tried})", self.name),
            may_have_applied: self.may_have_applied,
        }
    }
}

/// The timeout of the next attempt, after `late` attempts that timed out: a fifth of the call's time at first (0.5 to 5
/// seconds), doubled after each.
pub(crate) fn attempt_time(allowed: Duration, late: u32) -> Duration {
    let first = (allowed / 5).clamp(SHORTEST_ATTEMPT, LONGEST_FIRST_ATTEMPT);
    first.saturating_mul(1 << late.min(10))
}

/// Adds the address that was called to an error about that address.
pub(crate) fn of_address(error: Error, address: &str) -> Error {
    match error {
        Error::InvalidArgument { field, value, rule }
            if value.is_empty() && [CA, ENDPOINT].contains(&field.as_str()) =>
        {
            Error::invalid(field, address, rule)
        }
        error => error,
    }
}

fn timed_out(status: &tonic::Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<tonic::TimeoutExpired>() {
            return true;
        }
        source = error.source();
    }
    false
}
