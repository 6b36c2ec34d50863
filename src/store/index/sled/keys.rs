//! Encodes keys for sled so that they never have four bytes 0xFF in a row, which its iterators cannot handle.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};

/// Inserted after every three bytes 0xFF. This keeps the order of the keys.
const STUFFING: u8 = 0;
const FF_RUN: [u8; 3] = [0xFF; 3];

/// Encodes a key.
pub(super) fn escape(key: &[u8]) -> Cow<'_, [u8]> {
    if !key.windows(FF_RUN.len()).any(|run| run == FF_RUN) {
        return Cow::Borrowed(key);
    }
    let mut stored = Vec::with_capacity(key.len() + key.len() / FF_RUN.len());
    let mut run = 0;
    for byte in key {
        stored.push(*byte);
        run = if *byte == 0xFF { run + 1 } else { 0 };
        if run == FF_RUN.len() {
            stored.push(STUFFING);
            run = 0;
        }
    }
    Cow::Owned(stored)
}

/// Decodes a stored key; `None` if it is not a valid encoding, as with an index that holds unencoded keys.
pub(super) fn unescape(stored: &[u8]) -> Option<Bytes> {
    if !stored.contains(&0xFF) {
        return Some(Bytes::copy_from_slice(stored));
    }
    let mut key = BytesMut::with_capacity(stored.len());
    let mut rest = stored;
    while let Some(at) = rest.windows(FF_RUN.len()).position(|run| run == FF_RUN) {
        let (before, after) = rest.split_at(at + FF_RUN.len());
        key.extend_from_slice(before);
        rest = after.strip_prefix(&[STUFFING])?;
    }
    key.extend_from_slice(rest);
    Some(key.freeze())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Keys with many bytes 0xFF in a row, enough of them that pages begin there.
    pub(in super::super) fn keys() -> Vec<Vec<u8>> {
        let runs = (0..40u8).flat_map(|first| (0..8).map(move |run| (first, run)));
        let key = |(first, run): (u8, usize), last: u8| [[b'E', first].as_slice(), &[0xFF; 8][..run], &[last]].concat();
        let mut keys: Vec<Vec<u8>> =
            runs.flat_map(|run| (0..=255).step_by(5).map(move |last| key(run, last))).collect();
        keys.sort();
        keys.dedup();
        keys
    }

    #[test]
    fn escaped_keys_keep_their_order_and_round_trip() {
        let keys = keys();
        let stored: Vec<_> = keys.iter().map(|key| escape(key).into_owned()).collect();
        assert!(stored.is_sorted());
        for (key, stored) in keys.iter().zip(&stored) {
            assert_eq!(unescape(stored).as_deref(), Some(key.as_slice()));
            assert!(!stored.windows(4).any(|run| run == [0xFF; 4]), "{key:?}");
        }
    }
}
