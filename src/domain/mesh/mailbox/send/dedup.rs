//! Deduplication keys.
//!
//! Each key is a separate record with a TTL, so it outlives its message. It stores the id of the call that wrote it,
//! because a retry of that call finds the key, and must not mistake its own message for a duplicate.

use std::collections::BTreeMap;

use meshstore_api::{
    Result,
    error::Fault,
    limits,
    model::{
        Key, ScopeId, keyspace,
        mail::{Mail, MailReceipt},
        mesh::Message,
        transaction::{Compare, Operation, Put},
    },
    redact,
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use crate::{
    Write,
    mesh::{mailbox::settings, message::index},
};

const DEDUP_KEYS: ScopeId = ScopeId::new(keyspace::DEDUP_KEYS, keyspace::NO_SCOPE);

/// The first use of a deduplication key. Frozen (kind `DedupKey`, version 1).
#[derive(Serialize, Deserialize)]
struct FirstUse {
    message_id: String,
    call_id: u128,
}

/// The deduplication keys of one call.
pub(super) struct Deduplication {
    call_id: u128,
    /// Maps each key seen so far to the id of the first message that used it.
    first_ids: BTreeMap<Key, String>,
}

impl Deduplication {
    pub(super) fn new(call_id: u128) -> Self {
        Self { call_id, first_ids: BTreeMap::new() }
    }

    /// The earlier message to `to` with the same deduplication key. If there is none, extends `write` to record the key.
    pub(super) fn check(
        &mut self,
        view: &View,
        write: &mut Write,
        mail: &Mail,
        to: &str,
    ) -> Result<Option<MailReceipt>> {
        if mail.dedup_key.is_empty() {
            return Ok(None);
        }
        let key = key(mail, to);
        if let Some(first_id) = self.first_ids.get(&key) {
            return Ok(Some(MailReceipt { id: first_id.clone(), duplicate: true, ..MailReceipt::default() }));
        }
        let first_use = first_use(view, &key)?;
        write.guards.push(Compare::Exists { key: key.clone(), exists: first_use.is_some() });
        if let Some(FirstUse { message_id, call_id }) = first_use {
            self.first_ids.insert(key, message_id.clone());
            return Ok(Some(MailReceipt {
                id: message_id,
                duplicate: call_id != self.call_id,
                ..MailReceipt::default()
            }));
        }
        let message_id = mail.message.id.clone();
        self.first_ids.insert(key.clone(), message_id.clone());
        let window_ms = settings::effective(view, to)?.dedup_window_ms.unwrap_or(limits::DEDUP_WINDOW_DEFAULT_MS);
        let value = codec::encode(Kind::DedupKey, &FirstUse { message_id, call_id: self.call_id });
        write.transaction.then.push(Operation::Put { key, put: Put { ttl_ms: Some(window_ms), ..Put::value(value) } });
        Ok(None)
    }
}

/// The record key of a deduplication key. For a publication, the receiver is empty and is followed by the subject. Mail that is routed
/// from the sender's own mailbox has its destination, too.
fn key(mail: &Mail, to: &str) -> Key {
    let Message { from, envelope, .. } = &mail.message;
    let names = match (envelope.subject.as_str(), envelope.destination.as_str()) {
        // Below the feature level 27, a duplicate may be in the mailbox of another instance.
        _ if !mail.service.is_empty() => index::names_key(&[&format!("service/{}", mail.service), from]),
        ("", destination) if to == from && !destination.is_empty() => index::names_key(&[to, from, destination]),
        ("", _) => index::names_key(&[to, from]),
        (subject, _) => index::names_key(&["", subject, from]),
    };
    DEDUP_KEYS.key(&[names.as_slice(), mail.dedup_key.as_bytes()].concat())
}

fn first_use(view: &View, key: &Key) -> Result<Option<FirstUse>> {
    let damaged = |error| {
        view.fault(Fault::new(format!("the deduplication key {} is damaged: {error}", redact::key(key.as_bytes()))))
    };
    view.record(key)?.map(|record| codec::decode(Kind::DedupKey, &record.value).map_err(damaged)).transpose()
}
