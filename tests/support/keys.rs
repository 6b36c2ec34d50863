//! A file of master keys that a test rotates.

use std::{fs, path::PathBuf, sync::Arc};

use meshstore_platform::{
    Disk, Environment,
    config::{Encryption, MasterKeySource},
    encryption::{KeyId, new_key},
};
use tempfile::TempDir;

/// Clones are handles of the same file.
#[derive(Clone)]
pub struct KeyFile(Arc<TempDir>);

impl KeyFile {
    /// A file with one new key.
    pub fn generate() -> Self {
        Self::with(&new_key().unwrap().1)
    }

    pub fn with(text: &str) -> Self {
        let file = Self(Arc::new(TempDir::new().unwrap()));
        file.write(text);
        file
    }

    pub fn path(&self) -> PathBuf {
        self.0.path().join("keys")
    }

    pub fn read(&self) -> String {
        fs::read_to_string(self.path()).unwrap()
    }

    pub fn write(&self, text: &str) {
        let new = self.path().with_extension("new");
        fs::write(&new, text).unwrap();
        fs::rename(new, self.path()).unwrap();
    }

    /// Puts a new key before the others.
    pub fn add_key(&self) -> KeyId {
        let (id, key) = new_key().unwrap();
        self.write(&format!("{key}\n{}", self.read()));
        id
    }

    pub fn drop_old_keys(&self) {
        self.write(self.read().lines().next().unwrap());
    }

    pub fn config(&self) -> Encryption {
        let mut config = Encryption::temporary();
        config.keys = MasterKeySource::File(self.path());
        config
    }

    /// A disk with the keys that the file has now.
    pub fn attach(&self, disk: impl Disk + 'static) -> Arc<dyn Disk> {
        Environment { disk: Arc::new(disk), ..Environment::real() }.with_encryption(Some(&self.config())).unwrap().disk
    }
}
