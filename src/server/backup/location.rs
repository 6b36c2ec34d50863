//! Where backups are kept: a directory, or a part of an object store that speaks S3's protocol.

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::FutureExt;
use meshstore_api::error::Fault;
use meshstore_core::history::EPOCH_GAP;
use meshstore_platform::{
    Disk,
    disk::{File, OpenMode, create_dir_durably},
};
use object_store::{
    ObjectMeta, ObjectStore, ObjectStoreExt, buffered::BufWriter, local::LocalFileSystem, path::Path as Key,
};
use tokio::{io::AsyncWriteExt, runtime::Handle};

use super::{
    Description, Name,
    bucket::{self, Bucket},
    description::{DATA_EXTENSION, DESCRIPTION_EXTENSION},
    remote::{ReadOnlyFile, Remote},
};

/// Size of one part of an upload, in bytes. Parts are larger if an object would otherwise exceed the maximum number of
/// parts.
const PART_BYTES: usize = 8 << 20;
const MAX_PARTS: u64 = 9_000;
/// How many parts are uploaded at once.
const CONCURRENT_PARTS: usize = 2;

/// The location where backups are kept: a directory, or a prefix in an S3 bucket. Cheap to clone.
#[derive(Clone)]
pub struct Location {
    store: Arc<dyn ObjectStore>,
    /// Prefix of all names.
    prefix: Key,
    /// The location as the user named it, without its options.
    text: String,
    /// The directory, if it is one.
    directory: Option<PathBuf>,
    /// The proxy through which an object store is reached.
    proxy: Option<String>,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Location {
    /// Opens a location: a directory that exists, `file:///DIRECTORY`, or `s3://BUCKET/PREFIX?endpoint=URL&region=NAME`. The
    /// credentials for S3 are in the usual environment variables (`AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY`, ...).
    ///
    /// Errors: it is none of these, or its path leaves the location; there is no such directory.
    pub fn open(disk: &Arc<dyn Disk>, text: &str) -> Result<Self, Fault> {
        // The options are left out of messages, since they may contain a secret.
        let redacted = text.split_once('?').map_or(text, |(location, _)| location);
        let unusable = |error: &dyn fmt::Display| Fault::new(format!("{redacted} is not a backup location: {error}"));
        match text.split_once("://") {
            None => Self::directory(disk, Path::new(text)),
            Some(("file", path)) if path.starts_with('/') => {
                Self::directory(disk, Path::new(path.trim_end_matches('?')))
            }
            Some(("s3", rest)) => {
                let (path, options) = rest.split_once('?').unwrap_or((rest, ""));
                let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
                let prefix = Key::parse(prefix.trim_end_matches('/')).map_err(|error| unusable(&error))?;
                let Bucket { store, proxy } = bucket::open(name, options).map_err(|error| unusable(&error))?;
                let text = format!("s3://{path}").trim_end_matches('/').to_owned();
                Ok(Self { store: Arc::new(store), prefix, text, directory: None, proxy })
            }
            Some(_) => Err(unusable(&"name a directory, file:///DIRECTORY, or s3://BUCKET/PREFIX")),
        }
    }

    /// As [`Location::open`], but creates a directory that does not exist.
    pub fn make(disk: &Arc<dyn Disk>, text: &str) -> Result<Self, Fault> {
        if let Some(path) = text.strip_prefix("file://").or((!text.contains("://")).then_some(text)).map(Path::new) {
            // Backups in it must survive a power failure, and so must the directory.
            create_dir_durably(&**disk, path).map_err(|error| Fault::io("making", path, &error))?;
        }
        Self::open(disk, text)
    }

    fn directory(disk: &Arc<dyn Disk>, path: &Path) -> Result<Self, Fault> {
        disk.list(path).map_err(|error| Fault::io("looking into", path, &error))?;
        let store = LocalFileSystem::new_with_prefix(path);
        let store = store.map_err(|error| Fault::new(format!("{} cannot be used: {error}", path.display())))?;
        let text = path.display().to_string().trim_end_matches('/').to_owned();
        Ok(Self {
            // A backup that is reported as complete must survive a power failure.
            store: Arc::new(store.with_fsync(true)),
            prefix: Key::default(),
            text,
            directory: Some(path.into()),
            proxy: None,
        })
    }

    fn key(&self, name: &Name, extension: &str) -> Key {
        self.prefix.clone().join(format!("{name}{extension}"))
    }

    fn fault(&self, action: &str, error: &dyn fmt::Display) -> Fault {
        Fault::new(format!("{action} {self}: {}", self.with_proxy_hint(error)))
    }

    /// The error of a request, with the proxy that it went to: the error itself names only the store.
    fn with_proxy_hint(&self, error: &dyn fmt::Display) -> String {
        match &self.proxy {
            Some(proxy) => format!(
                "{error}; the request went to the proxy {proxy}, which the environment names. To go without it, add the store's \
                 host to NO_PROXY"
            ),
            None => error.to_string(),
        }
    }

    /// The complete backups, the newest last.
    pub async fn names(&self) -> Result<Vec<Name>, Fault> {
        let (complete, _) = self.look().await?;
        Ok(complete)
    }

    /// Lists the complete backups, and the incomplete ones that have only a data file: those are being written, or were
    /// interrupted.
    pub async fn look(&self) -> Result<(Vec<Name>, Vec<Name>), Fault> {
        let file_names = self.file_names().await?;
        let names = |extension: &str| {
            let names = file_names.iter().filter_map(|file| file.strip_suffix(extension));
            let mut names: Vec<Name> = names.filter_map(|name| name.parse().ok()).collect();
            names.sort();
            names
        };
        let described = names(DESCRIPTION_EXTENSION);
        let files = names(DATA_EXTENSION);
        let is_described = |name: &Name| described.binary_search(name).is_ok();
        Ok(files.into_iter().partition(is_described))
    }

    async fn file_names(&self) -> Result<Vec<String>, Fault> {
        let found = self.store.list_with_delimiter(Some(&self.prefix).filter(|prefix| !prefix.is_root())).await;
        let found = found.map_err(|error| self.fault("cannot list", &error))?;
        Ok(found.objects.iter().filter_map(|object| object.location.filename()).map(Into::into).collect())
    }

    /// The paths of the backups, complete or not, that may hold a cluster's data from before the revision `before` (`None`: from
    /// any revision). This includes files whose names cannot be parsed and, if the cluster was restored or recovered, the backups
    /// of all other clusters, since it does not know which one it descends from.
    pub async fn backups_before(
        &self,
        cluster_id: &str,
        current_revision: u64,
        before: Option<u64>,
    ) -> Result<Vec<String>, Fault> {
        let is_related = |name: &Name| cluster_id.starts_with(name.cluster()) || current_revision >= EPOCH_GAP;
        let is_earlier = |name: Name| before.is_none_or(|before| name.revision() < before) && is_related(&name);
        let mut files = self.file_names().await?;
        files
            .retain(|file| file.strip_suffix(DATA_EXTENSION).is_some_and(|stem| stem.parse().map_or(true, is_earlier)));
        files.sort();
        Ok(files.iter().map(|file| format!("{self}/{file}")).collect())
    }

    /// The description of a backup.
    ///
    /// Errors: there is no such backup; a newer binary made it.
    pub async fn describe(&self, name: &Name) -> Result<Description, Fault> {
        let title = format!("{self}/{name}");
        let failed = |error: object_store::Error| match error {
            object_store::Error::NotFound { .. } => Fault::new(format!("there is no backup {title}")),
            error => Fault::new(format!("cannot read {title}: {}", self.with_proxy_hint(&error))),
        };
        let found = self.store.get(&self.key(name, DESCRIPTION_EXTENSION)).await.map_err(failed)?;
        Description::decode(&found.bytes().await.map_err(failed)?, &title)
    }

    /// Writes the description of a backup whose file is there. This marks the backup as complete.
    pub(super) async fn complete(&self, name: &Name, description: &Description) -> Result<(), Fault> {
        let text = description.encode()?;
        let put = self.store.put(&self.key(name, DESCRIPTION_EXTENSION), text.into()).await;
        put.map(drop).map_err(|error| self.fault("cannot write to", &error))
    }

    /// Begins the file of a backup of about this size.
    pub(super) fn write(&self, name: &Name, about_bytes: u64) -> Upload {
        let part = usize::try_from(about_bytes / MAX_PARTS).unwrap_or(usize::MAX).max(PART_BYTES);
        let writer = BufWriter::with_capacity(Arc::clone(&self.store), self.key(name, DATA_EXTENSION), part);
        Upload { location: self.clone(), writer: Some(writer.with_max_concurrency(CONCURRENT_PARTS)) }
    }

    /// Opens the file of a backup of this size.
    pub(super) fn read(&self, disk: &Arc<dyn Disk>, name: &Name, bytes: u64) -> Result<Box<dyn File>, Fault> {
        if let Some(directory) = &self.directory {
            let path = directory.join(format!("{name}{DATA_EXTENSION}"));
            return disk.open(&path, OpenMode::Read).map_err(|error| Fault::io("opening", &path, &error));
        }
        let location = self.clone();
        let key = self.key(name, DATA_EXTENSION);
        let fetch = move |range| {
            let location = location.clone();
            let key = key.clone();
            async move {
                location
                    .store
                    .get_range(&key, range)
                    .await
                    .map_err(|error| io::Error::other(location.with_proxy_hint(&error)))
            }
            .boxed()
        };
        Ok(Box::new(ReadOnlyFile(Remote::new(bytes, Arc::new(fetch)))))
    }

    /// Deletes a backup. The description goes first, so after an interruption the backup is no longer listed.
    pub async fn delete(&self, name: &Name) -> Result<(), Fault> {
        for extension in [DESCRIPTION_EXTENSION, DATA_EXTENSION] {
            self.remove(&self.key(name, extension)).await?;
        }
        Ok(())
    }

    async fn remove(&self, key: &Key) -> Result<(), Fault> {
        match self.store.delete(key).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.fault("cannot delete in", &error)),
        }
    }

    fn key_below(&self, path: &[&str]) -> Key {
        path.iter().fold(self.prefix.clone(), |key, part| key.join(*part))
    }

    /// Writes a file somewhere below the location. The write is atomic, and durable when this returns.
    pub(super) async fn put_below(&self, path: &[&str], bytes: Bytes) -> Result<(), Fault> {
        let put = self.store.put(&self.key_below(path), bytes.into()).await;
        put.map(drop).map_err(|error| self.fault("cannot write to", &error))
    }

    /// The files of a directory below the location, with their lengths.
    pub(super) async fn list_below(&self, path: &[&str]) -> Result<Vec<(String, u64)>, Fault> {
        let found = self.store.list_with_delimiter(Some(&self.key_below(path))).await;
        let found = found.map_err(|error| self.fault("cannot list", &error))?;
        let file = |object: &ObjectMeta| Some((object.location.filename()?.to_owned(), object.size));
        Ok(found.objects.iter().filter_map(file).collect())
    }

    /// A part of a file below the location, and the file's length; `None` if there is no such file.
    pub(super) async fn read_below(&self, path: &[&str], offset: u64, max: u64) -> Result<Option<(Bytes, u64)>, Fault> {
        let key = self.key_below(path);
        let length = match self.store.head(&key).await {
            Ok(found) => found.size,
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            Err(error) => return Err(self.fault("cannot read", &error)),
        };
        let end = offset.saturating_add(max).min(length);
        if offset >= end {
            return Ok(Some((Bytes::new(), length)));
        }
        let part = self.store.get_range(&key, offset..end).await;
        part.map(|bytes| Some((bytes, length))).map_err(|error| self.fault("cannot read", &error))
    }

    /// Deletes a file below the location.
    pub(super) async fn remove_below(&self, path: &[&str]) -> Result<(), Fault> {
        self.remove(&self.key_below(path)).await
    }
}

/// A multipart upload. The object exists only once it is finished. If it is dropped before that, its parts are
/// removed.
pub(super) struct Upload {
    location: Location,
    /// `None` when it has ended.
    writer: Option<BufWriter>,
}

impl Upload {
    pub(super) async fn put(&mut self, bytes: Bytes) -> Result<(), Fault> {
        let Some(writer) = &mut self.writer else { return Err(Fault::bug("write to a file that is already closed")) };
        writer.put(bytes).await.map_err(|error| self.location.fault("cannot write to", &error))
    }

    pub(super) async fn finish(mut self) -> Result<(), Fault> {
        let Some(mut writer) = self.writer.take() else { return Ok(()) };
        writer.shutdown().await.map_err(|error| self.location.fault("cannot write to", &error))
    }

    /// Removes the parts that were written.
    pub(super) async fn abort(mut self) {
        if let Some(writer) = self.writer.take() {
            abort_upload(&self.location, writer).await;
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        // An object store keeps, and bills, the parts of an upload that was interrupted.
        if let Some(writer) = self.writer.take()
            && let Ok(runtime) = Handle::try_current()
        {
            let location = self.location.clone();
            runtime.spawn(async move { abort_upload(&location, writer).await });
        }
    }
}

async fn abort_upload(location: &Location, mut writer: BufWriter) {
    if let Err(error) = writer.abort().await {
        tracing::debug!(place = %location, %error, "cannot remove an incomplete backup");
    }
}
