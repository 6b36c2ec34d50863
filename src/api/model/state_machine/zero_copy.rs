//! Decodes byte strings without copying them.
//!
//! Byte strings that are decoded [`within`] a shared buffer are slices of it. They keep the whole buffer in memory as long as
//! they exist. So code that keeps small parts for a long time must copy them.

use std::{cell::RefCell, fmt};

use bytes::Bytes;
use serde::{Deserializer, de};

thread_local! {
    static SOURCE: RefCell<Bytes> = const { RefCell::new(Bytes::new()) };
}

/// Runs `decode`, whose byte strings become slices of `source`.
pub fn within<T>(source: &Bytes, decode: impl FnOnce() -> T) -> T {
    /// Restores the previous source, even if decoding panics.
    struct RestoreSource(Bytes);
    impl Drop for RestoreSource {
        fn drop(&mut self) {
            SOURCE.set(std::mem::take(&mut self.0));
        }
    }
    let _restore = RestoreSource(SOURCE.replace(source.clone()));
    decode()
}

/// For `#[serde(deserialize_with)]` on fields of the type [`Bytes`]. Avoids the copy if the deserializer borrows from its input.
/// The encoding is the same as that of [`Bytes`].
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    deserializer.deserialize_bytes(BytesVisitor)
}

struct BytesVisitor;

impl<'de> de::Visitor<'de> for BytesVisitor {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_borrowed_bytes<E>(self, bytes: &'de [u8]) -> Result<Bytes, E> {
        SOURCE.with_borrow(|source| {
            let source_range = source.as_ptr_range();
            let part = bytes.as_ptr_range();
            let is_in_source = source_range.start <= part.start && part.end <= source_range.end;
            Ok(if is_in_source { source.slice_ref(bytes) } else { Bytes::copy_from_slice(bytes) })
        })
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Bytes, E> {
        Ok(Bytes::copy_from_slice(bytes))
    }

    fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<Bytes, E> {
        Ok(bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Two {
        #[serde(deserialize_with = "deserialize")]
        first: Bytes,
        #[serde(deserialize_with = "deserialize")]
        second: Bytes,
    }

    fn decode(bytes: &[u8]) -> Two {
        bincode::serde::decode_from_slice(bytes, bincode::config::standard()).unwrap().0
    }

    #[test]
    fn decoding_shares_the_source_buffer_and_otherwise_copies() {
        let two = Two { first: Bytes::from_static(b"first"), second: Bytes::new() };
        let encoded = Bytes::from(bincode::serde::encode_to_vec(&two, bincode::config::standard()).unwrap());
        let is_within = |part: &Bytes| encoded.as_ptr_range().contains(&part.as_ptr());
        let shared = within(&encoded, || decode(&encoded));
        assert!(shared == two && is_within(&shared.first));
        let copied = decode(&encoded);
        assert!(copied == two && !is_within(&copied.first));
        let other_buffer = encoded.to_vec();
        let copied = within(&encoded, || decode(&other_buffer));
        assert!(copied == two && !is_within(&copied.first));
    }
}
