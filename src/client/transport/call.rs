//! The retry loop: one call, from its first attempt to its response, with timeouts and failover between nodes.
//!
//! A call has one deadline and as many attempts as fit into it. Each attempt goes to the endpoint that seems best at
//! that moment, and has a timeout of its own, a part of the deadline, so that a node that is frozen or cut off does not
//! use up the whole call. A read continues beyond its timeout as long as its node shows that it is alive
//! (`liveness.rs`): restarted elsewhere, a long query would never end. Three kinds of writes also continue as long as
//! their node is the leader and has a quorum: a write by filter, which runs a query first, a large write, which may
//! have to cross slow links, and a lease renewal, which may wait for such a write. Other writes are retried. The client waits
//! between attempts, longer each time, with jitter. Under overload it also stays within a [budget](super::retry_budget).
//!
//! What matters about a failed attempt of a write is whether it may have been executed. *Certainly not* (no connection, or a
//! node refused it): it can always be repeated. *Perhaps* (the connection broke, or a timeout): this is remembered in
//! [`Call::may_have_applied`], and the write is repeated only if the session deduplicates it. So no write is silently
//! executed twice, and no error claims that nothing happened when something may have.

use std::{error::Error as _, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{isolation::TRANSACTION, millis, presence::is_urgent_call, session::Attempt, trace::TraceParent},
    proto::{
        error_from_status,
        lease::{FENCE, fence_header},
        status::{CA, ENDPOINT, is_endpoint_error},
        v1,
    },
    telemetry,
};
use opentelemetry::{
    Context, KeyValue,
    trace::{
        SpanBuilder, SpanKind, TraceContextExt, {self},
    },
};
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use tracing::Instrument;

use super::{
    endpoints::{Endpoint, Preference},
    failures::{FailedAttempts, FailureKind},
    liveness::{LivenessProbe, Work},
    multiplex::Connection,
    rpc::{Kind, Method, Rpc},
};
use crate::Client;

const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
/// The least timeout of a write's attempt, but at most half of the call's time. It covers the wait for the log and a lost packet. A write
/// that times out has an unknown outcome, and its retry adds to the load.
const MIN_WRITE_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(5);
/// The most of a call's time that is kept for its attempts while it queues in the client.
const MAX_RESERVE: Duration = Duration::from_secs(2);
/// The writes that select documents by a filter, and may therefore take as long as a query.
const WRITES_BY_FILTER: [&str; 3] =
    ["/meshstore.v1.Broker/Update", "/meshstore.v1.Broker/FindAndUpdate", "/meshstore.v1.Broker/DeleteDocuments"];
/// The id field of a document, as it appears in the JSON of a filter.
const ID_FIELD: &[u8] = b"\"_id\"";

/// A request that can be sent repeatedly: a unary one, or one that opens a stream.
pub(crate) trait Retryable: Sync {
    type Response: Send;
    /// Makes one attempt. For a write in a session, `attempt` holds the session and sequence numbers; otherwise it is
    /// `None`.
    fn attempt(
        &self,
        call: &mut Call<'_>,
        attempt: Option<Attempt>,
    ) -> impl Future<Output = Result<Self::Response>> + Send;
}

/// A call in flight.
pub(crate) struct Call<'a> {
    client: &'a Client,
    name: &'static str,
    pub(crate) preference: Preference,
    created_at: Instant,
    /// The time for the whole call.
    budget: Duration,
    deadline: Instant,
    /// For a long poll, how long a node may wait before it responds to an attempt; otherwise zero.
    wait: Duration,
    attempts: u32,
    failures: FailedAttempts,
    /// How many attempts failed with `TooStale`.
    stale_responses: usize,
    /// The revision that a node must have applied to serve this call.
    min_revision: u64,
    /// Whether a healthy leader may take longer than the timeout of an attempt.
    may_be_slow: bool,
    /// Whether a failed attempt may have been executed.
    pub(crate) may_have_applied: bool,
    /// Whether a retry is safe even if `may_have_applied` is set. True for a write only if the session deduplicates it.
    pub(crate) is_idempotent: bool,
    /// Whether the last attempt was refused during a rotation of the credentials.
    pub(crate) failed_by_rotation: bool,
    /// The trace id that all attempts of this call share on all nodes.
    trace: TraceParent,
}

impl<'a> Call<'a> {
    pub(crate) fn new(client: &'a Client, name: &'static str, preference: Preference) -> Self {
        let preference = client.pin.clone().map_or(preference, Preference::Only);
        let created_at = Instant::now();
        Self {
            client,
            name,
            preference,
            created_at,
            budget: client.deadline,
            deadline: created_at + client.deadline,
            wait: Duration::ZERO,
            attempts: 0,
            failures: FailedAttempts::default(),
            stale_responses: 0,
            min_revision: 0,
            may_be_slow: false,
            may_have_applied: false,
            is_idempotent: true,
            failed_by_rotation: false,
            trace: client.shared.trace_ids.trace(),
        }
    }

    pub(super) fn elapsed_ms(&self) -> u64 {
        millis(self.created_at.elapsed())
    }

    /// Sets the time for the whole call, from now on.
    pub(crate) fn with_budget(mut self, budget: Duration) -> Self {
        self.budget = budget;
        self.deadline = Instant::now() + budget;
        self
    }

    /// Makes the call a long poll: it, and each of its attempts, may take `wait` longer.
    pub(crate) fn with_wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self.deadline += wait;
        self
    }

    /// Sets the revision that a node must have applied to serve this call.
    pub(crate) fn with_min_revision(self, min_revision: u64) -> Self {
        Self { min_revision, ..self }
    }

    pub(crate) fn client(&self) -> &'a Client {
        self.client
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Until when the call may queue in the client. One that began later would probably time out, with an unknown outcome.
    pub(super) fn latest_start(&self) -> Instant {
        self.deadline - MAX_RESERVE.min(self.budget * 2 / 3)
    }

    /// The timeout of the next attempt, whose message has `size` bytes. Errors: the message is too large; no time is left.
    pub(super) fn prepare_attempt(&self, size: usize) -> Result<Duration> {
        if size > limits::CLIENT_DECODE_BYTES {
            let rule = format!("must be at most {} bytes (it has {size})", limits::CLIENT_DECODE_BYTES);
            return Err(Error::invalid("request", "", rule));
        }
        let timeout = self.attempt_timeout();
        if timeout.is_zero() {
            return Err(self.deadline_exceeded("the deadline leaves no time for another attempt"));
        }
        Ok(timeout)
    }

    /// Makes the next attempt of a unary call.
    pub(super) async fn attempt_unary(&mut self, method: &Method, message: Bytes) -> Result<Bytes> {
        let Method { path, kind, .. } = *method;
        let mut timeout = self.prepare_attempt(message.len())?;
        if kind.is_write && !is_urgent_call(path) {
            let remaining = self.deadline.saturating_duration_since(Instant::now());
            timeout = timeout.max(MIN_WRITE_TIMEOUT.min(self.budget / 2).min(remaining));
        }
        let selects_by_id = || message.windows(ID_FIELD.len()).any(|part| part == ID_FIELD);
        let is_slow =
            message.len() > limits::MULTIPLEXED_BYTES || (WRITES_BY_FILTER.contains(&path) && !selects_by_id());
        // A batch may end with a query. A renewal may wait for large entries, and its retry would only wait behind it.
        self.may_be_slow =
            is_slow || [v1::BatchRequest::METHOD.path, v1::KeepAliveRequest::METHOD.path].contains(&path);
        // The node lets a write wait for up to half of the timeout, and it must still commit.
        let send_by = (!is_urgent_call(path)).then(|| Instant::now() + timeout / 5);
        let send = |request, connection: Connection| async move {
            match is_slow {
                // In the shared stream, a slow call would block all other calls.
                true => connection.call_unmultiplexed(path, request).await,
                false => connection.call(path, request, send_by).await,
            }
        };
        self.attempt_via(kind, message, timeout, send).await
    }

    /// Makes the next attempt through `send`. It may take `timeout`, or longer as long as the node shows that it can finish
    /// its [`Work`].
    pub(crate) async fn attempt_via<T, A, F>(
        &mut self,
        kind: Kind,
        message: T,
        timeout: Duration,
        send: impl FnOnce(Request<T>, Connection) -> F,
    ) -> Result<A>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let endpoint = self.client.shared.endpoints.choose(&self.preference, &self.failures)?;
        self.attempts = self.attempts.saturating_add(1);
        let connection = endpoint.pool.connection()?;
        let started_at = Instant::now();
        let work = self.long_running_work(kind, &endpoint);
        let hard_timeout = if work.is_some() { self.deadline.saturating_duration_since(started_at) } else { timeout };
        let telemetry_span = self.start_span(&endpoint);
        let request = self.build_request(kind, message, hard_timeout);
        let call = self.name;
        let trace = self.trace.trace_id();
        let span = tracing::debug_span!("attempt", call, %trace, endpoint = endpoint.address, attempt = self.attempts);
        // Pinned here, so that the enclosing futures hold a reference to it instead of each holding a copy.
        let response = pin!(send(request, connection.clone()).instrument(span));
        let response = async {
            match work {
                Some(work) => {
                    let probe = LivenessProbe { client: self.client, connection: &connection, work };
                    probe.wait_for(response, timeout).await
                }
                None => Some(response.await),
            }
        };
        let (error, failure_kind) = match tokio::time::timeout(hard_timeout, response).await.ok().flatten() {
            Some(Ok(response)) => {
                endpoint.record_success();
                self.client.shared.retry_budget.record_success();
                return Ok(response.into_inner());
            }
            // A status without a source was sent by the node, so the node is alive, whatever the status says.
            Some(Err(status)) if status.source().is_none() => {
                endpoint.record_success();
                (error_from_status(&status), FailureKind::Rejected)
            }
            Some(Err(status)) if !timed_out(&status) => {
                endpoint.record_failure();
                (error_from_status(&status), FailureKind::Disconnected)
            }
            // tonic has the same timeout, so either of the two may fire first.
            Some(Err(_)) | None => {
                endpoint.record_failure();
                let reason = format!("it did not respond within {} ms", started_at.elapsed().as_millis());
                (Error::Unknown(reason), FailureKind::TimedOut)
            }
        };
        let error = with_address(error, &endpoint.address);
        if let Some(telemetry_span) = telemetry_span {
            telemetry_span.span().set_status(trace::Status::error("the attempt failed"));
        }
        tracing::debug!(call, %trace, endpoint = endpoint.address, attempt = self.attempts, %error, "attempt failed");
        self.failures.record(&endpoint.address, &error, failure_kind);
        self.on_failure(&endpoint, &error, kind.is_write);
        if failure_kind == FailureKind::Rejected {
            self.discover_other_nodes(&error);
        }
        endpoint.pool.reconnect_if_refused(&error, started_at);
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        self.failed_by_rotation =
            self.client.shared.credentials.is_due_to_rotation(&error, started_at, remaining).await;
        Err(self.client.shared.credentials.explain(error))
    }

    /// Starts the OpenTelemetry span of an attempt, if the caller has one, and makes it the parent of the node's span.
    fn start_span(&mut self, endpoint: &Endpoint) -> Option<Context> {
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

    /// `Some` if the attempt may outlast its timeout, for as long as the node passes the liveness probe for this work.
    fn long_running_work(&self, kind: Kind, endpoint: &Endpoint) -> Option<Work> {
        let in_transaction = self.client.transaction.is_some();
        if kind.is_read && !in_transaction {
            return Some(Work::Read { min_revision: self.min_revision });
        }
        // Only the leader reads within a transaction. Probing a follower that forwards the call would prove nothing.
        let needs_leader = kind.is_read || self.may_be_slow;
        (needs_leader && self.client.shared.endpoints.may_be_leader(endpoint)).then_some(Work::LeaderOnly)
    }

    /// The request with its headers: timeout, fence, transaction.
    fn build_request<T>(&self, kind: Kind, message: T, timeout: Duration) -> Request<T> {
        let mut request = self.client.new_request(message, &self.trace);
        request.set_timeout(timeout);
        if let Some(fence) = self.client.fence.as_ref().filter(|_| kind.is_fenced) {
            request.metadata_mut().insert_bin(FENCE, fence_header(fence));
        }
        if let Some(transaction) = &self.client.transaction {
            request.metadata_mut().insert(TRANSACTION, transaction.clone());
        }
        request
    }

    /// The timeout of the next attempt.
    pub(crate) fn attempt_timeout(&self) -> Duration {
        (attempt_timeout(self.budget, self.failures.timeouts()) + self.wait)
            .min(self.deadline.saturating_duration_since(Instant::now()))
    }

    /// Updates the call and what is known of the leader after a failed attempt.
    fn on_failure(&mut self, endpoint: &Arc<Endpoint>, error: &Error, is_write: bool) {
        let endpoints = &self.client.shared.endpoints;
        let session_expired = matches!(error, Error::SessionExpired { .. });
        self.may_have_applied |= is_write && !session_expired && error.may_have_applied();
        self.stale_responses += usize::from(matches!(error, Error::TooStale { .. }));
        if let Error::Unavailable { leader, .. } = error {
            endpoints.forget_leader(endpoint);
            if let Some(leader) = leader {
                endpoints.set_leader_address(leader);
            }
        } else if matches!(error, Error::Unknown(_) | Error::DeadlineExceeded { .. }) {
            // A leader that does not complete requests may have lost its quorum without knowing it.
            endpoints.forget_leader(endpoint);
        }
    }

    /// Asks for the members if a node could not serve this call, and the client has connected lazily. A node that was
    /// cut off or removed still knows those that can.
    fn discover_other_nodes(&self, error: &Error) {
        let shared = &self.client.shared;
        let could_not_serve = matches!(error, Error::Unavailable { .. } | Error::Unknown(_));
        if could_not_serve && !matches!(self.preference, Preference::Only(_)) && !shared.endpoints.knows_members() {
            shared.spawn_member_refresh();
        }
    }

    /// Waits until the next attempt is due. Errors: the final error of the call, if it must not or cannot be attempted again.
    pub(crate) async fn wait_to_retry(&mut self, error: Error) -> Result<()> {
        let failed_by_rotation = std::mem::take(&mut self.failed_by_rotation);
        let is_final = match &error {
            _ if failed_by_rotation => false,
            // Retrying the same node, or all of them, will not make the data fresher soon.
            Error::TooStale { .. } => {
                matches!(self.preference, Preference::Only(_))
                    || self.stale_responses >= self.client.shared.endpoints.all().len()
            }
            // The error is about the address that was called, so another address may work.
            error if is_endpoint_error(error) => {
                matches!(self.preference, Preference::Only(_))
                    || self.failures.all_misconfigured(&self.client.shared.endpoints.all())
            }
            error => !error.is_retryable(),
        };
        if is_final || (self.may_have_applied && !self.is_idempotent) {
            return Err(match error {
                // The limit on changed documents also counts those of earlier attempts, so this refusal is final for the
                // whole call.
                Error::InvalidArgument { ref field, .. } if field == "documents" => error,
                // This refusal says nothing about an earlier attempt, which may have been executed. An invalid request may also
                // have been damaged in transit.
                Error::PermissionDenied(_) | Error::Unauthenticated(_) | Error::InvalidArgument { .. }
                    if self.may_have_applied =>
                {
                    Error::Unknown(format!(
                        "the response to an earlier attempt was lost, and a later attempt was refused: {error}"
                    ))
                }
                // Several attempts may have failed, so the error lists all of them.
                Error::Unknown(_) if !self.failures.is_empty() => Error::Unknown(self.failures.to_string()),
                error => error,
            });
        }
        let jitter = &self.client.shared.jitter;
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        let wait = match &error {
            // If a disk or a collection is full, waiting does not help, and the reason is more useful to the caller
            // than `DeadlineExceeded`. The same holds if the node's retry-after exceeds the remaining time, unless an
            // earlier attempt may have been executed.
            Error::ResourceExhausted { retry_after_ms, .. }
                if error.is_full() || Duration::from_millis(*retry_after_ms) > remaining && !self.may_have_applied =>
            {
                return Err(error);
            }
            // The retry-after is capped: it is a minute for a full disk, but a compaction may free space much sooner.
            Error::ResourceExhausted { retry_after_ms, .. } => {
                jitter.spread(Duration::from_millis(*retry_after_ms).min(MAX_RETRY_AFTER))
            }
            // A node named the leader: follow the first such hint without a wait.
            Error::Unavailable { leader: Some(_), .. } if self.attempts == 1 => Duration::ZERO,
            _ => jitter.backoff(self.attempts),
        };
        tokio::time::sleep_until(self.deadline.min(Instant::now() + wait.min(self.budget))).await;
        // A call with an unknown outcome is exempt, since only a retry can tell what has happened.
        if error.cause() == Cause::Overloaded && !self.may_have_applied {
            let may_retry =
                Instant::now() < self.deadline && self.client.shared.retry_budget.take(self.latest_start()).await;
            return if may_retry { Ok(()) } else { Err(error) };
        }
        if Instant::now() < self.deadline {
            return Ok(());
        }
        if failed_by_rotation && !self.may_have_applied {
            return Err(error);
        }
        Err(self.deadline_exceeded(&error.to_string()))
    }

    /// Retries a request until it succeeds, fails permanently, or the deadline passes. Session writes use `Client::retry_write`.
    pub(crate) async fn run<R: Retryable>(&mut self, request: &R) -> Result<R::Response> {
        loop {
            match request.attempt(self, None).await {
                Ok(response) => return Ok(response),
                Err(error) => self.wait_to_retry(error).await?,
            }
        }
    }

    /// The error for a passed deadline. It lists the addresses that were tried and why each failed, or `fallback_reason` if
    /// none was tried.
    pub(crate) fn deadline_exceeded(&self, fallback_reason: &str) -> Error {
        let detail = match self.failures.is_empty() {
            true => fallback_reason.to_owned(),
            false => format!("{} attempts: {}", self.attempts, self.failures),
        };
        Error::DeadlineExceeded {
            cause: self.failures.cause(),
            deadline_ms: millis(self.budget),
            waiting_for: format!("a response to {} ({detail})", self.name),
            may_have_applied: self.may_have_applied,
        }
    }
}

/// The timeout of the next attempt, after `timeouts` attempts that timed out: a fifth of the call's time at first (0.5 to 5
/// seconds), doubled after each.
pub(crate) fn attempt_timeout(budget: Duration, timeouts: u32) -> Duration {
    let first = (budget / 5).clamp(MIN_ATTEMPT_TIMEOUT, MAX_FIRST_ATTEMPT_TIMEOUT);
    first.saturating_mul(1 << timeouts.min(10))
}

/// Adds the address that was called to an error about that address.
pub(crate) fn with_address(error: Error, address: &str) -> Error {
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
