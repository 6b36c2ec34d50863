//! AES-256-GCM, and the choice of its nonces.
//!
//! A nonce must never be used twice with one key. No nonce here depends on stored state, so a crash, a restore or a
//! copied directory cannot repeat one. A nonce is either
//!
//! * *numbered*, under a key that encrypts only in the process that generated it; or
//! * *random*, under a key that later processes use, too. Such a key encrypts far fewer than the 2^32 messages that are safe.
//!
//! Random bytes come from the kernel each time, never from [`Clock`](crate::Clock), which a simulation makes repeatable.

use meshstore_api::error::Fault;
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey},
    hmac,
    rand::{SecureRandom as _, SystemRandom},
};

use super::KeyId;

/// The length of a nonce.
pub const NONCE_BYTES: usize = 12;
/// The length of the tag that authenticates a message.
pub const TAG_BYTES: usize = 16;

pub(super) type Secret = [u8; 32];

pub(super) fn random<const N: usize>() -> Result<[u8; N], Fault> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| Fault::new("the system gives no random numbers"))?;
    Ok(bytes)
}

/// The key of one file.
pub struct DataKey(LessSafeKey);

impl DataKey {
    /// Makes a key that is stored nowhere.
    pub fn generate() -> Result<Self, Fault> {
        Self::new(&random::<{ size_of::<Secret>() }>()?)
    }

    fn new(secret: &[u8]) -> Result<Self, Fault> {
        let key = UnboundKey::new(&AES_256_GCM, secret).map_err(|_| Fault::bug("a key of the wrong length"))?;
        Ok(Self(LessSafeKey::new(key)))
    }

    /// Appends the ciphertext of a message and its tag to `out`. Use it only with a key that this process generated,
    /// and never twice with the same `number`. `context` is authenticated, but not stored.
    pub fn encrypt_numbered(&self, number: u64, context: &[u8], plain: &[u8], out: &mut Vec<u8>) -> Result<(), Fault> {
        self.append(numbered(number), context, plain, out)
    }

    /// Decrypts a message from `encrypt_numbered` in place; `None` if authentication fails.
    pub fn decrypt_numbered<'m>(&self, number: u64, context: &[u8], message: &'m mut [u8]) -> Option<&'m [u8]> {
        Some(self.0.open_in_place(numbered(number), Aad::from(context), message).ok()?)
    }

    /// Encrypts a message with a random nonce. Returns nonce, ciphertext and tag.
    pub fn encrypt(&self, plain: &[u8]) -> Result<Vec<u8>, Fault> {
        let nonce = random()?;
        let mut message = Vec::with_capacity(NONCE_BYTES + plain.len() + TAG_BYTES);
        message.extend_from_slice(&nonce);
        self.append(Nonce::assume_unique_for_key(nonce), &[], plain, &mut message)?;
        Ok(message)
    }

    /// Decrypts a message from `encrypt`; `None` if authentication fails.
    pub fn decrypt(&self, message: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = message.split_first_chunk()?;
        let mut plain = rest.to_vec();
        let length = self.0.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut plain).ok()?.len();
        plain.truncate(length);
        Some(plain)
    }

    fn append(&self, nonce: Nonce, context: &[u8], plain: &[u8], out: &mut Vec<u8>) -> Result<(), Fault> {
        let start = out.len();
        out.extend_from_slice(plain);
        let (_, text) = out.split_at_mut(start);
        let tag = self.0.seal_in_place_separate_tag(nonce, Aad::from(context), text);
        out.extend_from_slice(tag.map_err(|_| Fault::bug("a message is too long to be encrypted"))?.as_ref());
        Ok(())
    }
}

fn numbered(number: u64) -> Nonce {
    let [_, _, _, _, nonce @ ..] = u128::from(number).to_be_bytes();
    Nonce::assume_unique_for_key(nonce)
}

/// HMAC-SHA-256 under a key that is stored nowhere. Without that key, not even a guess of the input can be confirmed.
pub struct KeyedHash(hmac::Key);

impl KeyedHash {
    /// Makes a hash function with a random key.
    pub fn generate() -> Result<Self, Fault> {
        Ok(Self(hmac::Key::new(hmac::HMAC_SHA256, &random::<{ size_of::<Secret>() }>()?)))
    }

    /// The first 128 bits of the hash.
    pub fn of(&self, bytes: &[u8]) -> [u8; 16] {
        hmac::sign(&self.0, bytes).as_ref().first_chunk().copied().unwrap_or_default()
    }
}

/// A data key as it is stored.
pub struct WrappedKey {
    /// The master key that wraps it.
    pub master: KeyId,
    /// Nonce, ciphertext and tag.
    pub bytes: Vec<u8>,
}

impl WrappedKey {
    /// The length of `bytes`.
    pub const BYTES: usize = NONCE_BYTES + size_of::<Secret>() + TAG_BYTES;
}

/// A key that the operator supplies. It encrypts data keys and nothing else.
pub(super) struct MasterKey {
    id: KeyId,
    wrapping: DataKey,
}

impl MasterKey {
    /// Frozen: both derivations are part of the format on disk.
    pub(super) fn new(secret: &Secret) -> Result<Self, Fault> {
        let derive = |purpose: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose.as_bytes());
        let id = KeyId(derive("meshstore key id").as_ref().first_chunk().copied().unwrap_or_default());
        Ok(Self { id, wrapping: DataKey::new(derive("meshstore key wrapping").as_ref())? })
    }

    pub(super) fn id(&self) -> KeyId {
        self.id
    }

    pub(super) fn new_data_key(&self) -> Result<(DataKey, WrappedKey), Fault> {
        let secret: Secret = random()?;
        Ok((DataKey::new(&secret)?, WrappedKey { master: self.id, bytes: self.wrapping.encrypt(&secret)? }))
    }

    pub(super) fn unwrap_key(&self, wrapped: &WrappedKey) -> Option<DataKey> {
        DataKey::new(&self.wrapping.decrypt(&wrapped.bytes)?).ok()
    }
}
