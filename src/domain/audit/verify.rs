//! Verifies the audit trail against its seals (a hash chain), one part at a time.
//!
//! One saved seal vouches for both chains: its first half is that of the last seal of the changes, and its second half that of the
//! last seal of the reads. A chain without seals leaves its half to the other.

use std::{cmp::Ordering, collections::BTreeMap, fmt};

use meshstore_api::{
    Error, Result,
    model::{
        Key, Record,
        audit::{AuditVerification, Flaw},
        keyspace,
    },
};
use meshstore_core::View;

use super::{
    Chain, decode_position, entries,
    seal::{
        Checksum, ContentHasher, StoredSeal, {self},
    },
};
use crate::list::{Cursor, fingerprint, successor};

/// How many seals are read at once, and how many are checked in one part.
const READ_BATCH: usize = 10;
const SEALS_PER_PART: u64 = 1_000;
/// A part also ends after this many entries.
const MAX_EXAMINED: u64 = 20_000;
/// Max unexpected records that are read from the range of a seal.
const MAX_UNEXPECTED: usize = 1_000;
/// How many unsealed records are read at once.
const UNSEALED_BATCH: usize = 100;
/// The hex digits that each chain contributes to the seal that callers save.
const HALF_SEAL: usize = 32;

/// A request to verify a part of the trail.
#[derive(Debug)]
pub struct Part {
    after: Option<Cursor>,
    known_seal: String,
}

/// Requests the part after `cursor`, or the first part if `cursor` is empty. `known_seal`, unless it is empty, is the
/// hash of a seal to search for.
///
/// Errors: `InvalidArgument`.
pub fn part(cursor: &str, known_seal: &str) -> Result<Part> {
    let is_seal = known_seal.len() == 64 && known_seal.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_seal && !known_seal.is_empty() {
        return Err(Error::invalid("known_seal", known_seal, "must be 64 hex digits"));
    }
    Ok(Part { after: Cursor::parse(cursor, cursor_fingerprint())?, known_seal: known_seal.to_ascii_lowercase() })
}

fn cursor_fingerprint() -> u64 {
    fingerprint(keyspace::AUDIT_SEALS, &Chain::ALL.len())
}

/// Identifies a record of the trail. Displayed as `revision.ordinal`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RecordId {
    revision: u64,
    ordinal: u32,
}

impl RecordId {
    fn decode(position: &[u8]) -> Self {
        let (revision, ordinal) = decode_position(position);
        Self { revision, ordinal }
    }
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.revision, self.ordinal)
    }
}

/// The seal that was checked last.
#[derive(Default)]
struct PreviousSeal {
    position: Vec<u8>,
    seal: Option<StoredSeal>,
}

impl Part {
    /// The revision at which the part must be read, if it is not the first.
    pub fn revision(&self) -> Option<u64> {
        self.after.as_ref().map(|cursor| cursor.revision)
    }

    /// Verifies the part. Errors: `InvalidArgument` for a cursor that this store did not issue.
    pub fn verify(&self, view: &View) -> Result<AuditVerification> {
        let mut progress = Progress::default();
        if let Some(cursor) = &self.after {
            cursor.check_revision(view)?;
            progress = Progress::decode(&cursor.position);
        }
        let Progress { is_in_reads, mut known_halves, position } = progress;
        let chain = if is_in_reads { Chain::Reads } else { Chain::Changes };
        let mut previous = PreviousSeal { seal: StoredSeal::read(view, chain, &position)?, position };
        let revision = view.revision();
        let mut report = Report { found: AuditVerification { revision, ..AuditVerification::default() }, chain };
        loop {
            let seals = view.records(report.chain.seals(), &successor(&previous.position), None, READ_BATCH)?;
            let ended = seals.len() < READ_BATCH;
            for (key, record) in seals {
                previous = report.check_seal(view, previous, &key, &record)?;
                self.note_known_halves(&previous, &mut known_halves);
            }
            report.found.known = known_halves == [true, true];
            if ended {
                report.check_tail(view, &previous)?;
                if report.chain == Chain::Reads {
                    return Ok(AuditVerification { last_seal: last_seal(view)?, ..report.found });
                }
                report.chain = Chain::Reads;
                previous = PreviousSeal::default();
            }
            if report.found.seals >= SEALS_PER_PART || report.found.operations >= MAX_EXAMINED {
                let is_in_reads = report.chain == Chain::Reads;
                let position = Progress { is_in_reads, known_halves, position: previous.position }.encode().into();
                let next_cursor = Cursor { revision, fingerprint: cursor_fingerprint(), position }.encode();
                return Ok(AuditVerification { next_cursor, ..report.found });
            }
        }
    }

    fn note_known_halves(&self, checked: &PreviousSeal, [has_first, has_second]: &mut [bool; 2]) {
        if let Some(seal) = &checked.seal
            && let Some((first, second)) = self.known_seal.split_at_checked(HALF_SEAL)
        {
            let digits = hex(seal);
            *has_first |= digits.starts_with(first);
            *has_second |= digits.ends_with(second);
        }
    }
}

/// Where a part begins: the content of its cursor.
#[derive(Default)]
struct Progress {
    /// Whether the chain of changes is done.
    is_in_reads: bool,
    /// Which halves of the known seal earlier parts have found.
    known_halves: [bool; 2],
    /// The key of the seal that was checked last.
    position: Vec<u8>,
}

impl Progress {
    fn encode(&self) -> Vec<u8> {
        let [has_first, has_second] = self.known_halves;
        [&[self.is_in_reads, has_first, has_second].map(u8::from), self.position.as_slice()].concat()
    }

    fn decode(bytes: &[u8]) -> Self {
        let Some((flags, position)) = bytes.split_first_chunk() else { return Self::default() };
        let [is_in_reads, has_first, has_second] = flags.map(|flag| flag != 0);
        Self { is_in_reads, known_halves: [has_first, has_second], position: position.to_vec() }
    }
}

fn hex(seal: &StoredSeal) -> String {
    seal.hash().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The seal for callers to save; empty if nothing is sealed.
fn last_seal(view: &View) -> Result<String> {
    let mut seals = Vec::new();
    for chain in Chain::ALL {
        seals.extend(StoredSeal::read(view, chain, &seal::last(view, chain)?)?.as_ref().map(hex));
    }
    let (Some(changes), Some(reads)) = (seals.first(), seals.last()) else { return Ok(String::new()) };
    Ok(changes.chars().take(HALF_SEAL).chain(reads.chars().skip(HALF_SEAL)).collect())
}

/// What the verification of a part has found so far.
struct Report {
    found: AuditVerification,
    /// The chain that is being checked.
    chain: Chain,
}

impl Report {
    fn add_flaw(&mut self, id: RecordId, description: impl Into<String>) {
        self.found.flaws.push(Flaw { record: id.to_string(), what: description.into() });
    }

    /// Checks a seal and the records that it covers.
    fn check_seal(&mut self, view: &View, previous: PreviousSeal, key: &Key, record: &Record) -> Result<PreviousSeal> {
        self.found.seals += 1;
        let position = key.user_bytes().to_vec();
        let id = RecordId::decode(&position);
        let Some(seal) = StoredSeal::decode(record) else {
            self.add_flaw(id, "its seal was altered: it cannot be read");
            return Ok(PreviousSeal { position, seal: None });
        };
        if seal.compute_hash(&position) != *seal.hash() {
            self.add_flaw(id, "its seal was altered");
        }
        if seal.previous != previous.position {
            let missing = if seal.previous.is_empty() { previous.position.as_slice() } else { &seal.previous };
            self.add_flaw(
                RecordId::decode(missing),
                format!("its seal was removed or altered: {id} does not follow it"),
            );
        } else if previous.seal.as_ref().is_some_and(|previous| *previous.hash() != seal.previous_hash) {
            self.add_flaw(
                RecordId::decode(&previous.position),
                format!("its seal was altered: {id} was made after another seal"),
            );
        }
        if seal.dropped && previous.seal.as_ref().is_some_and(|previous| !previous.dropped) {
            self.add_flaw(id, "the operations that it seals were removed, although older ones are kept");
        }
        self.check_records(view, &position, &seal)?;
        Ok(PreviousSeal { position, seal: Some(seal) })
    }

    /// Compares the records in a seal's range with its checksums.
    fn check_records(&mut self, view: &View, position: &[u8], seal: &StoredSeal) -> Result<()> {
        let start = successor(&seal.previous);
        let end = successor(position);
        let records = view.records(self.chain.records(), &start, Some(&end), seal.records.len() + MAX_UNEXPECTED)?;
        let mut content = ContentHasher::new();
        let mut summaries = BTreeMap::new();
        let mut operations = 0;
        for (key, record) in &records {
            content.add(key, record);
            let entries = entries(key, record);
            operations += entries.len() as u64;
            let first = entries.first().map(|entry| format!(" ({} {})", entry.operation, entry.collection));
            summaries.insert(RecordId::decode(&key.user_bytes()), first.unwrap_or_default());
        }
        self.found.operations += operations;
        if seal.dropped {
            self.found.dropped += seal.operations;
        }
        let flaws_before = self.found.flaws.len();
        let mut stored = content.records.iter().peekable();
        let mut sealed = seal.records.iter().peekable();
        let id = |sum: &Checksum| RecordId { revision: sum.revision, ordinal: sum.ordinal };
        loop {
            let order = match (stored.peek(), sealed.peek()) {
                (None, None) => break,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(stored), Some(sealed)) => id(stored).cmp(&id(sealed)),
            };
            let found = if order.is_le() { stored.next() } else { None };
            let expected = if order.is_ge() { sealed.next() } else { None };
            match (found, expected) {
                (Some(found), Some(expected)) if found.sum != expected.sum => {
                    let summary = summaries.get(&id(found)).cloned().unwrap_or_default();
                    self.add_flaw(id(found), format!("was altered; it now says:{summary}"));
                }
                (Some(found), None) => self.add_flaw(id(found), "was added after it was sealed"),
                (None, Some(expected)) => self.add_flaw(id(expected), "was removed"),
                _ => {}
            }
        }
        if !seal.dropped && self.found.flaws.len() == flaws_before && content.hash() != seal.content {
            self.add_flaw(RecordId::decode(position), "its seal does not match the operations that it covers");
        }
        Ok(())
    }

    /// At the end of a chain, checks that the last seal exists, and counts the entries that are not sealed yet.
    fn check_tail(&mut self, view: &View, previous: &PreviousSeal) -> Result<()> {
        let last = seal::last(view, self.chain)?;
        if *last != *previous.position {
            self.add_flaw(RecordId::decode(&last), "its seal, the last one, was removed");
        }
        let mut start = successor(&previous.position);
        loop {
            let records = view.records(self.chain.records(), &start, None, UNSEALED_BATCH)?;
            let ended = records.len() < UNSEALED_BATCH;
            for (key, record) in records {
                self.found.unsealed += entries(&key, &record).len() as u64;
                start = successor(&key.user_bytes());
            }
            if ended {
                return Ok(());
            }
        }
    }
}
