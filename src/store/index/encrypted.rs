//! Encrypts the values of an index on disk, and replaces its keys by keyed hashes. The index serves only reads by key, so it can
//! do without their order; but it cannot be [compared](super::pass) with the files.
//!
//! Neither secret is stored anywhere, and each start builds a new index. So a counter is a safe nonce however much is written,
//! and no index is ever left under an old master key. The tag of a value covers its real key, so even if two hashes collided, no
//! reader would get the value of another key.
//!
//! ```text
//! key:   hash (16 bytes)
//! value: ciphertext | tag | number of the nonce u64 (little-endian)
//! ```

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use meshstore_api::error::Fault;
use meshstore_platform::encryption::{DataKey, KeyedHash, TAG_BYTES};

use super::engine::{Engine, Page, Pair};

pub(super) struct Encrypted {
    engine: Box<dyn Engine>,
    key: DataKey,
    hash: KeyedHash,
    next_number: AtomicU64,
}

impl Encrypted {
    /// Wraps an empty engine.
    pub(super) fn new(engine: Box<dyn Engine>) -> Result<Self, Fault> {
        Ok(Self { engine, key: DataKey::generate()?, hash: KeyedHash::generate()?, next_number: AtomicU64::new(0) })
    }

    fn encrypt(&self, key: &[u8], value: &[u8]) -> Result<Bytes, Fault> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let mut stored = Vec::with_capacity(value.len() + TAG_BYTES + size_of::<u64>());
        self.key.encrypt_numbered(number, key, value, &mut stored)?;
        stored.extend_from_slice(&number.to_le_bytes());
        Ok(stored.into())
    }

    fn decrypt(&self, key: &[u8], stored: Bytes) -> Result<Bytes, Fault> {
        let altered = || Fault::new("an encrypted value is not what was written");
        let mut value = Vec::from(stored);
        let (message, number) = value.split_last_chunk_mut().ok_or_else(altered)?;
        let length = self.key.decrypt_numbered(u64::from_le_bytes(*number), key, message).ok_or_else(altered)?.len();
        value.truncate(length);
        Ok(value.into())
    }
}

fn unordered() -> Fault {
    Fault::bug("an encrypted index has no ranges")
}

impl Engine for Encrypted {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.engine.get(&self.hash.of(key))?.map(|stored| self.decrypt(key, stored)).transpose()
    }

    fn range(&self, _: &[u8], _: Option<&[u8]>, _: usize) -> Result<Page, Fault> {
        Err(unordered())
    }

    fn range_back(&self, _: &[u8], _: Option<&[u8]>, _: usize) -> Result<Page, Fault> {
        Err(unordered())
    }

    fn write(&self, pairs: &[Pair]) -> Result<(), Fault> {
        let encrypt = |(key, value): &Pair| {
            let value = value.as_ref().map(|value| self.encrypt(key, value)).transpose()?;
            Ok((Bytes::copy_from_slice(&self.hash.of(key)), value))
        };
        self.engine.write(&pairs.iter().map(encrypt).collect::<Result<Vec<_>, Fault>>()?)
    }

    fn sync(&self) -> Result<(), Fault> {
        self.engine.sync()
    }

    fn sync_frees_space(&self) -> bool {
        self.engine.sync_frees_space()
    }

    fn close(self: Box<Self>) -> Result<(), Fault> {
        self.engine.close()
    }

    fn ran_out(&self) -> bool {
        self.engine.ran_out()
    }

    fn is_damaged(&self) -> bool {
        self.engine.is_damaged()
    }

    fn abandon(self: Box<Self>) {
        self.engine.abandon();
    }
}
