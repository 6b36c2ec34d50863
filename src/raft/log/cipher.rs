//! How a segment stores its entries: in plaintext, or encrypted with the segment's key.
//!
//! An encrypted entry is the payload of another envelope, whose checksum needs no key. So recovery distinguishes a torn
//! write from damage as in a plain segment. All other records hold only positions and node ids, and stay plain. Nonces
//! are random, since a restarted node continues writing to the last segment, and so would a node started from a copy of
//! it.

use std::sync::Arc;

use bytes::{BufMut as _, Bytes};
use meshstore_api::error::Fault;
use meshstore_platform::encryption::{KeyId, NONCE_BYTES, TAG_BYTES};
use meshstore_store::{
    codec::{self, DecodeError, Kind},
    encryption::{ENCRYPTED, FileKey, KEY_HEADER_BYTES},
};

use crate::types::LogEntry;

#[derive(Clone, Default)]
pub(super) struct Cipher(Option<Arc<FileKey>>);

impl Cipher {
    pub(super) fn new(key: Option<FileKey>) -> Self {
        Self(key.map(Arc::new))
    }

    pub(super) fn master_key(&self) -> Option<KeyId> {
        self.0.as_ref().map(|key| key.master)
    }

    /// The offset of the segment header.
    pub(super) fn header_offset(&self) -> u64 {
        if self.0.is_some() { KEY_HEADER_BYTES as u64 } else { 0 }
    }

    /// The length of the record for an entry.
    pub(super) fn record_bytes(&self, entry: &[u8]) -> usize {
        entry.len() + if self.0.is_some() { codec::HEADER_BYTES + NONCE_BYTES + TAG_BYTES } else { 0 }
    }

    /// Fills `record` with an entry.
    pub(super) fn write(&self, entry: &[u8], mut record: &mut [u8]) -> Result<(), Fault> {
        match &self.0 {
            _ if record.len() != self.record_bytes(entry) => {
                return Err(Fault::bug("a log entry does not fit its record"));
            }
            Some(key) => codec::seal_into(&mut record, Kind::LogEntry, 1, ENCRYPTED, &key.data.encrypt(entry)?),
            None => record.put_slice(entry),
        }
        Ok(())
    }

    pub(super) fn read(&self, record: Bytes) -> Result<LogEntry, DecodeError> {
        let Some(key) = &self.0 else { return LogEntry::open(record) };
        let entry = key.data.decrypt(codec::open(&record, Kind::LogEntry, 1)?.payload);
        LogEntry::open(
            entry.ok_or_else(|| DecodeError::Payload("the encrypted entry is not what was written".into()))?.into(),
        )
    }
}
