//! Verifies the audit trail against its seals (a hash chain), one part at a time.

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
    RECORDS, SEALS, decode_position, entries,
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
    fingerprint(keyspace::AUDIT_SEALS, &())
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
        let mut previous = PreviousSeal::default();
        if let Some(cursor) = &self.after {
            cursor.check_revision(view)?;
            previous.position = cursor.position.to_vec();
            previous.seal = StoredSeal::read(view, &previous.position)?;
        }
        let mut report = Report(AuditVerification { revision: view.revision(), ..AuditVerification::default() });
        loop {
            let seals = view.records(SEALS, &successor(&previous.position), None, READ_BATCH)?;
            let ended = seals.len() < READ_BATCH;
            for (key, record) in seals {
                previous = report.check_seal(view, previous, &key, &record)?;
                report.0.known |= !self.known_seal.is_empty() && report.0.last_seal == self.known_seal;
            }
            if ended {
                report.check_tail(view, &previous)?;
                return Ok(report.0);
            }
            if report.0.seals >= SEALS_PER_PART || report.0.operations >= MAX_EXAMINED {
                let revision = view.revision();
                let fingerprint = cursor_fingerprint();
                let position = previous.position.into();
                report.0.next_cursor = Cursor { revision, fingerprint, position }.encode();
                return Ok(report.0);
            }
        }
    }
}

/// What the verification of a part has found so far.
struct Report(AuditVerification);

impl Report {
    fn add_flaw(&mut self, id: RecordId, description: impl Into<String>) {
        self.0.flaws.push(Flaw { record: id.to_string(), what: description.into() });
    }

    /// Checks a seal and the records that it covers.
    fn check_seal(&mut self, view: &View, previous: PreviousSeal, key: &Key, record: &Record) -> Result<PreviousSeal> {
        self.0.seals += 1;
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
        self.0.last_seal = seal.hash().iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(PreviousSeal { position, seal: Some(seal) })
    }

    /// Compares the records in a seal's range with its checksums.
    fn check_records(&mut self, view: &View, position: &[u8], seal: &StoredSeal) -> Result<()> {
        let start = successor(&seal.previous);
        let end = successor(position);
        let records = view.records(RECORDS, &start, Some(&end), seal.records.len() + MAX_UNEXPECTED)?;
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
        self.0.operations += operations;
        if seal.dropped {
            self.0.dropped += seal.operations;
        }
        let flaws_before = self.0.flaws.len();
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
        if !seal.dropped && self.0.flaws.len() == flaws_before && content.hash() != seal.content {
            self.add_flaw(RecordId::decode(position), "its seal does not match the operations that it covers");
        }
        Ok(())
    }

    /// At the end of the trail, checks that the last seal exists, and counts the entries that are not sealed yet.
    fn check_tail(&mut self, view: &View, previous: &PreviousSeal) -> Result<()> {
        let last = seal::last(view)?;
        if *last != *previous.position {
            self.add_flaw(RecordId::decode(&last), "its seal, the last one, was removed");
        }
        let mut start = successor(&previous.position);
        loop {
            let records = view.records(RECORDS, &start, None, UNSEALED_BATCH)?;
            let ended = records.len() < UNSEALED_BATCH;
            for (key, record) in records {
                self.0.unsealed += entries(&key, &record).len() as u64;
                start = successor(&key.user_bytes());
            }
            if ended {
                return Ok(());
            }
        }
    }
}
