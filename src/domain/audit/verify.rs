//! Verifies the trail against its seals, one part at a time.

use std::{cmp::Ordering, collections::BTreeMap};

use meshstore_api::{
    Error, Result,
    model::{
        Key, Record,
        audit::{Flaw, Verified},
        keyspace,
    },
};
use meshstore_core::View;

use super::{
    super::list::{Cursor, fingerprint, successor},
    RECORDS, SEALS, entries, place,
    seal::{self, Content, StoredSeal, Sum},
};

/// How many seals are read at once, and how many are checked in one part.
const AT_ONCE: usize = 10;
const SEALS_IN_PART: u64 = 1_000;
/// A part also ends after this many entries.
const LOOKED_AT: u64 = 20_000;
/// How many unexpected records are looked for in the range of a seal.
const MORE: usize = 1_000;
/// How many unsealed records are read at once.
const TAIL: usize = 100;

/// A request to verify a part of the trail.
#[derive(Debug)]
pub struct Part {
    after: Option<Cursor>,
    known_seal: String,
}

/// Requests the part after `cursor`; empty: the first. `known_seal`: the hash of a seal to look for; empty: none.
///
/// Errors: `InvalidArgument`.
pub fn part(cursor: &str, known_seal: &str) -> Result<Part> {
    let is_seal = known_seal.len() == 64 && known_seal.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_seal && !known_seal.is_empty() {
        return Err(Error::invalid("known_seal", known_seal, "must be 64 hex digits"));
    }
    Ok(Part { after: Cursor::parse(cursor, of_seals())?, known_seal: known_seal.to_ascii_lowercase() })
}

fn of_seals() -> u64 {
    fingerprint(keyspace::AUDIT_SEALS, &())
}

/// The name of a record in messages.
fn label((revision, ordinal): (u64, u32)) -> String {
    format!("{revision}.{ordinal}")
}

/// The seal that was checked last.
#[derive(Default)]
struct Before {
    at: Vec<u8>,
    seal: Option<StoredSeal>,
}

impl Part {
    /// The revision at which the part must be read, if it is not the first.
    pub fn revision(&self) -> Option<u64> {
        self.after.as_ref().map(|cursor| cursor.revision)
    }

    /// Verifies the part. Errors: `InvalidArgument` for a cursor that this store did not make.
    pub fn verify(&self, view: &View) -> Result<Verified> {
        let mut before = Before::default();
        if let Some(cursor) = &self.after {
            cursor.check_revision(view)?;
            before.at = cursor.position.to_vec();
            before.seal = view.record(&SEALS.key(&before.at))?.as_ref().and_then(StoredSeal::open);
        }
        let mut report = Report(Verified { revision: view.revision(), ..Verified::default() });
        loop {
            let seals = view.records(SEALS, &successor(&before.at), None, AT_ONCE)?;
            let ended = seals.len() < AT_ONCE;
            for (key, record) in seals {
                before = report.check(view, before, (&key, &record))?;
                report.0.known |= !self.known_seal.is_empty() && report.0.last_seal == self.known_seal;
            }
            if ended {
                report.end(view, &before)?;
                return Ok(report.0);
            }
            if report.0.seals >= SEALS_IN_PART || report.0.operations >= LOOKED_AT {
                let revision = view.revision();
                let fingerprint = of_seals();
                let position = before.at.into();
                report.0.next_cursor = Cursor { revision, fingerprint, position }.text();
                return Ok(report.0);
            }
        }
    }
}

/// What the verification of a part has found so far.
struct Report(Verified);

impl Report {
    fn flaw(&mut self, at: (u64, u32), what: impl Into<String>) {
        self.0.flaws.push(Flaw { record: label(at), what: what.into() });
    }

    /// Checks a seal and the records that it covers.
    fn check(&mut self, view: &View, before: Before, (key, record): (&Key, &Record)) -> Result<Before> {
        self.0.seals += 1;
        let at = key.user_bytes().to_vec();
        let here = place(&at);
        let Some(seal) = StoredSeal::open(record) else {
            self.flaw(here, "its seal was altered: it cannot be read");
            return Ok(Before { at, seal: None });
        };
        if seal.hashed(&at) != *seal.hash() {
            self.flaw(here, "its seal was altered");
        }
        if seal.previous != before.at {
            let missing = if seal.previous.is_empty() { before.at.as_slice() } else { &seal.previous };
            self.flaw(place(missing), format!("its seal was removed or altered: {} does not follow it", label(here)));
        } else if before.seal.as_ref().is_some_and(|before| *before.hash() != seal.previous_hash) {
            self.flaw(place(&before.at), format!("its seal was altered: {} was made after another seal", label(here)));
        }
        if seal.dropped && before.seal.as_ref().is_some_and(|before| !before.dropped) {
            self.flaw(here, "the operations that it seals were removed, although older ones are kept");
        }
        self.compare(view, &at, &seal)?;
        self.0.last_seal = seal.hash().iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(Before { at, seal: Some(seal) })
    }

    /// Compares the records in a seal's range with its checksums.
    fn compare(&mut self, view: &View, at: &[u8], seal: &StoredSeal) -> Result<()> {
        let start = successor(&seal.previous);
        let end = successor(at);
        let records = view.records(RECORDS, &start, Some(&end), seal.records.len() + MORE)?;
        let mut content = Content::new();
        let mut said = BTreeMap::new();
        let mut operations = 0;
        for (key, record) in &records {
            content.add(key, record);
            let entries = entries(key, record);
            operations += entries.len() as u64;
            let first = entries.first().map(|entry| format!(" ({} {})", entry.operation, entry.collection));
            said.insert(place(&key.user_bytes()), first.unwrap_or_default());
        }
        self.0.operations += operations;
        if seal.dropped {
            self.0.dropped += seal.operations;
        }
        let flaws = self.0.flaws.len();
        let mut there = content.records.iter().peekable();
        let mut sealed = seal.records.iter().peekable();
        let place = |sum: &Sum| (sum.revision, sum.ordinal);
        loop {
            let order = match (there.peek(), sealed.peek()) {
                (None, None) => break,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(there), Some(sealed)) => place(there).cmp(&place(sealed)),
            };
            let found = if order.is_le() { there.next() } else { None };
            let expected = if order.is_ge() { sealed.next() } else { None };
            match (found, expected) {
                (Some(found), Some(expected)) if found.sum != expected.sum => {
                    let now = said.get(&place(found)).cloned().unwrap_or_default();
                    self.flaw(place(found), format!("was altered; it now says:{now}"));
                }
                (Some(found), None) => self.flaw(place(found), "was added after it was sealed"),
                (None, Some(expected)) => self.flaw(place(expected), "was removed"),
                _ => {}
            }
        }
        if !seal.dropped && self.0.flaws.len() == flaws && content.hash() != seal.content {
            self.flaw(super::place(at), "its seal does not match the operations that it covers");
        }
        Ok(())
    }

    /// At the end of the trail, checks that the last seal exists, and counts the entries that are not sealed yet.
    fn end(&mut self, view: &View, before: &Before) -> Result<()> {
        let last = seal::last(view)?;
        if *last != *before.at {
            self.flaw(place(&last), "its seal, the last one, was removed");
        }
        let mut start = successor(&before.at);
        loop {
            let records = view.records(RECORDS, &start, None, TAIL)?;
            let ended = records.len() < TAIL;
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
