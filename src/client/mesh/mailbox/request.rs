//! Requests: messages whose sender waits for the reply.

use std::{collections::BTreeMap, fmt, time::Duration};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{mail::ERROR_HEADER, millis},
    proto::v1::{self, request_reply_response::State},
};
use tokio::time::{Instant, timeout_at};

use super::{Mail, Mailbox};
use crate::{
    Written,
    transport::{call::Call, endpoints::Preference, rpc::Rpc},
};

/// For how long after its timeout a request waits for the store to confirm that it was withdrawn.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The recipient of a message or request. A string converts to [`Recipient::Mailbox`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Recipient {
    /// A mailbox; for an engine, the node of its mesh with this name.
    Mailbox(String),
    /// A service in the engine's mesh.
    Service(String),
}

impl Recipient {
    /// A service in the engine's mesh: `NAME`, or `TAG.NAME` for its instances with a tag. The nearest that is free gets the message.
    pub fn service(name: impl Into<String>) -> Self {
        Self::Service(name.into())
    }
}

impl<T: Into<String>> From<T> for Recipient {
    fn from(mailbox: T) -> Self {
        Self::Mailbox(mailbox.into())
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mailbox(name) => f.write_str(name),
            Self::Service(name) => write!(f, "service {name}"),
        }
    }
}

/// The reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reply {
    /// The address of its sender.
    pub from: String,
    /// Its content.
    pub content: Bytes,
    /// Its headers.
    pub headers: BTreeMap<String, String>,
}

impl Mailbox {
    /// Sends a request from this mailbox's owner, and waits up to `timeout` (at most 5 minutes) for the reply. It is sent once, even
    /// if the leader changes. This mailbox needs no consumer. `mail` is the content, or a [`Mail::of`] with headers, a correlation id,
    /// an ordering key or a deduplication key.
    ///
    /// Errors: `AlreadyExists` for a duplicate; `NotFound` of the kind `consumer` or `service` if the recipient has no consumer or
    /// instance; `Refused` if the handler has failed; `Unknown`; `DeadlineExceeded`. After a timeout the request is no longer delivered,
    /// and unless the error [may have applied](Error::may_have_applied), no handler has committed changes for it, or ever will.
    pub async fn request(&self, to: impl Into<Recipient>, mail: impl Into<Mail>, timeout: Duration) -> Result<Reply> {
        let to = to.into();
        if !(1..=limits::REQUEST_TIMEOUT_MAX_MS).contains(&millis(timeout)) {
            return Err(Error::invalid("timeout", format!("{timeout:?}"), "must be from 1 millisecond to 5 minutes"));
        }
        let timed_out = |doubt: Option<&str>| Error::DeadlineExceeded {
            cause: Cause::Other,
            deadline_ms: millis(timeout),
            waiting_for: format!("the reply of {to}{}", doubt.map(|doubt| format!("; {doubt}")).unwrap_or_default()),
            may_have_applied: doubt.is_some(),
        };
        let expires_at = Instant::now() + timeout;
        let outcome = self.await_outcome(self.new_request(to.clone(), mail.into())?, expires_at);
        let response = timeout_at(expires_at + WITHDRAWAL_TIMEOUT, outcome)
            .await
            .map_err(|_| timed_out(Some("the store did not respond")))??;
        if response.state() != State::Replied {
            return Err(timed_out(response.had_effects.then_some("a handler has committed changes for the request")));
        }
        let v1::RequestReplyResponse { revision, leader_id, from, content, headers, had_effects, .. } = response;
        self.client.observe_write(Written { revision, leader_id });
        match headers.get(ERROR_HEADER) {
            Some(error) if had_effects => Err(Error::Unknown(format!(
                "the handler of {from} failed after another had committed changes: {error}"
            ))),
            Some(error) => Err(Error::Refused(format!("the handler of {from} failed: {error}"))),
            None => Ok(Reply { from, content, headers }),
        }
    }

    /// Errors: `InvalidArgument`.
    fn new_request(&self, to: Recipient, mail: Mail) -> Result<v1::RequestReplyRequest> {
        let Mail { message, dedup_key, service, delay_ms, ttl_ms, forwards, .. } = self.addressed(to, mail);
        if delay_ms > 0 || ttl_ms > 0 || !forwards.is_empty() || !message.id.is_empty() {
            return Err(Error::invalid(
                "mail",
                "",
                "of a request can have no id, delay or time to live, and forwards nothing",
            ));
        }
        let random = || self.client.shared.trace_ids.next().to_be_bytes();
        Ok(v1::RequestReplyRequest {
            request_id: [random(), random()].concat().into(),
            from: message.from,
            to: message.to,
            service,
            mesh: self.mesh.clone(),
            content: message.content,
            timeout_ms: 0,
            envelope: Some(message.envelope).filter(|envelope| !envelope.is_empty()).map(Into::into),
            dedup_key,
        })
    }

    /// Repeats the call until the request is no longer pending.
    async fn await_outcome(
        &self,
        request: v1::RequestReplyRequest,
        expires_at: Instant,
    ) -> Result<v1::RequestReplyResponse> {
        let mut is_sent = false;
        loop {
            let remaining = expires_at.saturating_duration_since(Instant::now());
            let wait = remaining.min(Duration::from_millis(limits::REQUEST_POLL_MS));
            let encoded = v1::RequestReplyRequest { timeout_ms: millis(remaining).max(1), ..request.clone() }.encode();
            let call = Call::new(&self.client, v1::RequestReplyRequest::METHOD.name, Preference::Leader);
            match call.with_wait(wait).run(&encoded).await.and_then(v1::RequestReplyRequest::decode) {
                Ok(response) if response.state() == State::Pending => is_sent = true,
                Err(error) if error.is_retryable() && !error.is_full() => {
                    tokio::time::sleep(self.client.shared.jitter.backoff(1)).await;
                }
                Err(error) if is_sent => {
                    return Err(Error::Unknown(format!("the request was sent, but its reply cannot be read: {error}")));
                }
                outcome => return outcome,
            }
        }
    }
}
