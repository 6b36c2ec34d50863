//! Seals: the hash chain that makes the audit trail tamper-evident; and retention, the deletion of old records.
//!
//! A seal covers all records since the previous one. It hashes them together with the previous seal's hash, so whoever
//! changes a record would have to replace all later seals. It also contains a short checksum of each record, to
//! identify which one was changed. A seal is stored under the key of the last record that it covers. Keys grow with the
//! revision, so no record is ever added to a sealed range. Seals are made in the background. If each record continued
//! the chain itself, all writers would have to wait for each other.
//!
//! Once a chain exceeds its age or size limit, the oldest records are deleted, a whole sealed range at a time. The
//! seals stay, without the checksums, so that the rest can still be verified from the first seal on.
//!
//! Two marks point to the latest seal and to the most recently deleted range. Every step is guarded by the mark that it
//! moves, so a new leader continues where the last one stopped.

use bytes::Bytes;
use meshstore_api::{
    Result,
    model::{
        Key, Record,
        audit::Rules,
        transaction::{Compare, Operation, Put, Transaction},
    },
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
};
use meshstore_store::codec::{self, Kind};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::{Chain, decode_position, encode_position, entries};
use crate::{
    ages::{AgeMarks, Ages},
    list::successor,
};

/// Max records that a seal covers.
const MAX_RECORDS: usize = 1_000;
/// A seal covers no further records once they have this size in bytes, since they are deleted in one transaction.
const MAX_RECORD_BYTES: usize = 4 << 20;
/// How many records are read at once.
const READ_BATCH: usize = 100;
/// How long new records accumulate before they are sealed, and the interval between retention checks, in milliseconds.
const PAUSE_MS: u64 = 1_000;
/// How many old ranges are deleted at most before new records are sealed again.
const DELETIONS_PER_SEAL: u32 = 100;

/// The marks of the last seal and of the last deleted range. Each contains the key of a seal.
const SEALED: &[u8] = b"sealed";
const DROPPED: &[u8] = b"dropped";

type Hash = [u8; 32];

/// A seal. Frozen (kind `AuditSeal`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredSeal {
    /// Key and hash of the previous seal; empty and zeros in the first one.
    pub(super) previous: Bytes,
    pub(super) previous_hash: Hash,
    /// The times of the earliest and the latest entry, in milliseconds since 1970.
    from_ms: u64,
    until_ms: u64,
    pub(super) operations: u64,
    /// The hash over the hashes of all records.
    pub(super) content: Hash,
    /// The hash of all fields above and of this seal's key.
    hash: Hash,
    /// Checksums of the records; empty once the records are deleted.
    pub(super) records: Vec<Checksum>,
    pub(super) dropped: bool,
}

/// The position of a record, and the first bytes of its hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checksum {
    pub(super) revision: u64,
    pub(super) ordinal: u32,
    pub(super) sum: [u8; 8],
}

fn finish_hash(context: Context) -> Hash {
    let mut hash = Hash::default();
    hash.copy_from_slice(context.finish().as_ref());
    hash
}

fn hash(parts: &[&[u8]]) -> Hash {
    let mut context = Context::new(&SHA256);
    parts.iter().for_each(|part| context.update(part));
    finish_hash(context)
}

/// Hashes records in their order.
pub(super) struct ContentHasher {
    all: Context,
    pub(super) records: Vec<Checksum>,
}

impl ContentHasher {
    pub(super) fn new() -> Self {
        Self { all: Context::new(&SHA256), records: Vec::new() }
    }

    pub(super) fn add(&mut self, key: &Key, record: &Record) {
        let position = key.user_bytes();
        let hash = hash(&[&position, &record.created_at_ms.to_be_bytes(), &record.value]);
        self.all.update(&hash);
        let (revision, ordinal) = decode_position(&position);
        let mut sum = [0; 8];
        sum.copy_from_slice(hash.first_chunk::<8>().unwrap_or(&[0; 8]));
        self.records.push(Checksum { revision, ordinal, sum });
    }

    pub(super) fn hash(&self) -> Hash {
        finish_hash(self.all.clone())
    }
}

impl StoredSeal {
    /// Decodes a seal; `None` if the record is damaged.
    pub(super) fn decode(record: &Record) -> Option<Self> {
        codec::decode(Kind::AuditSeal, &record.value).ok()
    }

    /// The seal at a position; `None` if it is missing or damaged.
    pub(super) fn read(view: &View, chain: Chain, position: &[u8]) -> Result<Option<Self>> {
        Ok(view.record(&chain.seals().key(position))?.as_ref().and_then(Self::decode))
    }

    /// The times of the earliest and the latest entry.
    pub(super) fn times(&self) -> (u64, u64) {
        (self.from_ms, self.until_ms)
    }

    /// Computes the hash that the seal must have.
    pub(super) fn compute_hash(&self, position: &[u8]) -> Hash {
        let numbers = [self.from_ms, self.until_ms, self.operations].map(u64::to_be_bytes).concat();
        hash(&[&self.previous_hash, &self.previous, position, &numbers, &self.content])
    }

    /// The hash that the seal contains.
    pub(super) fn hash(&self) -> &Hash {
        &self.hash
    }

    fn put(&self, chain: Chain, position: &[u8]) -> Operation {
        Operation::Put { key: chain.seals().key(position), put: Put::value(codec::encode(Kind::AuditSeal, self)) }
    }
}

/// Reads a mark. Also returns a guard that fails if the mark has changed.
fn read_mark(view: &View, chain: Chain, name: &[u8]) -> Result<(Bytes, Compare)> {
    let key = chain.marks().key(name);
    let record = view.record(&key)?;
    let revision = record.as_ref().map_or(0, |record| record.mod_revision);
    Ok((record.map(|record| record.value).unwrap_or_default(), Compare::written_at(key, revision)))
}

/// The key of the last seal according to the mark; empty if there is none.
pub(super) fn last(view: &View, chain: Chain) -> Result<Bytes> {
    Ok(read_mark(view, chain, SEALED)?.0)
}

/// The position before which retention has deleted all records. A forged mark could hide records, so it counts only if
/// the seal that it names is marked as deleted.
pub(super) fn first_retained(view: &View, chain: Chain) -> Result<Vec<u8>> {
    let (dropped, _) = read_mark(view, chain, DROPPED)?;
    let is_confirmed = StoredSeal::read(view, chain, &dropped)?.is_some_and(|seal| seal.dropped);
    Ok(if is_confirmed { successor(&dropped) } else { Vec::new() })
}

/// The operation that moves a mark.
fn put_mark(chain: Chain, name: &[u8], to: &[u8]) -> Operation {
    Operation::Put { key: chain.marks().key(name), put: Put::value(to.to_vec()) }
}

/// Seals the new records of a chain, and deletes its old ones.
pub struct Seals {
    chain: Chain,
    rules: Rules,
    /// All records up to this revision are sealed.
    sealed_revision: Option<u64>,
    /// Whether to wait for more records before the next seal.
    pause_next: bool,
    /// How many more deletions take priority over sealing. Otherwise a busy cluster would always seal, and never delete.
    deletions_first: u32,
    age_marks: AgeMarks,
}

/// The write of a new seal.
struct SealWrite {
    guards: Vec<Compare>,
    transaction: Transaction,
    /// Whether the seal reached its size limit, so that more records may be waiting.
    is_full: bool,
}

impl Seals {
    /// Creates the sweep with the configured rules.
    pub fn new(chain: Chain, rules: Rules) -> Self {
        Self::with_marks(chain, rules, AgeMarks::default())
    }

    /// Creates a sweep that uses `age_marks`, so that it also deletes ranges whose timestamps are in the future.
    pub fn with_marks(chain: Chain, rules: Rules, age_marks: AgeMarks) -> Self {
        Self { chain, rules, sealed_revision: None, pause_next: false, deletions_first: 0, age_marks }
    }

    /// Seals the next records, if there are any.
    fn seal(view: &View, chain: Chain) -> Result<Option<SealWrite>> {
        let (previous, guard) = read_mark(view, chain, SEALED)?;
        let previous_seal = StoredSeal::read(view, chain, &previous)?;
        // If the previous seal is missing, verification will report that. New records are sealed anyway.
        let previous_hash = previous_seal.map(|seal| seal.hash).unwrap_or_default();
        let mut content = ContentHasher::new();
        let mut bytes = 0;
        let mut start = successor(&previous);
        let mut operations = 0;
        let mut from_ms = u64::MAX;
        let mut until_ms = 0;
        let mut ended = false;
        while !ended && content.records.len() < MAX_RECORDS && bytes < MAX_RECORD_BYTES {
            let records = view.records(chain.records(), &start, None, READ_BATCH)?;
            ended = records.len() < READ_BATCH;
            for (key, record) in records {
                content.add(&key, &record);
                bytes += record.value.len();
                start = successor(&key.user_bytes());
                for entry in entries(&key, &record) {
                    operations += 1;
                    from_ms = from_ms.min(entry.at_ms);
                    until_ms = until_ms.max(entry.at_ms);
                }
            }
        }
        let Some(last) = content.records.last() else { return Ok(None) };
        let position = encode_position(last.revision, last.ordinal);

        let mut seal = StoredSeal {
            previous,
            previous_hash,
            from_ms,
            until_ms,
            operations,
            content: content.hash(),
            hash: Hash::default(),
            records: content.records,
            dropped: false,
        };
        seal.hash = seal.compute_hash(&position);
        let transaction = Transaction::blind(vec![seal.put(chain, &position), put_mark(chain, SEALED, &position)]);
        Ok(Some(SealWrite { guards: vec![guard], transaction, is_full: !ended }))
    }

    /// Deletes the oldest range if it is too old, or if the chain is too large.
    pub(super) fn drop_oldest(&self, view: &View, ages: &Ages, chain_bytes: u64) -> Result<Option<Step>> {
        let chain = self.chain;
        let (dropped, guard) = read_mark(view, chain, DROPPED)?;
        let Some((key, record)) = view.records(chain.seals(), &successor(&dropped), None, 1)?.pop() else {
            return Ok(None);
        };
        let Some(seal) = StoredSeal::decode(&record) else { return Ok(None) };
        // Use the seal's timestamp, which comes from the leader's clock. Entries are stamped by the nodes that recorded
        // them.
        let sealed_at_ms = ages.written_at_ms(record.create_revision, record.created_at_ms);
        let is_expired = sealed_at_ms.saturating_add(self.rules.keep_ms) <= ages.now_ms();
        if !is_expired && chain_bytes <= self.rules.keep_bytes {
            return Ok(None);
        }
        let position = key.user_bytes();
        tracing::debug!(
            revision = decode_position(&position).0,
            operations = seal.operations,
            "operations that are no longer kept"
        );
        let start = chain.records().key(&successor(&dropped));
        let end = chain.records().key(&successor(&position)).as_bytes().clone();
        let emptied = StoredSeal { records: vec![], dropped: true, ..seal };
        let operations = vec![
            Operation::DeleteRange { start, end },
            emptied.put(chain, &position),
            put_mark(chain, DROPPED, &position),
        ];
        let guards = vec![guard, Compare::written_at(key, record.mod_revision)];
        Ok(Some(Step::Propose(guards, Transaction::blind(operations))))
    }
}

impl Sweep for Seals {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        let account = (context.account)(self.chain.records());
        if account.count == 0 {
            return Ok(Step::Rest(PAUSE_MS));
        }
        let view = (context.view)()?;
        let ages = self.age_marks.ages(&view, context.wall_ms)?;
        if self.deletions_first > 0
            && let Some(deletion) = self.drop_oldest(&view, &ages, account.bytes)?
        {
            self.deletions_first -= 1;
            return Ok(deletion);
        }
        self.deletions_first = 0;
        if std::mem::take(&mut self.pause_next) {
            return Ok(Step::Rest(PAUSE_MS));
        }
        if self.sealed_revision.is_none_or(|sealed| account.last_revision > sealed) {
            if let Some(SealWrite { guards, transaction, is_full }) = Self::seal(&view, self.chain)? {
                self.pause_next = !is_full;
                self.deletions_first = DELETIONS_PER_SEAL;
                return Ok(Step::Propose(guards, transaction));
            }
            self.sealed_revision = Some(view.revision());
        }
        let deletion = self.drop_oldest(&view, &ages, account.bytes)?;
        Ok(deletion.unwrap_or(Step::Rest(PAUSE_MS)))
    }

    fn begin_anew(&mut self) {
        *self = Self::with_marks(self.chain, self.rules, self.age_marks.clone());
    }
}
