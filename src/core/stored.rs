//! The encoding of records in storage.

use bytes::Bytes;
use meshstore_api::{error::Fault, model::Record};
use meshstore_store::codec::{self, DecodeError, Kind};

/// Encodes a record.
pub fn encode(record: &Record) -> Bytes {
    codec::encode(Kind::Record, record)
}

/// Encodes a record. Also returns the record, with its value as a slice of the encoded bytes.
pub(crate) fn encode_shared(mut record: Record) -> (Bytes, Record) {
    let stored = encode(&record);
    // The value is the first field of the record, after its length.
    let begins = codec::HEADER_BYTES + codec::payload_len(&record.value.len());
    record.value = stored.slice(begins..begins + record.value.len());
    (stored, record)
}

/// Decodes a record, with byte strings as slices of `stored`. Bytes that are no record are a fault, since storage has verified
/// them.
pub fn decode(key: &[u8], stored: &Bytes) -> Result<Record, Fault> {
    codec::decode_shared(Kind::Record, stored).map_err(|error| damaged(key, error))
}

/// Like [`decode`], but copies the byte strings.
pub fn decode_copied(key: &[u8], stored: &[u8]) -> Result<Record, Fault> {
    codec::decode(Kind::Record, stored).map_err(|error| damaged(key, error))
}

fn damaged(key: &[u8], error: DecodeError) -> Fault {
    Fault::new(format!("the record of key {} is damaged: {error}", key.escape_ascii()))
}

#[cfg(test)]
mod tests {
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
}
