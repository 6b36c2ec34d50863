//! Archives of documents that were deleted because their retention was over.
//!
//! They are in the backup location, as `archive/CLUSTER/COLLECTION/NAME.jsonl.zst`: one document on each line, as
//! `meshstore doc insert` takes it, compressed, with a checksum that every zstd verifies, and encrypted for the recipients of
//! backups. A file is written atomically, and needs no other file to be read. So whoever has the files has the documents.

use std::{
    collections::BTreeMap,
    io::{self, Read, Write},
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use meshstore_api::{
    Error,
    error::{Cause, Fault},
    model::{insight::Archive, json},
};
use meshstore_platform::{Disk, Environment, config::Config};
use ulid::Ulid;

use super::{
    Key, Location, Recipients, Sealing,
    encryption::open,
    remote::{ReadOnly, ReadOnlyFile, fill},
};

/// The directory of the archives, in the backup location.
const DIRECTORY: &str = "archive";
/// The extension of their files.
const EXTENSION: &str = ".jsonl.zst";
/// The compression level, as for backups: they are written once and seldom read.
const LEVEL: i32 = 3;
/// Maximum bytes of documents that are read from one file. No file has more.
const DOCUMENTS_BYTES: u64 = 1 << 30;
/// Maximum number of archives in one listing.
const MAX_LISTED: usize = 1_000;

/// Where a node keeps archives. Cheap to clone.
#[derive(Clone)]
pub struct Archives {
    disk: Arc<dyn Disk>,
    location: String,
    recipients: Recipients,
}

/// The archives of one collection of one cluster.
#[derive(Clone, Copy, Debug)]
pub struct Series<'n> {
    /// The first eight hex digits of the cluster's id.
    pub cluster: &'n str,
    /// `service.collection`.
    pub collection: &'n str,
}

impl Series<'_> {
    fn path<'p>(&'p self, file: &'p str) -> [&'p str; 4] {
        [DIRECTORY, self.cluster, self.collection, file]
    }
}

/// Reads the name of an archive, `ULID-DOCUMENTS`; `None` if it is not such a name.
fn parse(name: &str) -> Option<Archive> {
    let (id, documents) = name.split_once('-')?;
    let documents = Some(documents).filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()))?.parse().ok()?;
    let at_ms = Ulid::from_string(id).ok()?.timestamp_ms();
    Some(Archive { name: name.into(), at_ms, documents, bytes: 0 })
}

impl Archives {
    /// The archives in the configured backup location; `None` if there is none. Errors: a public key is invalid.
    pub fn new(environment: &Environment, config: &Config) -> Result<Option<Self>, Fault> {
        let Some(backup) = &config.cluster.backup else { return Ok(None) };
        let recipients = Recipients::parse(&backup.recipients)?;
        Ok(Some(Self { disk: Arc::clone(&environment.disk), location: backup.place.clone(), recipients }))
    }

    /// Opens the location that archives share with the backups.
    pub(crate) fn open(&self) -> Result<Location, Fault> {
        Location::make(&self.disk, &self.location)
    }

    /// Writes documents, grouped by collection, each as a line of JSON. When this returns they are durable. Returns the
    /// collections and names of the new archives. If it fails, nothing is left.
    ///
    /// The names are made from `now_ms` and `random`.
    pub async fn create(
        &self,
        cluster: &str,
        now_ms: u64,
        random: u128,
        documents: BTreeMap<String, Vec<String>>,
    ) -> Result<Vec<(String, String)>, Fault> {
        let location = self.open()?;
        let id = Ulid::from_parts(now_ms, random);
        let mut written = Vec::new();
        for (collection, lines) in documents {
            let name = format!("{id}-{}", lines.len());
            let recipients = self.recipients.clone();
            let put = async {
                let sealed = tokio::task::spawn_blocking(move || encode_file(&lines, &recipients)).await;
                let sealed = sealed.map_err(|error| Fault::new(format!("compressing panicked: {error}")))??;
                let series = Series { cluster, collection: &collection };
                location.put_below(&series.path(&format!("{name}{EXTENSION}")), sealed).await
            };
            if let Err(fault) = put.await {
                self.remove(cluster, &written).await;
                return Err(fault);
            }
            written.push((collection, name));
        }
        Ok(written)
    }

    /// The archives of a collection whose names sort after `after`, in order, up to a thousand.
    ///
    /// Errors: `Unavailable` if the location cannot be read. The node itself is healthy.
    pub async fn list(&self, series: Series<'_>, after: &str) -> Result<Vec<Archive>, Error> {
        let [directory, cluster, collection, _] = series.path("");
        let files = async { self.open()?.list_below(&[directory, cluster, collection]).await };
        let files = files.await.map_err(|fault| unavailable(&fault))?;
        let archive = |(file, bytes): (String, u64)| Some(Archive { bytes, ..parse(file.strip_suffix(EXTENSION)?)? });
        let mut archives: Vec<Archive> =
            files.into_iter().filter_map(archive).filter(|one| one.name.as_str() > after).collect();
        archives.sort();
        archives.truncate(MAX_LISTED);
        Ok(archives)
    }

    /// Up to `max_bytes` bytes of an archive's file, from `offset` on, and the file's length; `None` if there is no such archive.
    ///
    /// Errors: those of [`list`](Self::list).
    pub async fn read_range(
        &self,
        series: Series<'_>,
        name: &str,
        offset: u64,
        max_bytes: u64,
    ) -> Result<Option<(Bytes, u64)>, Error> {
        if parse(name).is_none() {
            return Ok(None);
        }
        let file = format!("{name}{EXTENSION}");
        let part = async { self.open()?.read_below(&series.path(&file), offset, max_bytes).await };
        part.await.map_err(|fault| unavailable(&fault))
    }

    /// Removes archives whose documents were all left undeleted. An archive that cannot be removed only wastes space.
    pub(super) async fn remove(&self, cluster: &str, written: &[(String, String)]) {
        for (collection, name) in written {
            let series = Series { cluster, collection };
            let file = format!("{name}{EXTENSION}");
            if let Err(fault) = async { self.open()?.remove_below(&series.path(&file)).await }.await {
                tracing::debug!(%fault, "cannot remove an archive whose documents were not deleted");
            }
        }
    }
}

/// The error if the location cannot be read.
fn unavailable(fault: &Fault) -> Error {
    Error::unavailable(Cause::Other, format!("the archives cannot be read: {fault}"))
}

/// Compresses these lines into an archive file, and encrypts it if there are recipients.
fn encode_file(lines: &[String], recipients: &Recipients) -> Result<Bytes, Fault> {
    let compressed = || -> io::Result<Vec<u8>> {
        let mut encoder = zstd::stream::Encoder::new(Vec::new(), LEVEL)?;
        encoder.include_checksum(true)?;
        for line in lines {
            encoder.write_all(json::one_line(line).as_bytes())?;
            encoder.write_all(b"\n")?;
        }
        encoder.finish()
    };
    let compressed = compressed().map_err(|error| Fault::bug(format!("compressing in memory failed: {error}")))?;
    let mut sealing = Sealing::begin(recipients)?;
    let front = sealing.push(compressed.into())?;
    Ok([front, sealing.finish()?].concat().into())
}

/// Opens the file of an archive: lines of JSON.
///
/// Errors: it is damaged; it is encrypted, and `key` does not open it.
pub fn documents(name: &str, file: Bytes, key: Option<&Key>) -> Result<String, Fault> {
    let damaged = |error: &dyn std::fmt::Display| Fault::damage(format!("the archive {name} is damaged: {error}"));
    let opened = open(Box::new(ReadOnlyFile(InMemory(file))), Path::new(name), key)?;
    let length = usize::try_from(opened.len().map_err(|error| damaged(&error))?).unwrap_or(usize::MAX);
    let mut compressed = vec![0; length];
    opened.read_at(&mut compressed, 0).map_err(|error| damaged(&error))?;
    let mut text = String::new();
    let decoder = zstd::stream::Decoder::new(compressed.as_slice());
    let decoder = decoder.map_err(|error| damaged(&error))?;
    decoder.take(DOCUMENTS_BYTES).read_to_string(&mut text).map_err(|error| damaged(&error))?;
    Ok(text)
}

/// A file that was fetched.
struct InMemory(Bytes);

impl ReadOnly for InMemory {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut rest = self.0.get(usize::try_from(offset).unwrap_or(usize::MAX)..).unwrap_or_default();
        fill(buffer, |part| rest.read(part))
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_archive_round_trips_and_damage_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let location = directory.path().join("kept").display().to_string();
        let archives = Archives { disk: Environment::real().disk, location, recipients: Recipients::default() };
        let series = Series { cluster: "0123abcd", collection: "shop.events" };
        assert_eq!(archives.list(series, "").await.unwrap(), []);
        let lines: Vec<String> = (0..1_000).map(|n| format!("{{\"_id\":\"{n}\"}}")).collect();
        let more =
            BTreeMap::from([("shop.events".to_owned(), lines.clone()), ("shop.other".into(), vec!["{\r\n}".into()])]);
        let written = archives.create(series.cluster, 5, 7, more).await.unwrap();
        assert_eq!(written.len(), 2);
        let listed = archives.list(series, "").await.unwrap();
        let [Archive { name, at_ms: 5, documents: 1_000, bytes }] = listed.as_slice() else { panic!("{listed:?}") };
        assert_eq!(archives.list(series, name).await.unwrap(), []);
        let (front, length) = archives.read_range(series, name, 0, 10).await.unwrap().unwrap();
        assert_eq!((front.len(), length), (10, *bytes));
        let (rest, _) = archives.read_range(series, name, 10, u64::MAX).await.unwrap().unwrap();
        let file = [front, rest].concat();
        assert_eq!(documents(name, file.clone().into(), None).unwrap().lines().collect::<Vec<_>>(), lines);
        for at in [8, file.len() / 2, file.len() - 1] {
            let mut damaged = file.clone();
            damaged[at] ^= 0x10;
            assert!(documents(name, damaged.into(), None).is_err(), "byte {at}");
        }
        assert!(documents(name, file[..file.len() - 1].to_vec().into(), None).is_err());
        for invalid_name in ["", "..", "../x", "01-1", "01ARZ3NDEKTSV4RRFFQ69G5FAV", "01ARZ3NDEKTSV4RRFFQ69G5FAV-x"] {
            assert!(archives.read_range(series, invalid_name, 0, 10).await.unwrap().is_none(), "{invalid_name}");
        }
        assert!(archives.read_range(series, "01ARZ3NDEKTSV4RRFFQ69G5FAV-1", 0, 10).await.unwrap().is_none());
        archives.remove(series.cluster, &written[..1]).await;
        assert_eq!(archives.list(series, "").await.unwrap(), []);
        // A document that is written over several lines becomes one line.
        let other = Series { collection: "shop.other", ..series };
        let (file, _) = archives.read_range(other, &written[1].1, 0, u64::MAX).await.unwrap().unwrap();
        assert_eq!(documents("other", file, None).unwrap(), "{  }\n");
    }
}
