//! Requests: messages whose sender waits for a reply.
//!
//! A request has a record of its own besides its message. The record expires shortly after the request's timeout. It
//! keeps a retried call from sending the request again, and receives the reply. So a reply needs neither a mailbox nor
//! a deletion, and survives a change of the leader. Reply and timeout both overwrite the record, so only one of them
//! happens.
//!
//! A request may be forwarded under other ids, so the timeout cannot delete every message that stands for it. Instead each
//! transaction that [acts on](record_effects) one checks the record. If it does not reply, it writes the record again, and the
//! record's version then tells the sender that a timeout or a failure does not mean "not applied".

use std::collections::BTreeMap;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, Record, ScopeId, keyspace, kind,
        mail::{Envelope, Mail, request_of},
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    Now,
    entry::QueuedMessage,
    expiry, ordering,
    send::{OutgoingMail, SendContext, ServiceLookup},
    topics,
};
use crate::{
    Write,
    check::check_range,
    mesh::message::{
        self,
        record::{Body, MessageRecord},
    },
};

const SCOPE: ScopeId = ScopeId::new(keyspace::REQUESTS, keyspace::NO_SCOPE);
/// For how long the record outlasts the timeout, so that a late attempt of the call still finds it, in milliseconds.
const GRACE_MS: u64 = 2_000;
const ID_BYTES: usize = 16;
/// The version of a record that only the request and its reply or timeout have written.
const UNTOUCHED_VERSION: u64 = 2;

/// The value of a request's record. Frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestState {
    /// There is no reply yet.
    Pending,
    /// The sender has stopped waiting.
    TimedOut,
    /// The reply.
    Replied {
        /// Its sender.
        from: String,
        /// Its content.
        content: Bytes,
        /// Its headers.
        headers: BTreeMap<String, String>,
    },
}

/// A request, checked and with its id.
#[derive(Debug)]
pub struct Request {
    id: u128,
    timeout_ms: u64,
    outgoing: OutgoingMail,
}

impl Request {
    /// Errors: `InvalidArgument`.
    pub fn new(request_id: &[u8], mut mail: Mail, timeout_ms: u64, context: SendContext) -> Result<Self> {
        if request_id.len() != ID_BYTES {
            return Err(Error::invalid("request_id", "", format!("must have {ID_BYTES} bytes")));
        }
        check_range("timeout_ms", timeout_ms, 1..=limits::REQUEST_TIMEOUT_MAX_MS)?;
        let Envelope { headers, correlation_id, ordering_key, .. } = mail.message.envelope.clone();
        if mail.message.envelope != (Envelope { headers, correlation_id, ordering_key, ..Envelope::default() }) {
            let rule = "of a request may have only headers, a correlation id and an ordering key";
            return Err(Error::invalid("envelope", "", rule));
        }
        let id = xxh3_128(&[request_id, mail.message.from.as_bytes()].concat());
        mail.ttl_ms = timeout_ms;
        let outgoing = OutgoingMail::of_request(mail, SendContext { call_id: id, ..context })?;
        Ok(Self { id, timeout_ms, outgoing })
    }

    /// The key of its record.
    pub fn key(&self) -> Key {
        key(self.id)
    }

    /// The state of the request; `None` if it was not sent, or its record has expired.
    pub fn state(&self, view: &View) -> Result<Option<RequestState>> {
        view.record(&self.key())?.map(|record| decode(view, &record)).transpose()
    }

    /// The time from its sending to its outcome, in milliseconds.
    pub fn duration_ms(&self, view: &View) -> Result<Option<u64>> {
        Ok(view.record(&self.key())?.map(|record| record.updated_at_ms.saturating_sub(record.created_at_ms)))
    }

    /// Whether a handler changed something for the request, in a transaction before its reply or timeout.
    pub fn had_effects(&self, view: &View) -> Result<bool> {
        Ok(view.record(&self.key())?.is_some_and(|record| record.version > UNTOUCHED_VERSION))
    }

    /// The write that sends it, if it has no record yet. Errors: `AlreadyExists` for a duplicate; those of `resolve` and of
    /// sending.
    pub fn send(&self, view: &View, resolve: impl Fn(ServiceLookup<'_>) -> Result<String>) -> Result<Write> {
        // The id is derived from the caller's input, so it must not be able to overwrite another sender's message.
        let id = topics::id_text(self.id);
        if view.record(&message::key(&id)?)?.is_some() {
            return Err(Error::already_exists(kind::MESSAGE, id));
        }
        let (mut write, receipts) = self.outgoing.with_receivers(resolve)?.decide(view, &[], Now::default())?;
        if let Some(original) = receipts.into_iter().find(|receipt| receipt.duplicate) {
            return Err(Error::already_exists(kind::MESSAGE, original.id));
        }
        write.guards.push(Compare::Exists { key: self.key(), exists: false });
        write.transaction.then.push(put(self.id, &RequestState::Pending, self.timeout_ms + GRACE_MS));
        Ok(write)
    }

    /// The write that times the request out: it deletes the message, and any later reply fails. `None` unless
    /// the request is pending.
    pub fn time_out(&self, view: &View) -> Result<Option<Write>> {
        let mut write = Write::default();
        if !matches!(guarded_state(view, &mut write, self.id)?, Some((RequestState::Pending, _))) {
            return Ok(None);
        }
        write.transaction.then.push(put(self.id, &RequestState::TimedOut, GRACE_MS));
        let key = message::key(&topics::id_text(self.id))?;
        write.transaction.then.push(Operation::Delete { key: key.clone() });
        ordering::unblock_successors(view, &mut write, QueuedMessage::read(view, key)?.as_slice())?;
        Ok(Some(write))
    }
}

/// The id of the request that a message stands for, if any.
fn id_of(view: &View, message: &QueuedMessage) -> Result<Option<u128>> {
    // All requests expire, and most other messages need not be decoded.
    if !expiry::is_due(&message.record, u64::MAX) {
        return Ok(None);
    }
    Ok(request_of(&MessageRecord::decode(view, &message.key, &message.record)?.envelope.reply_to))
}

/// Checks that a request is among the messages that a transaction acknowledges. Errors: `Refused`.
pub(super) fn check_claimed(view: &View, id: u128, acknowledged: &[QueuedMessage]) -> Result<()> {
    for message in acknowledged {
        if id_of(view, message)? == Some(id) {
            return Ok(());
        }
    }
    let reason =
        "only the holder of a request's claim can reply to it: send the reply in the transaction that acknowledges it";
    Err(Error::Refused(reason.into()))
}

/// Extends a write that has effects, and acknowledges these messages, to note that in the requests among them. `now_ms` is the
/// current log time. Errors: `NotFound` for the claim on a request that has timed out.
pub(super) fn record_effects(
    view: &View,
    write: &mut Write,
    acknowledged: &[QueuedMessage],
    now_ms: u64,
) -> Result<()> {
    for message in acknowledged {
        let Some(id) = id_of(view, message)? else { continue };
        match guarded_state(view, write, id)? {
            Some((RequestState::Pending, record)) => update(write, id, &record, &RequestState::Pending, now_ms),
            Some((RequestState::Replied { .. }, _)) => {}
            Some((RequestState::TimedOut, _)) | None => {
                return Err(Error::NotFound { kind: kind::CLAIM, name: message.id() });
            }
        }
    }
    Ok(())
}

/// Extends `write` to store the reply to a request, if that is pending. `now_ms` is the current log time. Errors:
/// `InvalidArgument`.
pub(super) fn reply(view: &View, write: &mut Write, id: u128, reply: MessageRecord, now_ms: u64) -> Result<()> {
    let MessageRecord { from, body: Body::Inline(content), envelope, .. } = reply else {
        return Err(Error::invalid("content", "", "of a reply must have at most 1 MiB"));
    };
    if let Some((RequestState::Pending, record)) = guarded_state(view, write, id)? {
        update(write, id, &record, &RequestState::Replied { from, content, headers: envelope.headers }, now_ms);
    }
    Ok(())
}

/// Extends `write` to store the state of a pending request, unless it stores one already.
fn update(write: &mut Write, id: u128, record: &Record, state: &RequestState, now_ms: u64) {
    if write.written_keys().all(|written| *written != key(id)) {
        let ttl_ms = record.expires_at_ms.unwrap_or_default().saturating_sub(now_ms).max(GRACE_MS);
        write.transaction.then.push(put(id, state, ttl_ms));
    }
}

/// The state and the record of a request, if it has one. Adds a guard that the record has not changed.
fn guarded_state(view: &View, write: &mut Write, id: u128) -> Result<Option<(RequestState, Record)>> {
    let record = view.record(&key(id))?;
    write.guards.push(Compare::written_at(key(id), record.as_ref().map_or(0, |record| record.mod_revision)));
    record.map(|record| Ok((decode(view, &record)?, record))).transpose()
}

fn key(id: u128) -> Key {
    SCOPE.key(&id.to_be_bytes())
}

fn put(id: u128, state: &RequestState, ttl_ms: u64) -> Operation {
    Operation::Put { key: key(id), put: Put { ttl_ms: Some(ttl_ms), ..Put::value(codec::encode_payload(state)) } }
}

fn decode(view: &View, record: &Record) -> Result<RequestState> {
    codec::decode_payload(&record.value)
        .map_err(|error| view.fault(Fault::bug(format!("a request cannot be read: {error}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_have_exactly_these_bytes() {
        let headers = [("h".into(), "v".into())].into();
        let replied = RequestState::Replied { from: "f".into(), content: "c".into(), headers };
        let encoded =
            [RequestState::Pending, RequestState::TimedOut, replied].map(|state| codec::encode_payload(&state));
        assert_eq!(encoded, [&b"\0"[..], b"\x01", b"\x02\x01f\x01c\x01\x01h\x01v"]);
    }
}
