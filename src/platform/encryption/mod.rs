//! The keys of encryption at rest (envelope encryption).
//!
//! Each file has a random [`DataKey`] of its own. Its header holds that key, wrapped by a *master key*, and the id of the master
//! key. So a file needs no other file to be read, and no list of keys has to survive a crash. The master keys come from the
//! operator (`source.rs`): the first one wraps new data keys, the others only open old files.
//!
//! Code that writes files gets the [`Keyring`] from its [`Disk`](crate::Disk::keyring). `store/encryption` has the formats.
//!
//! Invariant: no type here prints or exposes its secret, and no error includes the content of a key source.

mod cipher;
mod disk;
mod source;

use std::{fmt, fs, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use meshstore_api::error::Fault;

pub(crate) use self::source::is_key;
use self::{cipher::MasterKey, disk::KeyedDisk};
pub use self::{
    cipher::{DataKey, KeyedHash, NONCE_BYTES, TAG_BYTES, WrappedKey},
    source::new_key,
};
use crate::{
    Environment,
    config::{Encryption, MasterKeySource},
};

const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Much longer than for a file, since a key service may bill and audit each request.
const COMMAND_CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// The public name of a master key. It is derived from the key, and reveals nothing about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyId(pub [u8; 8]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

/// The master keys of a node.
pub struct Keyring {
    source: MasterKeySource,
    encrypts: bool,
    /// The current key comes first. Never empty.
    keys: ArcSwap<Vec<Arc<MasterKey>>>,
}

impl Keyring {
    /// Reads the keys that a configuration names, which may block for as long as its key command runs. From then on
    /// this process leaves no core dump.
    pub fn open(config: &Encryption) -> Result<Self, Fault> {
        Self::read(config.keys.clone(), config.on)
    }

    /// Like [`Keyring::open`], for keys that only decrypt existing files.
    pub fn for_reading(source: MasterKeySource) -> Result<Self, Fault> {
        Self::read(source, false)
    }

    fn read(source: MasterKeySource, encrypts: bool) -> Result<Self, Fault> {
        let keys = source::read(&source).map_err(|problem| Fault::new(format!("{source} {problem}")))?;
        Ok(Self { source, encrypts, keys: ArcSwap::from_pointee(keys.into_iter().map(Arc::new).collect()) })
    }

    /// Reads the source again, and returns a new keyring with its current keys.
    pub fn read_again(&self) -> Result<Self, Fault> {
        Self::read(self.source.clone(), self.encrypts)
    }

    /// Uses the keys of another keyring from now on. The earlier keys are retained, to open the files that use them.
    pub fn replace(&self, other: Self) {
        let new_ids = other.ids();
        let mut keys = Arc::unwrap_or_clone(other.keys.into_inner());
        keys.extend(self.keys.load().iter().filter(|key| !new_ids.contains(&key.id())).cloned());
        self.keys.store(Arc::new(keys));
    }

    /// How often the source may be read to check that it still has the keys; `None` if it is a pipe or a device, where that
    /// could block.
    pub fn check_interval(&self) -> Option<Duration> {
        match &self.source {
            MasterKeySource::File(path) if fs::metadata(path).is_ok_and(|file| !file.is_file() && !file.is_dir()) => {
                None
            }
            MasterKeySource::File(_) | MasterKeySource::Process => Some(FILE_CHECK_INTERVAL),
            MasterKeySource::Command { .. } => Some(COMMAND_CHECK_INTERVAL),
        }
    }

    /// Where the keys come from.
    pub fn source(&self) -> &MasterKeySource {
        &self.source
    }

    /// The ids of all keys.
    pub fn ids(&self) -> Vec<KeyId> {
        self.keys.load().iter().map(|key| key.id()).collect()
    }

    /// The key for new files; `None` if they are not encrypted.
    pub fn current(&self) -> Option<KeyId> {
        self.keys.load().first().filter(|_| self.encrypts).map(|key| key.id())
    }

    /// Generates the key for a new file; `None` if new files are not encrypted.
    pub fn new_data_key(&self) -> Result<Option<(DataKey, WrappedKey)>, Fault> {
        self.keys.load().first().filter(|_| self.encrypts).map(|key| key.new_data_key()).transpose()
    }

    /// Unwraps the key of a file; `None` if it was not wrapped by a key of this keyring.
    pub fn unwrap_key(&self, wrapped: &WrappedKey) -> Option<DataKey> {
        self.keys.load().iter().find(|key| key.id() == wrapped.master)?.unwrap_key(wrapped)
    }
}

impl Environment {
    /// This environment with keys for its files.
    #[must_use]
    pub fn with_keyring(&self, keyring: Keyring) -> Self {
        Self { disk: Arc::new(KeyedDisk { disk: Arc::clone(&self.disk), keyring }), ..self.clone() }
    }

    /// This environment with the keys that `config` names, if it is given; see [`Keyring::open`].
    pub fn with_encryption(&self, config: Option<&Encryption>) -> Result<Self, Fault> {
        config.map_or_else(|| Ok(self.clone()), |config| Ok(self.with_keyring(Keyring::open(config)?)))
    }
}

#[cfg(test)]
mod tests;
