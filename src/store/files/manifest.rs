//! The manifest: the pointer file that lists the files of the data directory. It is replaced as a whole (written under another
//! name, synced, renamed, directory synced), so a crash leaves either the old or the new one.

use std::{path::Path, sync::Arc};

use meshstore_api::error::Fault;
use meshstore_platform::{Disk, disk::OpenMode};
use serde::{Deserialize, Serialize};

use crate::codec::{self, Kind};

const NAME: &str = "manifest";
const TEMPORARY: &str = "manifest.tmp";

/// Frozen: version 1 of the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// Id of the cluster.
    pub(crate) cluster: u128,
    /// The next free number for a file or an index.
    pub(crate) next_number: u64,
    /// The part of the base that has the kind `Base`, if there is one.
    pub(crate) base: Option<ManifestEntry>,
    /// The other parts of the base, then the runs on top of it; each oldest first.
    pub(crate) runs: Vec<ManifestEntry>,
    /// The number of the index.
    pub(crate) index: u64,
    /// Whether the store was closed cleanly and not opened since.
    pub(crate) clean: bool,
}

/// A file in the manifest. Frozen: version 1 of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Listed")]
pub(crate) struct ManifestEntry {
    /// Its number.
    pub(crate) number: u64,
    /// Its length in bytes.
    pub(crate) bytes: u64,
    /// Whether the index holds all pairs of the file, of every keyspace. This release keeps no such index: it writes false, and
    /// removes the index of a manifest that says true.
    pub(crate) indexed: bool,
}

impl ManifestEntry {
    pub(crate) fn new(number: u64, bytes: u64) -> Self {
        Self { number, bytes, indexed: false }
    }
}

impl Manifest {
    /// Reads it; `None` if there is none.
    pub(crate) fn read(disk: &Arc<dyn Disk>, directory: &Path) -> Result<Option<Self>, Fault> {
        let path = directory.join(NAME);
        let failed = |error| Fault::io("reading", &path, &error);
        if !disk.exists(&path).map_err(failed)? {
            return Ok(None);
        }
        let file = disk.open(&path, OpenMode::Read).map_err(failed)?;
        let length = usize::try_from(file.len().map_err(failed)?).unwrap_or(usize::MAX);
        // A valid manifest lists a few hundred files at most.
        if length > 1 << 20 {
            return Err(Fault::damaged(&path, 0, format!("{length} bytes long")));
        }
        let mut sealed = vec![0; length];
        if file.read_at(&mut sealed, 0).map_err(failed)? != length {
            return Err(Fault::damaged(&path, 0, "cut short"));
        }
        codec::decode(Kind::Manifest, &sealed).map(Some).map_err(|error| error.at(&path, 0))
    }

    /// The fault for a directory that holds data files, but no manifest.
    pub(crate) fn missing(directory: &Path, found: &Path) -> Fault {
        Fault::damaged(&directory.join(NAME), 0, format!("it is missing, but {} is there", found.display()))
    }

    /// Replaces the manifest durably.
    ///
    /// Errors: if [there was no space](Fault::is_full), the old manifest is still in force; otherwise either of them may be.
    pub(crate) fn write(&self, disk: &Arc<dyn Disk>, directory: &Path) -> Result<(), Fault> {
        let path = directory.join(NAME);
        let temporary = directory.join(TEMPORARY);
        let replace = || {
            let file = disk.open(&temporary, OpenMode::Create)?;
            file.write_all_at(&codec::encode(Kind::Manifest, self), 0)?;
            file.sync()?;
            disk.rename(&temporary, &path)
        };
        replace().map_err(|error| Fault::io("replacing", &path, &error))?;
        let synced = disk.sync_dir(directory);
        synced.map_err(|error| Fault::new(format!("replacing {}: {error}", path.display())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_has_exactly_these_bytes() {
        let manifest = Manifest {
            cluster: 7,
            next_number: 9,
            base: Some(ManifestEntry { number: 4, bytes: 1_000, indexed: true }),
            runs: vec![ManifestEntry { number: 8, bytes: 70_000, indexed: false }],
            index: 2,
            clean: true,
        };
        let payload = [7, 9, 1, 4, 251, 232, 3, 1, 1, 8, 252, 112, 17, 1, 0, 0, 2, 1];
        assert_eq!(codec::encode_payload(&manifest), payload);
        assert_eq!(codec::decode_payload::<Manifest>(&payload), Ok(manifest));
    }
}
