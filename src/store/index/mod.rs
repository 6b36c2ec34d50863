//! The index: a copy of the mesh's own keyspaces in sled, for reads by key.
//!
//! It holds nothing that the data files do not, and no read or write waits for it. While it lags behind, is being
//! verified, is damaged or has no space, readers use the files, as they do for all other keyspaces and for ranges. The
//! [`merger`] keeps it up to date, one [`pass`] over the files at a time. [`engine`] is its interface, implemented by
//! [`sled`] and [`memory`].

mod encrypted;
pub mod engine;
mod memory;
pub(crate) mod merger;
mod pass;
mod sled;

use std::{
    ops::RangeInclusive,
    panic::{self, AssertUnwindSafe},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::keyspace::{self, Keyspace},
};
use meshstore_platform::{Signal, encryption::Keyring};

use self::{encrypted::Encrypted, engine::Engine, memory::Memory, sled::Sled};
use crate::{EngineKind, files::disposable::Disposable, shared::Shared};

/// The keyspaces that the index holds: messages, state, node state, routing, runtime configuration and topology.
const INDEXED_KEYSPACES: RangeInclusive<Keyspace> = keyspace::MESSAGES..=keyspace::TOPOLOGY;

/// Whether a key belongs in the index.
pub(crate) fn is_indexed(key: &[u8]) -> bool {
    key.first().is_some_and(|keyspace| INDEXED_KEYSPACES.contains(keyspace))
}

/// An open engine with its directory. An engine that fails or panics is marked as broken, and from then on serves nothing.
pub(crate) struct Index {
    /// `None` once it is closed.
    engine: Option<Box<dyn Engine>>,
    /// Whether the engine can list its keys in order. An encrypted one cannot.
    is_ordered: bool,
    /// The revision of the newest files that were merged into it, even in part.
    horizon: AtomicU64,
    is_broken: AtomicBool,
    /// Wakes the merger, which replaces a broken index.
    merger: Signal,
    directory: Option<Disposable>,
}

impl Index {
    /// Opens the index that the manifest names, or creates it. One that cannot be opened is broken from the beginning.
    fn open(shared: &Shared) -> Self {
        let Shared { options, files, merger, .. } = shared;
        let mut index = Self {
            engine: None,
            is_ordered: true,
            horizon: AtomicU64::new(0),
            is_broken: AtomicBool::new(false),
            merger: merger.clone(),
            directory: None,
        };
        match options.engine {
            EngineKind::Memory => index.engine = Some(Box::new(Memory::default())),
            EngineKind::Sled => {
                let path = files.index_path();
                let encrypts = files.disk.keyring().and_then(Keyring::current).is_some();
                index.is_ordered = !encrypts;
                index.engine = index.guarded(|| {
                    let sled: Box<dyn Engine> = Box::new(Sled::open(&path, options.index_cache_bytes())?);
                    Ok(if encrypts { Box::new(Encrypted::new(sled)?) } else { sled })
                });
                index.directory = Some(Disposable::directory(files.disk.clone(), path));
            }
        }
        index
    }

    /// The value of a key, for a reader whose files have this revision. `None` if the index cannot serve the read: it
    /// has no such key, is broken, or may already hold a newer value.
    pub(crate) fn get(&self, key: &[u8], files_revision: u64) -> Option<Bytes> {
        let value = self.call(|engine| engine.get(key))??;
        // Loaded after the read: the merger raises `horizon` before it writes.
        (self.horizon.load(Ordering::SeqCst) <= files_revision).then_some(value)
    }

    fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Acquire)
    }

    /// Uses the engine; `None` if it is broken, or breaks now.
    fn call<T>(&self, operation: impl FnOnce(&dyn Engine) -> Result<T, Fault>) -> Option<T> {
        let engine = self.engine.as_deref().filter(|_| !self.is_broken())?;
        self.guarded(|| operation(engine))
    }

    /// Runs an operation of sled, which may panic on damaged files. If it fails, the index is broken.
    fn guarded<T>(&self, operation: impl FnOnce() -> Result<T, Fault>) -> Option<T> {
        let result = panic::catch_unwind(AssertUnwindSafe(operation)).unwrap_or_else(|panicked| {
            let text = panicked.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panicked.downcast_ref::<&str>().copied());
            Err(Fault::new(format!("it panicked: {}", text.unwrap_or("without a reason"))))
        });
        result.inspect_err(|fault| self.mark_broken(fault)).ok()
    }

    /// Marks the index as broken.
    fn mark_broken(&self, fault: &Fault) {
        if self.is_broken.swap(true, Ordering::AcqRel) {
            return;
        }
        if fault.is_full() || self.engine.as_ref().is_some_and(|engine| engine.ran_out()) {
            tracing::warn!(%fault, "no disk space for the index: reading directly from the files until space is freed");
        } else {
            tracing::warn!(%fault, "the index is damaged: reading directly from the files while it is rebuilt");
        }
        self.merger.raise();
    }

    /// Makes the index durable. Errors: the sync itself has failed, so the disk cannot be trusted with anything.
    fn sync(&self) -> Result<(), Fault> {
        let synced = self.call(|engine| match engine.sync() {
            Err(fault) if fault.is_full() || engine.ran_out() || engine.is_damaged() => Err(fault),
            synced => Ok(synced),
        });
        synced.unwrap_or(Ok(()))
    }

    /// Marks its directory for removal once the last reader has released the index.
    fn discard(&self) {
        self.directory.iter().for_each(Disposable::dispose);
    }

    /// Syncs the index and closes its files. Errors: as for [`Index::sync`].
    fn close(mut self) -> Result<(), Fault> {
        // Finds damage that would make closing fail.
        self.sync()?;
        if self.is_broken() {
            self.discard();
            return Ok(());
        }
        self.engine.take().map_or(Ok(()), Engine::close)
    }
}

impl Drop for Index {
    fn drop(&mut self) {
        // sled writes when it is dropped. Syncing first reveals whether those writes can succeed.
        if self.directory.as_ref().is_some_and(Disposable::is_disposed) {
            self.call(|engine| engine.sync());
        }
        let is_broken = self.is_broken();
        // An orderly close of a broken engine could wait for threads that have died.
        if let Some(engine) = self.engine.take_if(|engine| is_broken || engine.ran_out() || engine.is_damaged()) {
            engine.abandon();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_serves_no_reader_whose_files_are_older_than_the_merge() {
        let engine = Memory::default();
        engine.write(&[(Bytes::from("key"), Some(Bytes::from("of revision 9")))]).unwrap();
        let index = Index {
            engine: Some(Box::new(engine)),
            is_ordered: true,
            horizon: AtomicU64::new(9),
            is_broken: AtomicBool::new(false),
            merger: Signal::default(),
            directory: None,
        };
        assert_eq!(index.get(b"key", 9), Some(Bytes::from("of revision 9")));
        assert_eq!(index.get(b"key", 8), None);
    }
}
