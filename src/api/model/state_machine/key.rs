//! Keys: `keyspace u8 | scope u32 BE | bytes`, ordered as bytes. Also the order-preserving encoding of composite keys.

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::model::{
    keyspace::{self, Keyspace},
    zero_copy,
};

/// The length of keyspace and scope, which precede the user's part of a key.
pub const PREFIX_BYTES: usize = 5;

/// A complete key. It has at least [`PREFIX_BYTES`] bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key(#[serde(deserialize_with = "zero_copy::deserialize")] Bytes);

/// A scope: a part of a keyspace, such as one namespace, one collection or one index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ScopeId {
    /// The keyspace.
    pub keyspace: Keyspace,
    /// The number of the scope; 0 if the keyspace has no scopes.
    pub scope: u32,
}

impl ScopeId {
    /// The scope `scope` of `keyspace`.
    pub const fn new(keyspace: Keyspace, scope: u32) -> Self {
        Self { keyspace, scope }
    }

    /// The scopes with data that the core derives from the records of this scope (older versions, references, keys). They are
    /// dropped together with it.
    pub fn derived(self) -> impl Iterator<Item = Self> {
        let scopes =
            [keyspace::HISTORY, keyspace::REFERRERS, keyspace::CHANGES, keyspace::REPLACEMENTS, keyspace::KEYS]
                .map(|keyspace| Self::new(keyspace, self.scope));
        let has_derived = self.keyspace <= keyspace::LAST_RECORD && self.scope >= keyspace::FIRST_DYNAMIC_SCOPE;
        scopes.into_iter().filter(move |_| has_derived)
    }

    /// The common prefix of all keys in this scope.
    pub fn prefix(self) -> [u8; PREFIX_BYTES] {
        let [a, b, c, d] = self.scope.to_be_bytes();
        [self.keyspace, a, b, c, d]
    }

    /// The key with these bytes in this scope.
    pub fn key(self, bytes: &[u8]) -> Key {
        let mut buffer = BytesMut::with_capacity(PREFIX_BYTES + bytes.len());
        buffer.put_slice(&self.prefix());
        buffer.put_slice(bytes);
        Key(buffer.freeze())
    }
}

impl fmt::Display for ScopeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:02x}/{}", self.keyspace, self.scope)
    }
}

impl Key {
    /// Wraps the complete bytes of a key; `None` if they are too short to hold the keyspace and scope.
    pub fn from_bytes(bytes: Bytes) -> Option<Self> {
        (bytes.len() >= PREFIX_BYTES).then_some(Self(bytes))
    }

    /// The complete bytes of the key.
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }

    /// A copy of the key that owns its memory. The original may be a slice of a larger buffer, which it keeps alive.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }

    /// Whether the key has the minimum length. Only a decoded key can be too short.
    pub fn is_well_formed(&self) -> bool {
        self.0.len() >= PREFIX_BYTES
    }

    /// The keyspace and the scope.
    pub fn scope(&self) -> ScopeId {
        scope_of(&self.0).unwrap_or(ScopeId::new(0, 0))
    }

    /// The bytes after keyspace and scope.
    pub fn user_bytes(&self) -> Bytes {
        self.0.slice(PREFIX_BYTES.min(self.0.len())..)
    }
}

/// The keyspace and the scope in the bytes of a key; `None` if they are too short.
pub fn scope_of(key: &[u8]) -> Option<ScopeId> {
    let (&[keyspace, a, b, c, d], _) = key.split_first_chunk::<PREFIX_BYTES>()?;
    Some(ScopeId::new(keyspace, u32::from_be_bytes([a, b, c, d])))
}

/// The smallest byte string that is greater than this one.
pub fn successor(bytes: &[u8]) -> Vec<u8> {
    let mut next = Vec::with_capacity(bytes.len() + 1);
    next.extend_from_slice(bytes);
    next.push(0);
    next
}

/// The smallest byte string that is greater than every string with this prefix; `None` if there is
/// none (the prefix is all 0xFF, or empty).
pub fn prefix_end(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|byte| *byte != 0xFF)?;
    let mut end = prefix.get(..=last)?.to_vec();
    if let Some(byte) = end.last_mut() {
        *byte += 1;
    }
    Some(end.into())
}

/// Appends an escaped part to a composite key, so that composite keys are ordered by their parts: 0x00 becomes 0x00 0xFF, and
/// 0x00 0x01 marks the end of the part.
pub fn escape(into: &mut Vec<u8>, part: &[u8]) {
    const CHUNK_BYTES: usize = 32;
    // Branchless: the numbers in a key have zero bytes at unpredictable positions.
    for chunk in part.chunks(CHUNK_BYTES) {
        let mut escaped = [0xFF; 2 * CHUNK_BYTES];
        let mut length = 0;
        for byte in chunk {
            if let Some(slot) = escaped.get_mut(length) {
                *slot = *byte;
            }
            length += 1 + usize::from(*byte == 0);
        }
        into.extend_from_slice(escaped.get(..length).unwrap_or_default());
    }
    into.extend_from_slice(&[0, 1]);
}

/// Splits the first escaped part off a composite key. Returns the part and the rest; `None` if it is malformed.
pub fn unescape(mut bytes: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut part = Vec::with_capacity(bytes.len());
    loop {
        match bytes {
            [0, 1, rest @ ..] => return Some((part, rest)),
            [0, 0xFF, rest @ ..] => {
                part.push(0);
                bytes = rest;
            }
            [0, ..] | [] => return None,
            [byte, rest @ ..] => {
                part.push(*byte);
                bytes = rest;
            }
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.scope(), self.user_bytes().escape_ascii())
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaping_round_trips_and_keeps_order() {
        let parts: [&[u8]; 7] = [b"", b"\0", b"\0\0", b"\0\xFF", b"a", b"a\0b", b"\xFF"];
        let mut escaped: Vec<Vec<u8>> = Vec::new();
        for part in parts {
            let mut bytes = Vec::new();
            escape(&mut bytes, part);
            bytes.extend_from_slice(b"tail");
            assert_eq!(unescape(&bytes), Some((part.to_vec(), &b"tail"[..])));
            escaped.push(bytes);
        }
        assert!(escaped.is_sorted());
        assert_eq!(unescape(b"abc"), None);
        assert_eq!(unescape(b"\0\x02"), None);
    }

    #[test]
    fn long_parts_are_escaped_byte_by_byte() {
        for (byte, escaped) in [(0, &[0, 0xFF][..]), (7, &[7])] {
            for length in 0..100 {
                let mut bytes = Vec::new();
                escape(&mut bytes, &vec![byte; length]);
                assert_eq!(bytes, [escaped.repeat(length), vec![0, 1]].concat());
            }
        }
    }

    #[test]
    fn prefix_end_is_the_first_string_after_the_prefix() {
        assert_eq!(prefix_end(b"a"), Some(Bytes::from_static(b"b")));
        assert_eq!(prefix_end(b"a\xFF"), Some(Bytes::from_static(b"b")));
        assert_eq!(prefix_end(b"\xFF\xFF"), None);
    }
}
