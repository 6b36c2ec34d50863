//! Messages that are too large for one record. Their content is a multipart *upload*, stored in chunks.
//!
//! An upload has a random id and is written once. Readers find its chunks by that id, so everything that they read belongs to the
//! same version of the message. Its lifecycle:
//!
//! 1. [`begin`] creates its record and an *open* record, which expires. So nobody has to clean up after a node or client that
//!    died.
//! 2. [`chunk`] stores a chunk and adds its size to the number in the open record. Both happen only while the upload is open, and
//!    once for each chunk.
//! 3. [`finish`] checks that all bytes have arrived, stores the message with the id of the upload, and deletes the open record.
//!    At that moment the whole message appears. [`abandon`] only deletes the open record.
//!
//! A message with an upload owns an entry in an index of uploads. The core removes the entry when the message is deleted or
//! overwritten, so storing and deleting messages involves no code for uploads, and costs nothing more. An upload that is neither
//! open nor referred to by a message is garbage for ever, since only open uploads can be finished, and none is opened twice.
//! [`Reclaim`] detects garbage by comparing counts that the core keeps, and deletes it in small transactions. A single
//! transaction could not: 64 MiB with their keys are more than apply may hold in memory, and such a deletion would stall all
//! other writes.

mod assembly;
mod reclaim;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{
        Entry, Key, ScopeId,
        keyspace::{self, INDEX_MESSAGE_UPLOAD, NO_SCOPE},
        mesh::{Chunk, LargeContent, Message, Stored, UploadHeader},
        transaction::{Compare, Operation, Put, Relation, ScopeField, Transaction},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{
    Kind, {self},
};
use serde::{Deserialize, Serialize};

pub use self::{
    assembly::{Assembled, Assembly},
    reclaim::Reclaim,
};
use super::message::{
    self, index,
    record::{Body, ExternalContent, MessageRecord, describe_single_chunk},
};
use crate::{Meaning, Write};

const UPLOADS: ScopeId = ScopeId::new(keyspace::UPLOADS, NO_SCOPE);
const OPEN: ScopeId = ScopeId::new(keyspace::OPEN_UPLOADS, NO_SCOPE);
const CHUNKS: ScopeId = ScopeId::new(keyspace::MESSAGE_CHUNKS, NO_SCOPE);

/// Retry delay when too many uploads are open, in milliseconds.
const RETRY_AFTER_MS: u64 = 1_000;

/// The random id of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadId(pub u128);

/// An upload and the message for which it was begun. Frozen (kind `Upload`, version 1).
#[derive(Serialize, Deserialize)]
struct Upload {
    message_id: String,
    size: u64,
    chunks: u32,
}

impl UploadId {
    fn bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    fn key(self) -> Key {
        UPLOADS.key(&self.bytes())
    }

    fn open_key(self) -> Key {
        OPEN.key(&self.bytes())
    }

    fn chunk_key(self, number: u32) -> Key {
        CHUNKS.key(&[self.bytes().as_slice(), &number.to_be_bytes()].concat())
    }
}

/// Begins an upload. The write fails with `ResourceExhausted` if too many are open.
pub fn begin(upload: UploadId, announced: &UploadHeader) -> Write {
    let UploadHeader { message, size, chunks, .. } = announced;
    let stored = Upload { message_id: message.id.clone(), size: *size, chunks: *chunks };
    let open = Put { ttl_ms: Some(limits::UPLOAD_TTL_MS), ..Put::value(encode_counter(0)) };
    let then = vec![
        Operation::Put { key: upload.key(), put: Put::value(codec::encode(Kind::Upload, &stored)) },
        Operation::Put { key: upload.open_key(), put: open },
    ];
    let below_limit =
        Compare::Scope { scope: OPEN, field: ScopeField::Count, relation: Relation::Less, to: limits::OPEN_UPLOADS };
    let full = Error::ResourceExhausted {
        cause: Cause::Overloaded,
        reason: format!("{} large messages are being stored, which is the limit", limits::OPEN_UPLOADS),
        retry_after_ms: RETRY_AFTER_MS,
    };
    Write {
        transaction: Transaction { compares: vec![below_limit], then, otherwise: vec![] },
        guards: vec![Compare::Exists { key: upload.key(), exists: false }],
        meaning: Meaning::on_failed_compare(full),
        ..Write::default()
    }
}

/// Adds a chunk to an open upload. The write fails with `Refused` if the upload is not open.
pub fn chunk(upload: UploadId, chunk: Chunk) -> Write {
    let key = upload.chunk_key(chunk.number);
    let bytes = i64::try_from(chunk.data.len()).unwrap_or(i64::MAX);
    let compares = vec![
        Compare::Exists { key: upload.open_key(), exists: true },
        Compare::Exists { key: key.clone(), exists: false },
    ];
    let then = vec![
        Operation::Put { key, put: Put::value(chunk.data) },
        Operation::Add { key: upload.open_key(), delta: bytes, min: 0, max: i64::MAX },
    ];
    Write {
        transaction: Transaction { compares, then, otherwise: vec![] },
        meaning: Meaning::on_failed_compare(not_open()),
        ..Write::default()
    }
}

/// Stores the message of an upload, if all of its content has arrived. Otherwise the write fails with `Refused`.
pub fn finish(upload: UploadId, message: Message, content: LargeContent) -> Result<Write> {
    let key = message::check(&message)?;
    let external = ExternalContent::new(upload.0, content);
    let mut put = message::put(message, Body::Upload(external));
    put.entries.push(reference(&external));
    let store = Write { chosen_ids: [key.clone()].into(), ..Write::always(vec![Operation::Put { key, put }]) };
    Ok(close(upload, content).with(store))
}

/// The part of [`finish`] that ends the upload, for a transaction that stores its message.
pub fn close(upload: UploadId, content: LargeContent) -> Write {
    let key = upload.open_key();
    let all_bytes_arrived =
        Compare::Value { key: key.clone(), relation: Relation::Equal, to: encode_counter(content.size) };
    let write = Write::compared(vec![all_bytes_arrived], vec![Operation::Delete { key }]);
    Write { meaning: Meaning::on_failed_compare(not_open()), ..write }
}

/// The index entry that keeps a message's upload from being reclaimed. At most one message references an upload at a
/// time, which [`Reclaim`] relies on.
pub(super) fn reference(upload: &ExternalContent) -> Entry {
    index::plain_entry(INDEX_MESSAGE_UPLOAD, upload.id.into())
}

/// Aborts an upload.
pub fn abandon(upload: UploadId) -> Write {
    Write::always(vec![Operation::Delete { key: upload.open_key() }])
}

/// Whether an upload is open.
pub fn is_open(view: &View, upload: UploadId) -> Result<bool> {
    Ok(view.record(&upload.open_key())?.is_some())
}

/// Where the content of a message is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// In the message's record.
    Whole(Bytes),
    /// In an upload.
    Upload(UploadId),
}

/// Reads a message without its content. Its `large` field describes the content, and the second return value says where
/// it is stored. Errors: `InvalidArgument`, `NotFound`.
pub fn get(view: &View, id: &str) -> Result<(Stored<Message>, Content)> {
    let key = message::key(id)?;
    let record = message::TABLE.get(view, id)?;
    let mut stored = message::decode(view, &key, &record)?;
    if stored.value.large.is_some()
        && let Body::Upload(upload) = MessageRecord::decode(view, &key, &record)?.body
    {
        return Ok((stored, Content::Upload(UploadId(u128::from_be_bytes(upload.id)))));
    }
    let content = std::mem::take(&mut stored.value.content);
    stored.value.large = Some(describe_single_chunk(&content));
    Ok((stored, Content::Whole(content)))
}

/// Reads a chunk of a message's content. Errors: `Conflict` if the message was deleted or overwritten in the meantime.
pub fn chunk_of(view: &View, id: &str, content: &Content, number: u32) -> Result<Chunk> {
    let data = match content {
        Content::Whole(data) => data.clone(),
        Content::Upload(upload) => match view.record(&upload.chunk_key(number))? {
            Some(record) => record.value,
            None => return Err(Error::Conflict(format!("the message {id}, which was partly read,"))),
        },
    };
    let crc32c = crc32c::crc32c(&data);
    Ok(Chunk { number, data, crc32c })
}

fn not_open() -> Error {
    Error::Refused("the upload of the message has expired or was cancelled; nothing was stored".into())
}

/// Encodes a number as `Operation::Add` expects it.
fn encode_counter(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(write: Write) -> Vec<(Bytes, Bytes)> {
        let puts = write.transaction.then.into_iter().filter_map(|operation| match operation {
            Operation::Put { key, put } => Some((key.as_bytes().clone(), put.value)),
            _ => None,
        });
        puts.collect()
    }

    #[test]
    fn stored_records_have_exactly_these_bytes() {
        let message = Message { id: "i".into(), from: "f".into(), to: "t".into(), timestamp: -2, ..Message::default() };
        let announced = UploadHeader { message: message.clone(), size: 1_000, chunks: 2, crc32c: None };
        let id = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
        let key = |prefix: &[u8], suffix: &[u8]| Bytes::from([prefix, &id, suffix].concat());
        let upload =
            Bytes::from_static(b"\x4D\x53\x37\x01\x00\x06\x00\x00\x00\x5F\xE8\x15\x87\x01\x69\xFB\xE8\x03\x02");
        let begun = values(begin(UploadId(1), &announced));
        let open = (key(b"\x1A\0\0\0\0", b""), Bytes::from_static(&[0; 8]));
        assert_eq!(begun, [(key(b"\x19\0\0\0\0", b""), upload), open]);
        let data = Bytes::from_static(b"data");
        let put = values(chunk(UploadId(1), Chunk { number: 258, data: data.clone(), crc32c: 0 }));
        assert_eq!(put, [(key(b"\x1B\0\0\0\0", b"\0\0\x01\x02"), data)]);
        let content = LargeContent { size: 1_000, chunks: 2, crc32c: 7 };
        let large = Bytes::from_static(
            b"\x4D\x53\x36\x01\x00\x1A\x00\x00\x00\x1F\x11\xD4\x89\x01\x66\x01\x74\x03\xFB\xE8\x03\x02\x07\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01",
        );
        let finished = values(finish(UploadId(1), message, content).unwrap());
        assert_eq!(finished, [(Bytes::from_static(b"\x10\0\0\0\0i"), large)]);
    }
}
