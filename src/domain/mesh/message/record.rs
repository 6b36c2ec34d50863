//! The value of a message's record.
//!
//! A message without an envelope is stored in a shorter form. The copies of a publication hold neither content nor
//! envelope, but the id of one record that has both.

use std::{collections::BTreeMap, fmt::Display};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{Key, Record, ScopeId, keyspace, mail::Envelope, mesh::LargeContent},
    redact,
};
use meshstore_core::{View, view::Source};
use meshstore_store::codec::{self, DecodeError, Kind};
use serde::{Deserialize, Serialize};

use super::index;

/// The scope of publications. Each record holds the content and envelope that the copies share, encoded as a message
/// without a receiver.
pub(in crate::mesh) const PUBLICATIONS: ScopeId = ScopeId::new(keyspace::PUBLICATIONS, keyspace::NO_SCOPE);

/// A message, apart from its id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::mesh) struct MessageRecord {
    pub(in crate::mesh) from: String,
    pub(in crate::mesh) to: String,
    pub(in crate::mesh) timestamp: i64,
    pub(in crate::mesh) body: Body,
    pub(in crate::mesh) envelope: Envelope,
}

/// Where the content of a message is. Frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::mesh) enum Body {
    Inline(Bytes),
    /// In an [upload](crate::mesh::large).
    Upload(ExternalContent),
    /// In a publication.
    Published(ExternalContent),
}

/// Content that is stored outside of its message. Frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::mesh) struct ExternalContent {
    size: u64,
    chunks: u32,
    crc32c: u32,
    /// The id of the upload or publication.
    pub(in crate::mesh) id: [u8; 16],
}

impl ExternalContent {
    pub(in crate::mesh) fn new(id: u128, LargeContent { size, chunks, crc32c }: LargeContent) -> Self {
        Self { size, chunks, crc32c, id: id.to_be_bytes() }
    }

    pub(in crate::mesh) fn describe(self) -> LargeContent {
        LargeContent { size: self.size, chunks: self.chunks, crc32c: self.crc32c }
    }
}

/// Describes content as a single chunk.
pub(in crate::mesh) fn describe_single_chunk(content: &[u8]) -> LargeContent {
    LargeContent { size: content.len() as u64, chunks: u32::from(!content.is_empty()), crc32c: crc32c::crc32c(content) }
}

/// Frozen (kind `Message`, version 1).
#[derive(Serialize, Deserialize)]
struct StoredMessage {
    from: String,
    to: String,
    content: Bytes,
    timestamp: i64,
}

/// Frozen (kind `LargeMessage`, version 1).
#[derive(Serialize, Deserialize)]
struct StoredLargeMessage {
    from: String,
    to: String,
    timestamp: i64,
    content: ExternalContent,
}

/// Frozen (kind `Message`, version 2).
#[derive(Serialize, Deserialize)]
struct StoredMail {
    from: String,
    to: String,
    timestamp: i64,
    body: Body,
    envelope: Option<StoredEnvelope>,
}

const MAIL_VERSION: u8 = 2;

/// Frozen.
#[derive(Serialize, Deserialize)]
struct StoredEnvelope {
    headers: BTreeMap<String, String>,
    origin: String,
    destination: String,
    hop_limit: u32,
    hops: u32,
    expires_at_ms: u64,
    reply_to: String,
    correlation_id: String,
    ordering_key: String,
    subject: String,
}

impl From<Envelope> for StoredEnvelope {
    fn from(envelope: Envelope) -> Self {
        Self {
            headers: envelope.headers,
            origin: envelope.origin,
            destination: envelope.destination,
            hop_limit: envelope.hop_limit,
            hops: envelope.hops,
            expires_at_ms: envelope.expires_at_ms,
            reply_to: envelope.reply_to,
            correlation_id: envelope.correlation_id,
            ordering_key: envelope.ordering_key,
            subject: envelope.subject,
        }
    }
}

impl From<StoredEnvelope> for Envelope {
    fn from(stored: StoredEnvelope) -> Self {
        Self {
            headers: stored.headers,
            origin: stored.origin,
            destination: stored.destination,
            hop_limit: stored.hop_limit,
            hops: stored.hops,
            expires_at_ms: stored.expires_at_ms,
            reply_to: stored.reply_to,
            correlation_id: stored.correlation_id,
            ordering_key: stored.ordering_key,
            subject: stored.subject,
        }
    }
}

impl MessageRecord {
    pub(in crate::mesh) fn encode(self) -> Bytes {
        let Self { from, to, timestamp, body, envelope } = self;
        let envelope = (!envelope.is_empty()).then(|| envelope.into());
        match (body, envelope) {
            (Body::Inline(content), None) => {
                codec::encode(Kind::Message, &StoredMessage { from, to, content, timestamp })
            }
            (Body::Upload(content), None) => {
                codec::encode(Kind::LargeMessage, &StoredLargeMessage { from, to, timestamp, content })
            }
            (body, envelope) => {
                let payload = codec::encode_payload(&StoredMail { from, to, timestamp, body, envelope });
                codec::seal(Kind::Message, MAIL_VERSION, 0, &payload)
            }
        }
    }

    /// Decodes the value as it is stored.
    pub(in crate::mesh) fn decode(view: &View, key: &Key, record: &Record) -> Result<Self> {
        Self::decode_value(&record.value).map_err(|error| damaged(view, key, &error))
    }

    /// Decodes the value that a write is about to store.
    pub(in crate::mesh) fn of_put(view: &View, key: &Key, value: &[u8]) -> Result<Self> {
        Self::decode_value(value).map_err(|error| damaged(view, key, &error))
    }

    /// Whether both messages have the same sender and receiver: for this hop, and for their whole way.
    pub(super) fn has_parties_of(&self, other: &Self) -> bool {
        self.from == other.from
            && self.to == other.to
            && self.origin() == other.origin()
            && self.envelope.destination == other.envelope.destination
    }

    /// The sender of the content.
    pub(in crate::mesh) fn origin(&self) -> &str {
        if self.envelope.origin.is_empty() { &self.from } else { &self.envelope.origin }
    }

    fn decode_value(value: &[u8]) -> Result<Self, DecodeError> {
        if codec::kind(value) == Some(Kind::LargeMessage as u8) {
            let StoredLargeMessage { from, to, timestamp, content } = codec::decode(Kind::LargeMessage, value)?;
            return Ok(Self { from, to, timestamp, body: Body::Upload(content), envelope: Envelope::default() });
        }
        let sealed = codec::open(value, Kind::Message, MAIL_VERSION)?;
        if sealed.version < MAIL_VERSION {
            let StoredMessage { from, to, content, timestamp } = codec::decode_payload(sealed.payload)?;
            return Ok(Self { from, to, timestamp, body: Body::Inline(content), envelope: Envelope::default() });
        }
        let StoredMail { from, to, timestamp, body, envelope } = codec::decode_payload(sealed.payload)?;
        Ok(Self { from, to, timestamp, body, envelope: envelope.map(Into::into).unwrap_or_default() })
    }

    /// The message as users see it: its receiver is the mailbox that it is in now, and a copy has the
    /// content and envelope of its publication. The body stays `Published` only for a deleted message, which a watcher
    /// may read after its publication is gone.
    pub(in crate::mesh) fn read(view: &View, key: &Key, record: &Record) -> Result<Self> {
        let mut message = Self::decode(view, key, record)?;
        if let Some(to) = index::receiver_of(&record.entries) {
            message.to = to;
        }
        if let Body::Published(content) = &message.body {
            let shared_key = PUBLICATIONS.key(&content.id);
            // A publication never changes, and has no history.
            if let Some(shared) = view.present().unwrap_or(view).record(&shared_key)? {
                let Self { body, envelope, .. } = Self::decode(view, &shared_key, &shared)?;
                return Ok(Self { body, envelope, ..message });
            }
        }
        Ok(message)
    }
}

pub(super) fn damaged(view: &View, key: &Key, problem: &dyn Display) -> Error {
    view.fault(Fault::new(format!("the message of {} is damaged: {problem}", redact::key(key.as_bytes()))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_with_an_envelope_has_exactly_these_bytes() {
        let envelope = StoredEnvelope {
            headers: [("h".into(), "v".into())].into(),
            origin: "o".into(),
            destination: "d".into(),
            hop_limit: 3,
            hops: 4,
            expires_at_ms: 5,
            reply_to: "r".into(),
            correlation_id: "c".into(),
            ordering_key: "k".into(),
            subject: "s".into(),
        };
        let body = Body::Inline("x".into());
        let inline = MessageRecord { from: "f".into(), to: "t".into(), timestamp: 1, body, envelope: envelope.into() };
        let body = Body::Published(ExternalContent::new(9, LargeContent { size: 6, chunks: 1, crc32c: 7 }));
        let copy = MessageRecord { body, envelope: Envelope::default(), ..inline.clone() };
        for (message, payload) in [
            (inline, &b"\x01f\x01t\x02\0\x01x\x01\x01\x01h\x01v\x01o\x01d\x03\x04\x05\x01r\x01c\x01k\x01s"[..]),
            (copy, b"\x01f\x01t\x02\x02\x06\x01\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x09\0"),
        ] {
            let value = message.clone().encode();
            assert_eq!((&value[2..4], &value[codec::HEADER_BYTES..]), (&[48, 2][..], payload));
            assert_eq!(MessageRecord::decode_value(&value), Ok(message));
        }
    }
}
