//! Sending: messages whose ids the store may choose, and deduplication keys.
//!
//! A deduplication key is a record of its own that expires, so it outlives its message. It names the call that wrote it:
//! a retry of that call finds the key, and must not take its own message for a duplicate.

use std::collections::BTreeMap;

use meshstore_api::{
    Result,
    error::Fault,
    limits,
    model::{
        Key, ScopeId, keyspace,
        mailbox::{OutgoingMessage, SentMessage},
        mesh::Message,
        session::Attempt,
        transaction::{Compare, Operation, Put},
    },
    redact,
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::settings;
use crate::{
    Write,
    check::{check_count, check_length},
    mesh::{message, transaction::locate_error},
};

const DEDUP_KEYS: ScopeId = ScopeId::new(keyspace::DEDUP_KEYS, keyspace::NO_SCOPE);

/// The first use of a deduplication key. Frozen (kind `DedupKey`, version 1).
#[derive(Serialize, Deserialize)]
struct FirstUse {
    message_id: String,
    call_id: u128,
}

/// Messages that one call sends, checked and with their ids.
#[derive(Clone, Debug)]
pub struct Outbox {
    /// The same in all attempts of the call, and different for every other call.
    call_id: u128,
    messages: Vec<Prepared>,
}

#[derive(Clone, Debug)]
struct Prepared {
    id: String,
    to: String,
    dedup_key: Option<Key>,
    put: Vec<Operation>,
}

/// Identifies a call: by its position in its session if it has one, otherwise by a random number.
pub fn call_id(attempt: Option<Attempt>, random: u128) -> u128 {
    let Some(Attempt { session, sequence, request, .. }) = attempt else { return random };
    xxh3_128(&codec::encode_payload(&[session, sequence, request.unwrap_or_default()]))
}

impl Outbox {
    /// Prepares the messages of a call that only sends. Errors: `InvalidArgument`.
    pub fn of_send(messages: Vec<OutgoingMessage>, call_id: u128, wall_ms: u64) -> Result<Self> {
        check_count("messages", messages.len(), limits::MAILBOX_BATCH)?;
        Self::prepare("messages", messages, call_id, wall_ms)
    }

    /// Prepares the messages that go with an acknowledgement. Errors: `InvalidArgument`.
    pub fn of_ack(messages: Vec<OutgoingMessage>, call_id: u128, wall_ms: u64) -> Result<Self> {
        check_count("send", messages.len(), limits::MAILBOX_BATCH)?;
        Self::prepare("send", messages, call_id, wall_ms)
    }

    fn prepare(field: &str, messages: Vec<OutgoingMessage>, call_id: u128, wall_ms: u64) -> Result<Self> {
        let prepare = |(index, outgoing)| {
            let generated_id = call_id.wrapping_add(index as u128);
            Prepared::new(outgoing, generated_id, wall_ms).map_err(|error| locate_error(field, index, error))
        };
        Ok(Self { call_id, messages: messages.into_iter().enumerate().map(prepare).collect::<Result<_>>()? })
    }

    /// Whether a message has a deduplication key. If none has, all attempts of the call have the same result.
    pub fn deduplicates(&self) -> bool {
        self.messages.iter().any(|message| message.dedup_key.is_some())
    }

    /// The write that stores the messages that are no duplicates, and what becomes of each message.
    pub fn write(&self, view: &View) -> Result<(Write, Vec<SentMessage>)> {
        let mut write = Write::default();
        let mut sent = Vec::with_capacity(self.messages.len());
        let mut first_ids: BTreeMap<&Key, String> = BTreeMap::new();
        for Prepared { id, to, dedup_key, put } in &self.messages {
            if let Some(key) = dedup_key {
                if let Some(first_id) = first_ids.get(key) {
                    sent.push(SentMessage { id: first_id.clone(), duplicate: true });
                    continue;
                }
                let first_use = first_use(view, key)?;
                write.guards.push(Compare::Exists { key: key.clone(), exists: first_use.is_some() });
                if let Some(FirstUse { message_id, call_id }) = first_use {
                    first_ids.insert(key, message_id.clone());
                    sent.push(SentMessage { id: message_id, duplicate: call_id != self.call_id });
                    continue;
                }
                first_ids.insert(key, id.clone());
                let window_ms = settings::effective(view, to)?.dedup_window_ms;
                let value = codec::encode(Kind::DedupKey, &FirstUse { message_id: id.clone(), call_id: self.call_id });
                let put = Put { ttl_ms: window_ms.or(Some(limits::DEDUP_WINDOW_DEFAULT_MS)), ..Put::value(value) };
                write.transaction.then.push(Operation::Put { key: key.clone(), put });
            }
            write.transaction.then.extend(put.iter().cloned());
            sent.push(SentMessage { id: id.clone(), duplicate: false });
        }
        Ok((write, sent))
    }
}

impl Prepared {
    fn new(
        OutgoingMessage { mut message, dedup_key }: OutgoingMessage,
        generated_id: u128,
        wall_ms: u64,
    ) -> Result<Self> {
        check_length("dedup_key", dedup_key.len(), limits::ID_BYTES)?;
        if message.id.is_empty() {
            message.id = format!("{generated_id:032x}");
        }
        if message.timestamp == 0 {
            message.timestamp = wall_ms.cast_signed();
        }
        let Message { id, from, to, .. } = &message;
        let dedup_key = (!dedup_key.is_empty())
            .then(|| DEDUP_KEYS.key(&[message::names_key(&[to, from]).as_slice(), dedup_key.as_bytes()].concat()));
        Ok(Self { id: id.clone(), to: to.clone(), dedup_key, put: message::store(message)?.transaction.then })
    }
}

fn first_use(view: &View, key: &Key) -> Result<Option<FirstUse>> {
    let damaged = |error| {
        view.fault(Fault::new(format!("the deduplication key {} is damaged: {error}", redact::key(key.as_bytes()))))
    };
    view.record(key)?.map(|record| codec::decode(Kind::DedupKey, &record.value).map_err(damaged)).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Pairs;

    #[test]
    fn a_deduplication_key_has_exactly_these_bytes() {
        let message = OutgoingMessage::new("f", "t", "").with_id("i").with_dedup_key("k");
        let (write, _) = Outbox::of_send(vec![message], 7, 1).unwrap().write(&Pairs::default().view(1)).unwrap();
        let Some(Operation::Put { key, put }) = write.transaction.then.first() else { panic!("{write:?}") };
        assert_eq!(key.as_bytes().as_ref(), b"\x1D\0\0\0\0t\0\x01f\0\x01k");
        assert_eq!((codec::kind(&put.value), put.ttl_ms), (Some(83), Some(120_000)));
        assert_eq!(put.value.slice(codec::HEADER_BYTES..).as_ref(), b"\x01i\x07");
    }
}
