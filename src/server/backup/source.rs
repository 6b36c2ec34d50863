//! Finds the backup that a user has named, and opens it for reading.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use meshstore_api::error::Fault;
use meshstore_node::backup::BackupFile;
use meshstore_platform::{
    Disk,
    disk::{File, OpenMode},
};
use xxhash_rust::xxh3::Xxh3;

use super::{Description, Key, Location, Name, choice, description, encryption, remote};

/// How many bytes are compared at once.
const READ_BYTES: usize = 1 << 20;

/// A backup that a user has named.
pub enum BackupSource {
    /// A standalone file.
    File(PathBuf),
    /// One in a backup location.
    Stored(Location, Name, Box<Description>),
}

/// Finds the backup that a user means: a local file, whose description is not read; the URL `PLACE/NAME.backup`; or a location,
/// for its newest backup.
/// With a `cluster`, only its backups count. That is its id, or at least the first eight digits.
///
/// Errors: there is none; the location has backups of several clusters, or cannot be read; the path leaves it; there is a `cluster`,
/// and `text` names a single backup.
pub async fn find(disk: &Arc<dyn Disk>, text: &str, cluster: Option<&str>) -> Result<BackupSource, Fault> {
    let (path, options) = text.split_once('?').unwrap_or((text, ""));
    let is_url = text.contains("://");
    let is_location =
        if is_url { !path.ends_with(description::DATA_EXTENSION) } else { is_directory(disk, Path::new(text)) };
    if cluster.is_some() && !is_location {
        return Err(Fault::new(format!(
            "--cluster chooses among the backups in a location, but {path} is not a location"
        )));
    }
    let (location, name) = match path.rsplit_once('/') {
        _ if is_location => {
            let location = Location::open(disk, text)?;
            let name = choice::newest(&location.names().await?, cluster);
            let name = name.map_err(|reason| Fault::new(format!("{location} {reason}")))?;
            (location, name)
        }
        Some((location, last)) if is_url => (Location::open(disk, &format!("{location}?{options}"))?, last.parse()?),
        _ => return Ok(BackupSource::File(text.into())),
    };
    let description = location.describe(&name).await?;
    if let Some(cluster) = cluster.filter(|cluster| !description.cluster_id.starts_with(cluster)) {
        let found = &description.cluster_id;
        return Err(Fault::new(format!("{location} has no backup of cluster {cluster}, but one of cluster {found}")));
    }
    Ok(BackupSource::Stored(location, name, description.into()))
}

/// Whether a path is a directory that can be listed.
pub fn is_directory(disk: &Arc<dyn Disk>, path: &Path) -> bool {
    disk.list(path).is_ok()
}

impl BackupSource {
    /// Its name in messages.
    pub fn title(&self) -> String {
        match self {
            Self::File(path) => path.display().to_string(),
            Self::Stored(location, name, _) => format!("{location}/{name}{}", description::DATA_EXTENSION),
        }
    }

    /// Checks that a stored backup is the file that was written, by its hash. Does not parse it. A `File` has no recorded
    /// hash, and passes unchecked.
    ///
    /// Errors: it differs, or cannot be read.
    pub fn compare(&self, disk: &Arc<dyn Disk>, on_progress: OnProgress) -> Result<(), Fault> {
        let Self::Stored(location, name, description) = self else { return Ok(()) };
        let path = PathBuf::from(self.title());
        let file = remote::ReadOnlyFile(remote::ProgressFile {
            file: location.read(disk, name, description.bytes)?,
            on_progress,
        });
        let mut hash = Xxh3::new();
        let mut offset = 0;
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let read = file.read_at(&mut buffer, offset).map_err(|error| Fault::io("reading", &path, &error))?;
            let Some(part) = buffer.get(..read).filter(|part| !part.is_empty()) else { break };
            hash.update(part);
            offset += read as u64;
        }
        match (offset, format!("{:032x}", hash.digest128())) {
            (bytes, hash) if bytes == description.bytes && hash == description.file_hash => Ok(()),
            _ => Err(Fault::damaged(&path, offset, "its content is not what was written")),
        }
    }

    /// Opens it, to be read once. `on_progress` is called with the bytes read so far, and the total. If it is in an object store,
    /// the runtime needs another thread than the one that reads.
    ///
    /// Errors: it cannot be read; it is encrypted, and `key` does not open it.
    pub fn open(&self, disk: &Arc<dyn Disk>, key: Option<&Key>, on_progress: OnProgress) -> Result<BackupFile, Fault> {
        let path = PathBuf::from(self.title());
        let file = match self {
            Self::File(path) => disk.open(path, OpenMode::Read).map_err(|error| Fault::io("opening", path, &error))?,
            Self::Stored(location, name, description) => {
                let file = location.read(disk, name, description.bytes)?;
                let found = file.len().map_err(|error| Fault::io("looking into", &path, &error))?;
                if found != description.bytes {
                    let expected = description.bytes;
                    let problem = format!("it has {found} bytes, but had {expected} when it was made");
                    return Err(Fault::damaged(&path, found.min(expected), problem));
                }
                file
            }
        };
        open(file, path, key, on_progress)
    }
}

/// As [`BackupSource::open`], for a file that is open already. `path` is its name in messages.
pub fn open(
    file: Box<dyn File>,
    path: PathBuf,
    key: Option<&Key>,
    on_progress: OnProgress,
) -> Result<BackupFile, Fault> {
    let file = remote::ReadOnlyFile(remote::ProgressFile { file, on_progress });
    let file = encryption::open(Box::new(file), &path, key)?;
    Ok(BackupFile { file, path })
}

/// A progress callback: gets the bytes read so far, and the total.
pub type OnProgress = Arc<dyn Fn(u64, u64) + Send + Sync>;
