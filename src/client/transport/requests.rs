//! What all parts of the client's API call through: reads, writes, and other calls that are safe to repeat.

use std::sync::Arc;

use meshstore_api::{
    Error, Result,
    model::{
        ReadMode,
        session::Attempt,
        trace::{TRACEPARENT, TRACESTATE, TraceParent},
    },
    proto::v1::{self, read_options::Mode},
    telemetry,
};
use tokio::time::Instant;
use tonic::Request;

use super::{
    call::Call,
    endpoints::{Endpoint, Preference},
    multiplex::AUTHORIZATION,
    rpc::{Read, Rpc, Write},
};
use crate::{Client, Written};

/// How many sessions a write may lose before anything was executed, until it gives up.
const MOST_SESSIONS: u32 = 4;

/// A write that makes its own attempts. [`Client::execute_by`] repeats them until one succeeds.
pub(crate) trait Attempts: Sync {
    type Reply: Send;
    /// Makes one attempt. `place` is its number in the session; `None` without a session.
    fn attempt(&self, call: &mut Call<'_>, place: Option<Attempt>) -> impl Future<Output = Result<Self::Reply>> + Send;
}

/// A write that consists of one request message.
struct Unary<R>(R);

impl<R: Write> Attempts for Unary<R> {
    type Reply = R::Reply;

    async fn attempt(&self, call: &mut Call<'_>, place: Option<Attempt>) -> Result<R::Reply> {
        let mut request = self.0.clone();
        if let Some(place) = place {
            request.set_attempt(place);
        }
        call.attempt(request).await
    }
}

impl Client {
    /// A request with the headers for authentication and tracing.
    pub(crate) fn request<T>(&self, message: T, trace: &TraceParent) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(authorization) = &self.shared.authorization {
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

    /// Makes a call that is safe to repeat.
    pub(crate) async fn ask<R: Rpc>(&self, preference: Preference, request: R) -> Result<R::Reply> {
        Call::new(self, R::NAME, preference).until_answered(request).await
    }

    /// Like [`ask`](Self::ask), with the deadline of another call that waits for it.
    pub(crate) async fn ask_until<R: Rpc>(
        &self,
        deadline: Instant,
        preference: Preference,
        request: R,
    ) -> Result<R::Reply> {
        let left = deadline.saturating_duration_since(Instant::now());
        Call::new(self, R::NAME, preference).within(left).until_answered(request).await
    }

    /// Makes one attempt at one endpoint, without retries.
    pub(crate) async fn ask_once<R: Rpc>(&self, endpoint: Arc<Endpoint>, request: R) -> Result<R::Reply> {
        let mut call = Call::new(self, R::NAME, Preference::Any);
        call.preference = Preference::Only(endpoint);
        call.attempt(request).await
    }

    /// Reads in this client's read mode.
    pub(crate) async fn read<R: Read>(&self, request: R) -> Result<R::Reply> {
        self.read_as(request, false).await
    }

    /// Like [`read`](Self::read). With `keep`, the node that answers keeps the revision readable for the next request.
    pub(crate) async fn read_as<R: Read>(&self, request: R, keep: bool) -> Result<R::Reply> {
        self.read_from(self.read_preference(), v1::ReadOptions { keep, ..self.mode.into() }, request).await
    }

    /// The node to ask for a read in this client's read mode.
    pub(crate) fn read_preference(&self) -> Preference {
        match self.mode {
            // The leader answers without asking another node for its index.
            ReadMode::Linearizable => Preference::Leader,
            ReadMode::AtLeast(_) | ReadMode::Stale(_) => Preference::Any,
        }
    }

    /// Reads at a revision that an earlier answer has shown. The node that answers keeps it readable for the next request.
    pub(crate) async fn read_at<R: Read>(&self, revision: u64, request: R) -> Result<R::Reply> {
        let options = v1::ReadOptions { revision: Some(revision), keep: true, ..ReadMode::AtLeast(revision).into() };
        self.read_from(Preference::Leader, options, request).await
    }

    /// Reads with the given options instead of this client's read mode.
    pub(crate) async fn read_from<R: Read>(
        &self,
        preference: Preference,
        options: v1::ReadOptions,
        mut request: R,
    ) -> Result<R::Reply> {
        request.set_options(options);
        let reply = Call::new(self, R::NAME, preference).reading(least(&options)).until_answered(request).await?;
        if let Some(revision) = R::revision(&reply) {
            self.shared.seen(revision);
        }
        Ok(reply)
    }

    /// Makes a write, which is executed once however many attempts it takes.
    pub(crate) async fn write<R: Write>(&self, request: R) -> Result<Written> {
        self.execute(request).await.map(|reply| R::written(&reply))
    }

    /// Like [`write`](Self::write), and returns the whole reply.
    pub(crate) async fn execute<R: Write>(&self, request: R) -> Result<R::Reply> {
        let write = self.begin_write(R::PATH.trim_start_matches("/meshstore.v1."));
        let reply = self.execute_by(Call::new(self, R::NAME, Preference::Leader), &Unary(request)).await;
        let reply = write.finish(reply)?;
        self.note_written(R::written(&reply));
        Ok(reply)
    }

    /// Repeats the attempts of a write until one is answered. Without a session it gives up after the first unknown outcome.
    pub(crate) async fn execute_by<A: Attempts>(&self, mut call: Call<'_>, write: &A) -> Result<A::Reply> {
        if !self.shared.exactly_once {
            call.repeatable = false;
            loop {
                match write.attempt(&mut call, None).await {
                    Ok(reply) => return Ok(reply),
                    Err(error) => call.again(error).await?,
                }
            }
        }
        for _ in 0..MOST_SESSIONS {
            let mut place = self.shared.session.place(self, &call).await?;
            let session = loop {
                match write.attempt(&mut call, Some(place.next_attempt())).await {
                    Ok(reply) => {
                        place.answered();
                        return Ok(reply);
                    }
                    Err(Error::SessionExpired { .. }) => break place.session(),
                    Err(error) => call.again(error).await?,
                }
            };
            self.shared.session.forget(session);
            if call.may_have_applied {
                return Err(Error::SessionExpired { session });
            }
        }
        Err(Error::Unavailable { reason: "every new session expired immediately".into(), leader: None })
    }

    /// Notes the revision of a write. If the leader that made it is not known, refreshes the list of members.
    pub(crate) fn note_written(&self, Written { revision, leader_id }: Written) {
        self.shared.seen(revision);
        if !self.shared.endpoints.leader_is(leader_id) && leader_id != 0 {
            self.shared.learn_later();
        }
    }
}

/// The revision that a node must have applied to answer this read.
pub(crate) fn least(options: &v1::ReadOptions) -> u64 {
    let of_mode = match options.mode {
        Some(Mode::AtLeastRevision(revision)) => revision,
        _ => 0,
    };
    options.revision.unwrap_or_default().max(of_mode)
}
