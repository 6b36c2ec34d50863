//! The encoding of records in storage.

use std::ops::Range;

use bytes::{Buf as _, Bytes};
use meshstore_api::{
    error::Fault,
    model::{Entry, Key, Record, Reference, ReferenceMode},
    redact,
};
use meshstore_store::codec::{self, DecodeError, Kind};

/// Encodes a record.
pub fn encode(record: &Record) -> Bytes {
    codec::encode(Kind::Record, record)
}

/// Encodes a record. Also returns the record with its byte strings as slices of the encoded bytes, so that it does not keep its log
/// entry in memory.
pub(crate) fn encode_shared(record: Record) -> (Bytes, Record) {
    let stored = encode(&record);
    let shared = stored.get(codec::HEADER_BYTES..).and_then(|payload| Fields(payload).record(&stored));
    (stored, shared.unwrap_or_else(|| record.detached()))
}

/// Decodes a record, with byte strings as slices of `stored`. Bytes that are not a record are a fault, since storage has verified
/// them.
pub fn decode(key: &[u8], stored: &Bytes) -> Result<Record, Fault> {
    let payload = codec::open(stored, Kind::Record, 1).map_err(|error| damaged(key, error))?.payload;
    match Fields(payload).record(stored) {
        Some(record) => Ok(record),
        // Falls back to the codec, which reports what is wrong.
        None => codec::decode_shared(Kind::Record, stored).map_err(|error| damaged(key, error)),
    }
}

/// Like [`decode`], but leaves out the index entries, which searches do not need. The value takes over the memory of `stored`, so
/// nothing is allocated.
pub(crate) fn decode_without_entries(key: &[u8], mut stored: Bytes) -> Result<Record, Fault> {
    let payload = codec::open(&stored, Kind::Record, 1).map_err(|error| damaged(key, error))?.payload;
    let Some((value, record)) = Fields(payload).record_without_references() else {
        return decode(key, &stored).map(|record| Record { entries: Vec::new(), ..record });
    };
    stored.advance(codec::HEADER_BYTES + value.start);
    stored.truncate(value.len());
    Ok(Record { value: stored, ..record })
}

/// A cursor over the unread bytes of an encoded record. It decodes much faster than the codec. The layout is frozen,
/// and a test checks that both decoders agree.
struct Fields<'p>(&'p [u8]);

impl<'p> Fields<'p> {
    /// The record, with slices of `stored`, which contains the payload. `None` if it is malformed.
    fn record(mut self, stored: &Bytes) -> Option<Record> {
        let value = stored.slice_ref(self.bytes()?);
        let numbers = self.numbers()?;
        let entries = self.list(|fields| {
            Some(Entry {
                scope: u32::try_from(fields.number()?).ok()?,
                key: stored.slice_ref(fields.bytes()?),
                payload: stored.slice_ref(fields.bytes()?),
                unique: fields.flag()?,
            })
        })?;
        let references = self.list(|fields| {
            let key = Key::from_bytes(stored.slice_ref(fields.bytes()?))?;
            Some(Reference { key, mode: if fields.flag()? { ReferenceMode::Restrict } else { ReferenceMode::Cascade } })
        })?;
        self.0.is_empty().then_some(Record { value, entries, references, ..numbers })
    }

    /// The byte range of the value in the payload, and the record without value and entries. `None` if the record has
    /// references, or is malformed.
    fn record_without_references(mut self) -> Option<(Range<usize>, Record)> {
        let payload_bytes = self.0.len();
        let value_bytes = self.bytes()?.len();
        let value_end = payload_bytes - self.0.len();
        let record = self.numbers()?;
        // Each entry is its index, key and payload, and whether it is unique.
        for _ in 0..self.number()? {
            self.number()?;
            self.bytes()?;
            self.bytes()?;
            self.flag()?;
        }
        (self.0 == [0]).then_some((value_end - value_bytes..value_end, record))
    }

    /// Reads the numeric fields between the value and the entries into an otherwise empty record.
    fn numbers(&mut self) -> Option<Record> {
        Some(Record {
            value: Bytes::new(),
            create_revision: self.number()?,
            mod_revision: self.number()?,
            version: self.number()?,
            created_at_ms: self.number()?,
            updated_at_ms: self.number()?,
            expires_at_ms: if self.flag()? { Some(self.number()?) } else { None },
            entries: Vec::new(),
            references: Vec::new(),
        })
    }

    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = usize::try_from(self.number()?).ok().filter(|count| *count <= self.0.len())?;
        let mut items = Vec::with_capacity(count);
        for _ in 0..count {
            items.push(item(self)?);
        }
        Some(items)
    }

    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*head)
    }

    fn flag(&mut self) -> Option<bool> {
        let [byte] = self.take()?;
        (byte <= 1).then_some(byte == 1)
    }

    /// A variable-length integer: its first byte is either the number itself or a tag for its width.
    fn number(&mut self) -> Option<u64> {
        match self.take()? {
            [small @ 0..=250] => Some(small.into()),
            [251] => self.take().map(u16::from_le_bytes).map(u64::from),
            [252] => self.take().map(u32::from_le_bytes).map(u64::from),
            [253] => self.take().map(u64::from_le_bytes),
            _ => None,
        }
    }

    fn bytes(&mut self) -> Option<&'p [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..length)
    }
}

/// Like [`decode`], but copies the byte strings.
pub fn decode_copied(key: &[u8], stored: &[u8]) -> Result<Record, Fault> {
    codec::decode(Kind::Record, stored).map_err(|error| damaged(key, error))
}

fn damaged(key: &[u8], error: DecodeError) -> Fault {
    Fault::new(format!("the record of key {} is damaged: {error}", redact::key(key)))
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::ScopeId;

    use super::*;

    #[test]
    fn a_record_shares_its_value_with_its_stored_form() {
        for length in [0, 1, 250, 251, 300, 70_000] {
            let record = Record {
                value: vec![b'v'; length].into(),
                create_revision: 300,
                mod_revision: 70_000,
                version: 1,
                created_at_ms: 1,
                updated_at_ms: 1 << 40,
                expires_at_ms: Some(7),
                entries: Vec::new(),
                references: Vec::new(),
            };
            let (stored, same) = encode_shared(record.clone());
            let decoded = decode(b"key", &stored).unwrap();
            assert!(same == record && decoded == record);
            let within = |value: &Bytes| value.is_empty() || stored.as_ptr_range().contains(&value.as_ptr());
            assert!(within(&same.value) && within(&decoded.value));
        }
    }

    #[test]
    fn the_fast_readers_agree_with_the_codec() {
        let numbers = [0, 250, 251, 65_535, 65_536, u64::from(u32::MAX), 1 << 32, u64::MAX];
        for (at, length) in [0, 1, 250, 251, 70_000].into_iter().cycle().take(120).enumerate() {
            let number = |step: usize| numbers[(at + step) % numbers.len()];
            let entry =
                Entry { scope: 1 << (at % 32), key: vec![0; at * 3].into(), payload: "p".into(), unique: at % 2 == 0 };
            let mode = [ReferenceMode::Cascade, ReferenceMode::Restrict][at % 2];
            let reference = Reference { key: ScopeId::new(1, 0).key(b"k"), mode };
            let record = Record {
                value: (0..=u8::MAX).cycle().take(length).collect(),
                create_revision: number(0),
                mod_revision: number(1),
                version: number(2),
                created_at_ms: number(3),
                updated_at_ms: number(4),
                expires_at_ms: (at % 3 == 0).then(|| number(5)),
                entries: vec![entry; at % 4],
                references: vec![reference; usize::from(at % 7 == 0)],
            };
            let stored = encode(&record);
            assert!(Fields(&stored[codec::HEADER_BYTES..]).record(&stored) == decode_copied(b"key", &stored).ok());
            let uses_fast_path = Fields(&stored[codec::HEADER_BYTES..]).record_without_references().is_some();
            assert_eq!(uses_fast_path, record.references.is_empty());
            let mut damaged = stored.to_vec();
            damaged[stored.len() / 2] ^= 1;
            assert!(decode(b"key", &damaged.clone().into()).is_err());
            assert!(decode_without_entries(b"key", damaged.into()).is_err());
            assert!(decode_without_entries(b"key", stored).unwrap() == Record { entries: vec![], ..record });
        }
    }
}
