//! The entry points through which every part of the API sends its requests.
//!
//! `read` adds the client's read mode. `write` and `execute` add a sequence number of the session, which makes retries safe.
//! `call` sends an idempotent request unchanged. All of them retry until the deadline.

use std::{sync::Arc, time::Duration};

use meshstore_api::{
    Error, Result,
    error::Cause,
    model::{
        ReadMode,
        trace::{TRACEPARENT, TRACESTATE, TraceParent},
    },
    proto::v1::{self, read_options::Mode},
    telemetry,
};
use tokio::time::Instant;
use tonic::{Request, transport::Channel};

use super::{
    call::{Call, Retryable},
    endpoints::{Endpoint, Preference},
    failures::FailedAttempts,
    multiplex::AUTHORIZATION,
    rpc::{Read, Rpc, Write},
};
use crate::{Client, Written};

/// How many sessions a write tries. An expired session is replaced only if no attempt can have been executed in it.
const MAX_SESSIONS: u32 = 4;

impl Client {
    /// A request with the headers for authentication and tracing.
    pub(crate) fn new_request<T>(&self, message: T, trace: &TraceParent) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(authorization) = &self.shared.credentials.current().authorization {
            request.metadata_mut().insert(AUTHORIZATION, authorization.clone());
        }
        if let Ok(trace) = trace.to_string().parse() {
            request.metadata_mut().insert(TRACEPARENT, trace);
        }
        if let Some(state) = telemetry::current().and_then(|caller| telemetry::state_of(&caller)?.parse().ok()) {
            request.metadata_mut().insert(TRACESTATE, state);
        }
        request
    }

    /// A channel to a node, and a request with the current credentials, for the services that this client does not know.
    #[doc(hidden)] // For the CLI.
    pub fn prepare_call<T>(&self, message: T) -> Result<(Channel, Request<T>)> {
        let preference = self.pin.clone().map_or(Preference::Leader, Preference::Only);
        let connection = self.shared.endpoints.choose(&preference, &FailedAttempts::default())?.pool.connection()?;
        Ok((connection.channel, self.new_request(message, &self.shared.trace_ids.trace())))
    }

    /// Makes the error of a stream retryable if it may be due to a rotation of the credentials.
    pub(crate) async fn retryable_if_rotated(&self, error: Error, opened_at: Instant) -> Error {
        if !self.shared.credentials.is_due_to_rotation(&error, opened_at, self.deadline).await {
            return self.shared.credentials.explain(error);
        }
        Error::unavailable(Cause::Other, format!("the credentials were replaced during the call ({error})"))
    }

    /// Makes an idempotent call, with retries.
    pub(crate) async fn call<R: Rpc>(&self, preference: Preference, request: R) -> Result<R::Response> {
        let call = Call::new(self, R::METHOD.name, preference);
        R::decode(request.encode().send(call).await?)
    }

    /// Like [`call`](Self::call), with an explicit deadline, such as that of an enclosing call.
    pub(crate) async fn call_until<R: Rpc>(
        &self,
        deadline: Instant,
        preference: Preference,
        request: R,
    ) -> Result<R::Response> {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let call = Call::new(self, R::METHOD.name, preference).with_budget(remaining);
        R::decode(request.encode().send(call).await?)
    }

    /// Like [`call`](Self::call), for a request that the leader may hold for `wait` before it responds.
    pub(crate) async fn long_poll<R: Rpc>(&self, wait: Duration, request: R) -> Result<R::Response> {
        let call = Call::new(self, R::METHOD.name, Preference::Leader).with_wait(wait);
        R::decode(request.encode().send(call).await?)
    }

    /// Makes one attempt at one endpoint. It is repeated only after a rotation of the credentials.
    pub(crate) async fn call_once<R: Rpc>(&self, endpoint: Arc<Endpoint>, request: R) -> Result<R::Response> {
        R::decode(request.encode().send_once(self, endpoint).await?)
    }

    /// Reads in this client's read mode.
    pub(crate) async fn read<R: Read>(&self, request: R) -> Result<R::Response> {
        self.read_from(self.read_preference(), self.read_options(), request).await
    }

    /// Like [`read`](Self::read), and the serving node keeps the snapshot of that revision for the next request.
    pub(crate) async fn read_and_keep_snapshot<R: Read>(&self, request: R) -> Result<R::Response> {
        self.read_from(self.read_preference(), v1::ReadOptions { keep: true, ..self.read_options() }, request).await
    }

    /// The options of this client's reads.
    pub(crate) fn read_options(&self) -> v1::ReadOptions {
        v1::ReadOptions { revision: self.revision.filter(|_| self.transaction.is_none()), ..self.mode.into() }
    }

    /// Which node should serve a read in this client's read mode.
    pub(crate) fn read_preference(&self) -> Preference {
        match self.mode {
            // A follower would first have to ask the leader for a read index.
            ReadMode::Linearizable => Preference::Leader,
            ReadMode::AtLeast(_) => Preference::Any,
            ReadMode::Stale(_) => Preference::Nearest,
        }
    }

    /// Reads at a revision that an earlier response has reported. The serving node keeps it readable for the next request.
    pub(crate) async fn read_at<R: Read>(&self, revision: u64, request: R) -> Result<R::Response> {
        let options = v1::ReadOptions { revision: Some(revision), keep: true, ..ReadMode::AtLeast(revision).into() };
        self.read_from(Preference::Leader, options, request).await
    }

    /// Reads with the given options instead of this client's read mode.
    pub(crate) async fn read_from<R: Read>(
        &self,
        preference: Preference,
        options: v1::ReadOptions,
        mut request: R,
    ) -> Result<R::Response> {
        request.set_options(options);
        let call = Call::new(self, R::METHOD.name, preference).with_min_revision(min_revision(&options));
        let response = R::decode(request.encode().send(call).await?)?;
        if let Some(revision) = R::revision(&response) {
            self.shared.observe_revision(revision);
        }
        Ok(response)
    }

    /// Makes a write, which is executed once however many attempts it takes.
    pub(crate) async fn write<R: Write>(&self, request: R) -> Result<Written> {
        self.execute(request).await.map(|response| R::written(&response))
    }

    /// Like [`write`](Self::write), and returns the whole response.
    pub(crate) async fn execute<R: Write>(&self, request: R) -> Result<R::Response> {
        let write = self.begin_write(R::METHOD.path.trim_start_matches("/meshstore.v1."));
        let response = request.encode().write(self).await.and_then(R::decode);
        let response = write.finish(response)?;
        self.observe_write(R::written(&response));
        Ok(response)
    }

    /// Retries a write until it gets a response. Without a session it gives up after the first unknown outcome.
    pub(crate) async fn retry_write<A: Retryable>(&self, mut call: Call<'_>, write: &A) -> Result<A::Response> {
        if !self.shared.exactly_once {
            call.is_idempotent = false;
            return call.run(write).await;
        }
        for _ in 0..MAX_SESSIONS {
            let mut sequence = self.shared.session.next_sequence(self, &call).await?;
            let session = loop {
                match write.attempt(&mut call, Some(sequence.next_attempt())).await {
                    Ok(response) => return Ok(response),
                    Err(Error::SessionExpired { .. }) => break sequence.session(),
                    // Even a refused attempt keeps the sequence: a batch may have added its writes to its transaction.
                    Err(error) => call.wait_to_retry(error).await?,
                }
            };
            self.shared.session.forget(session);
            // A new session could not deduplicate an attempt that was executed in the expired one.
            if call.may_have_applied {
                return Err(Error::SessionExpired { session });
            }
        }
        Err(Error::unavailable(Cause::Other, "every new session expired immediately"))
    }

    /// Records the revision of a write. If the address of the leader that applied it is not known, refreshes the list
    /// of members.
    pub(crate) fn observe_write(&self, Written { revision, leader_id }: Written) {
        // A deferred write has neither.
        if leader_id == 0 && revision == 0 {
            return;
        }
        self.shared.observe_revision(revision);
        let knows_leader_address = self.shared.endpoints.set_leader_id(leader_id);
        if !knows_leader_address && leader_id != 0 {
            self.shared.spawn_member_refresh();
        }
    }
}

/// The revision that a node must have applied to serve this read.
pub(crate) fn min_revision(options: &v1::ReadOptions) -> u64 {
    let from_mode = match options.mode {
        Some(Mode::AtLeastRevision(revision)) => revision,
        _ => 0,
    };
    options.revision.unwrap_or_default().max(from_mode)
}
