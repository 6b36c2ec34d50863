//! The envelope of everything that is persisted or sent between peers:
//!
//! ```text
//! magic u16 | kind u8 | version u8 | flags u8 | length u32 | crc32c u32 | payload     (little-endian)
//! ```
//!
//! The checksum covers kind, version, flags, length and payload. The payload is bincode 2 (standard configuration) of a struct
//! that is frozen for that (kind, version), unless the module that writes it documents another layout. Decoding checks that every
//! byte was consumed. A version newer than this release knows is refused with an error that says so, never skipped.
//!
//! The envelope and the numbers of the kinds never change. Neither do the numbers of the keyspaces and enum variants
//! that are written into payloads.

use std::{cell::Cell, path::Path};

use bytes::{BufMut, Bytes};
use meshstore_api::{error::Fault, model::zero_copy};
use serde::{Serialize, de::DeserializeOwned};

/// Bytes in front of the payload.
pub const HEADER_BYTES: usize = 13;
const MAGIC: u16 = 0x534D; // "MS"
/// A thread keeps its encoding buffer for the next value if it is no larger than this.
const SCRATCH_BYTES: usize = 64 << 10;

/// What an envelope holds. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A record of the core.
    Record = 1,
    /// A batch of proposals: the application data of a log entry.
    Batch = 2,
    /// The identity file of a data directory.
    Identity = 3,
    /// The pointer file of a data directory.
    Manifest = 4,
    /// State that is not stored as records, in the header of a run or base.
    Meta = 5,
    /// Header of a run, base, snapshot or backup.
    FileHeader = 6,
    /// A block of a run, base, snapshot or backup.
    FileChunk = 7,
    /// Trailer of a run, base, snapshot or backup.
    FileTrailer = 8,
    /// The state hash that a majority of the replicas agreed on.
    StateCheck = 9,
    /// An entry of the files next to sled: a value with its key.
    IndexValue = 10,
    /// Log: segment header.
    LogSegment = 16,
    /// Log: header of a batch, which names the last synced end.
    LogBatch = 17,
    /// Log: a Raft entry.
    LogEntry = 18,
    /// Log: a vote.
    LogVote = 19,
    /// Log: the committed position.
    LogCommitted = 20,
    /// Log: entries after a position are void.
    LogTruncate = 21,
    /// Log: entries up to a position are purged.
    LogPurge = 22,
    /// Log: everything before this marker was synced.
    LogSynced = 23,
    /// A peer request or response.
    Peer = 32,
    /// The desired membership state of a node: learner, voter or removed.
    MemberRecord = 40,
    /// A feature level that all members support.
    FeatureLevel = 41,
    /// A message of the mesh layer.
    Message = 48,
    /// A page cursor.
    Cursor = 49,
    /// A mesh, node, route or region.
    TopologyItem = 50,
    /// The head of the topology: its newest change, and whether that waits to be confirmed.
    TopologyHead = 51,
    /// An entry of the topology's history.
    TopologyChange = 52,
    /// The topology revision that a node has applied.
    AppliedRevision = 53,
    /// A message of the mesh layer whose content is stored as an upload.
    LargeMessage = 54,
    /// An upload: content too large for one record, stored in chunks.
    Upload = 55,
    /// A retention rule for messages.
    Retention = 56,
    /// A namespace of the storage contract.
    Namespace = 57,
    /// A value of the storage contract.
    StoredValue = 58,
    /// The highest scope number assigned so far.
    ScopeNumbers = 59,
    /// Build progress of a namespace's index.
    NamespaceIndex = 60,
    /// A lease.
    Lease = 61,
    /// The holder of a lock, or a waiter in its queue.
    Lock = 62,
    /// The settings of a mailbox, if they are more than a retention rule.
    MailboxSettings = 63,
    /// A collection of documents.
    Collection = 64,
    /// A document.
    Document = 65,
    /// Build progress of a collection's index.
    CollectionIndex = 66,
    /// Access that a service was granted to another service's collection.
    Grant = 67,
    /// A service's request for access to another service's collection.
    AccessRequest = 68,
    /// The retention rule of a collection of documents.
    DocumentRetention = 69,
    /// A migration of the collections of a service.
    Migration = 70,
    /// A service's progress with its migrations.
    MigrationHead = 71,
    /// A role: a named set of access rules.
    Role = 72,
    /// A role or access rule granted to a principal.
    PolicyGrant = 73,
    /// A principal's quota.
    Quota = 74,
    /// The sizes of collections on one day.
    GrowthSample = 75,
    /// A group of operations in the audit trail.
    AuditRecord = 76,
    /// A seal of the audit trail.
    AuditSeal = 77,
    /// Results of the cluster's scheduled backups.
    BackupLedger = 80,
    /// The claim of the node that is making a backup.
    BackupClaim = 81,
    /// The map of the blocks of a run or base.
    FileMap = 82,
    /// A deduplication key that a sender has used.
    DedupKey = 83,
    /// The presence of a node of a mesh.
    Presence = 90,
    /// The link reports of a node.
    LinkReports = 91,
    /// The head of the topology while a change other than the newest one awaits confirmation.
    PendingChanges = 92,
    /// A revision of the topology that a node could not apply.
    ApplyFailure = 93,
    /// How far back the history of a scope reaches, and its limits.
    History = 94,
    /// A change in a history.
    Change = 95,
    /// Zeros after the trailer of a backup.
    Padding = 96,
    /// A user with a password.
    User = 97,
    /// The last erasure.
    Erasure = 98,
}

/// Why bytes cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Fewer bytes than the envelope says.
    #[error("cut short")]
    Short,
    /// Not an envelope, or one of another kind.
    #[error("not a {0:?} envelope")]
    Foreign(Kind),
    /// The checksum does not match.
    #[error("checksum mismatch")]
    Checksum,
    /// Written by a newer version.
    #[error("{kind:?} format version {version} is newer than this program knows ({known}); use a newer meshstore")]
    Newer {
        /// The kind.
        kind: Kind,
        /// The version found.
        version: u8,
        /// The newest known.
        known: u8,
    },
    /// The payload does not match its kind and version.
    #[error("malformed payload: {0}")]
    Payload(String),
}

impl DecodeError {
    /// Converts this error to a fault at an offset in a file: damage, unless a newer binary wrote the file.
    pub fn at(self, path: &Path, offset: u64) -> Fault {
        match self {
            Self::Newer { .. } => Fault::new(format!("{} at offset {offset}: {self}", path.display())),
            damage => Fault::damaged(path, offset, damage),
        }
    }
}

/// An opened envelope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope<T> {
    /// The number of the kind.
    pub kind: u8,
    /// The format version of the payload.
    pub version: u8,
    /// Flags, whose meaning depends on the kind.
    pub flags: u8,
    /// The payload.
    pub payload: T,
}

/// Wraps a payload in an envelope.
pub fn seal(kind: Kind, version: u8, flags: u8, payload: &[u8]) -> Bytes {
    let mut buffer = Vec::with_capacity(HEADER_BYTES + payload.len());
    seal_into(&mut buffer, kind, version, flags, payload);
    buffer.into()
}

/// Wraps a payload in an envelope, which is appended to a buffer.
pub fn seal_into(buffer: &mut impl BufMut, kind: Kind, version: u8, flags: u8, payload: &[u8]) {
    seal_parts(buffer, kind, version, flags, &[payload]);
}

/// Like [`seal_into`], for a payload that consists of several slices.
pub fn seal_parts(buffer: &mut impl BufMut, kind: Kind, version: u8, flags: u8, parts: &[&[u8]]) {
    let length = u32::try_from(parts.iter().map(|part| part.len()).sum::<usize>()).unwrap_or(u32::MAX);
    buffer.put_u16_le(MAGIC);
    buffer.put_u8(kind as u8);
    buffer.put_u8(version);
    buffer.put_u8(flags);
    buffer.put_u32_le(length);
    buffer.put_u32_le(checksum(kind as u8, version, flags, length, parts));
    parts.iter().for_each(|part| buffer.put_slice(part));
}

fn checksum(kind: u8, version: u8, flags: u8, length: u32, parts: &[&[u8]]) -> u32 {
    let [a, b, c, d] = length.to_le_bytes();
    let header = crc32c::crc32c(&[kind, version, flags, a, b, c, d]);
    parts.iter().fold(header, |checksum, part| crc32c::crc32c_append(checksum, part))
}

/// The length of the envelope that begins here, header included, read from its header alone. `None` if no envelope begins here or
/// the header is incomplete.
pub fn sealed_len(bytes: &[u8]) -> Option<usize> {
    let (header, _) = bytes.split_first_chunk::<HEADER_BYTES>()?;
    let [m0, m1, _, _, _, l0, l1, l2, l3, ..] = *header;
    (u16::from_le_bytes([m0, m1]) == MAGIC)
        .then(|| HEADER_BYTES.saturating_add(u32::from_le_bytes([l0, l1, l2, l3]) as usize))
}

/// The number of the kind that the header names, without any check; `None` if there are too few bytes.
pub fn kind(bytes: &[u8]) -> Option<u8> {
    bytes.get(2).copied()
}

/// Opens the envelope at the front of `bytes`, whatever its kind. Returns it and its length.
pub fn open_any(bytes: &[u8]) -> Result<(Envelope<&[u8]>, usize), DecodeError> {
    let Some((header, rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else { return Err(DecodeError::Short) };
    let [m0, m1, kind, version, flags, l0, l1, l2, l3, c0, c1, c2, c3] = *header;
    if u16::from_le_bytes([m0, m1]) != MAGIC {
        return Err(DecodeError::Payload("no envelope begins here".into()));
    }
    let length = u32::from_le_bytes([l0, l1, l2, l3]);
    let payload = rest.get(..length as usize).ok_or(DecodeError::Short)?;
    if checksum(kind, version, flags, length, &[payload]) != u32::from_le_bytes([c0, c1, c2, c3]) {
        return Err(DecodeError::Checksum);
    }
    Ok((Envelope { kind, version, flags, payload }, HEADER_BYTES + length as usize))
}

/// Opens bytes that must be exactly one envelope of this kind, with a version of at most `max_version`.
pub fn open(bytes: &[u8], kind: Kind, max_version: u8) -> Result<Envelope<&[u8]>, DecodeError> {
    let (envelope, length) = open_any(bytes)?;
    if envelope.kind != kind as u8 {
        return Err(DecodeError::Foreign(kind));
    }
    if envelope.version > max_version || envelope.version == 0 {
        return Err(DecodeError::Newer { kind, version: envelope.version, known: max_version });
    }
    if length != bytes.len() {
        return Err(DecodeError::Payload(format!("{} bytes follow", bytes.len() - length)));
    }
    Ok(envelope)
}

/// Encodes a value as an envelope of version 1 of a kind.
pub fn encode<T: Serialize>(kind: Kind, value: &T) -> Bytes {
    with_encoded(value, |payload| seal(kind, 1, 0, payload))
}

/// Decodes bytes that must be exactly one envelope of version 1 of a kind.
pub fn decode<T: DeserializeOwned>(kind: Kind, bytes: &[u8]) -> Result<T, DecodeError> {
    decode_payload(open(bytes, kind, 1)?.payload)
}

/// Like [`decode`], but byte strings in the value are slices of `bytes` instead of copies ([`zero_copy`]).
pub fn decode_shared<T: DeserializeOwned>(kind: Kind, bytes: &Bytes) -> Result<T, DecodeError> {
    zero_copy::within(bytes, || decode(kind, bytes))
}

/// Encodes a value with bincode, without the envelope.
pub fn encode_payload<T: Serialize>(value: &T) -> Vec<u8> {
    with_encoded(value, <[u8]>::to_vec)
}

/// The number of bytes that [`encode_payload`] would produce for a value.
pub fn payload_len<T: Serialize>(value: &T) -> usize {
    with_encoded(value, <[u8]>::len)
}

/// Encodes a value into a buffer that the thread reuses, and passes it to `consume`.
fn with_encoded<T: Serialize, A>(value: &T, consume: impl FnOnce(&[u8]) -> A) -> A {
    thread_local! {
        static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    }
    let mut scratch = SCRATCH.take();
    scratch.clear();
    // Encoding into memory fails only for types that cannot be encoded, such as a map of unknown length. No persisted
    // type is of that kind, as the golden test of each shows.
    let written = bincode::serde::encode_into_std_write(value, &mut scratch, bincode::config::standard());
    let result = consume(if written.is_ok() { &scratch } else { &[] });
    if scratch.capacity() <= SCRATCH_BYTES {
        SCRATCH.set(scratch);
    }
    result
}

/// Decodes bincode without the envelope. Every byte must be consumed.
pub fn decode_payload<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    // bincode allocates memory for a declared length before it checks that so many bytes follow. Without a limit, a few
    // forged bytes could exhaust the memory. bincode counts a number by its full width, which is at most 16 times its
    // encoded size, so no valid payload reaches the limit chosen here for its size.
    let config = bincode::config::standard();
    let decoded = match bytes.len() {
        0..0x1_0000 => bincode::serde::decode_from_slice(bytes, config.with_limit::<{ 16 << 16 }>()),
        0x1_0000..0x100_0000 => bincode::serde::decode_from_slice(bytes, config.with_limit::<{ 16 << 24 }>()),
        _ => bincode::serde::decode_from_slice(bytes, config.with_limit::<{ 16 << 32 }>()),
    };
    let (value, read) = decoded.map_err(|error| DecodeError::Payload(error.to_string()))?;
    if read != bytes.len() {
        return Err(DecodeError::Payload(format!("{} bytes are left over", bytes.len() - read)));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_envelope_has_exactly_these_bytes() {
        let sealed = encode(Kind::Record, &(1u8, 300u32));
        assert_eq!(sealed.as_ref(), [0x4D, 0x53, 1, 1, 0, 4, 0, 0, 0, 0x9E, 0x5F, 0x0B, 0x5B, 1, 0xFB, 0x2C, 1]);
        assert_eq!(decode::<(u8, u32)>(Kind::Record, &sealed), Ok((1, 300)));
    }

    #[test]
    fn every_damaged_byte_is_detected() {
        let sealed = encode(Kind::Record, &b"some payload".to_vec());
        for at in 0..sealed.len() {
            let mut bytes = sealed.to_vec();
            bytes[at] ^= 0x10;
            assert!(decode::<Vec<u8>>(Kind::Record, &bytes).is_err(), "byte {at}");
        }
        for end in 0..sealed.len() {
            assert!(decode::<Vec<u8>>(Kind::Record, &sealed[..end]).is_err(), "cut at {end}");
        }
    }

    #[test]
    fn a_forged_length_allocates_no_memory() {
        for length in [1 << 20, 1 << 45, u64::MAX >> 1, u64::MAX] {
            let payload = encode_payload(&(length, 7u8));
            assert!(decode_payload::<Bytes>(&payload).is_err());
            assert!(decode_payload::<String>(&payload).is_err());
            assert!(decode_payload::<Vec<(u64, String)>>(&payload).is_err());
        }
    }

    #[test]
    fn every_payload_decodes_within_the_limit_for_its_size() {
        for count in [0, 1, 0xFFFE, 0x1_0000, 0x30_0000] {
            let widest = vec![0u128; count];
            assert_eq!(decode_payload(&encode_payload(&widest)), Ok(widest));
        }
    }

    #[test]
    fn a_newer_version_is_refused_by_name() {
        let sealed = seal(Kind::Record, 2, 0, b"");
        let error = decode::<()>(Kind::Record, &sealed).unwrap_err();
        assert!(error.to_string().contains("newer"), "{error}");
    }
}
