//! The cache file of an engine: a CRC-32C checksum, followed by a `GraphCache` message (`presence.proto`).
//!
//! The path may name another file by mistake. So a file is read or replaced only if it is empty or begins like a cache. It is
//! replaced by a rename after a sync, so that a crash of the machine cannot make it unrecognisable.
//!
//! While the content stays the same, only the time of its last confirmation is written, to a second file of 12 bytes. That file is not
//! synced: if it is lost or belongs to other content, the graph only seems older than it is.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use meshstore_api::{
    Error, Result,
    model::{millis, presence::Graph, service::NodeServices},
    proto::{
        ReadResponse,
        convert::{expected, list},
        v1,
    },
};
use prost::Message;

use super::replica::Snapshot;

/// Enough bytes for the checksum and the names of the mesh and the node.
const HEAD_BYTES: u64 = 1_024;
/// The protobuf tags of the fields `mesh`, `node` and `confirmed_at_ms`, with which every cache begins.
const MESH_TAG: u8 = 0x0a;
const NODE_TAG: u8 = 0x12;
const TIME_TAG: u8 = 0x18;
const TEMPORARY_SUFFIX: &str = ".meshstore-tmp";
const CONFIRMATION_SUFFIX: &str = ".meshstore-confirmed";

#[derive(Clone, Debug)]
pub(super) struct CacheFile {
    pub(super) path: PathBuf,
    pub(super) mesh: String,
    pub(super) node: String,
}

/// What a cache file holds.
#[derive(Debug)]
pub(super) struct Saved {
    snapshot: Snapshot,
    checksum: [u8; 4],
}

impl CacheFile {
    /// Checks that the path is free for a cache. Errors: `InvalidArgument`.
    pub(super) fn check(&self) -> Result<()> {
        self.check_replaceable().map_err(|error| {
            let rule = format!("must name a new file or an engine's cache, but {error}; choose another path");
            Error::invalid("cache", self.path.display().to_string(), rule)
        })
    }

    fn check_replaceable(&self) -> io::Result<()> {
        let metadata = match fs::metadata(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            metadata => metadata?,
        };
        if !metadata.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut head = Vec::new();
        File::open(&self.path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
        if head.is_empty() || begins_like_cache(&head) { Ok(()) } else { Err(io::Error::other("it holds other data")) }
    }

    /// Reads and verifies a file that has passed [`check`](Self::check); `None` if it does not exist.
    pub(super) fn read(&self) -> io::Result<Option<Snapshot>> {
        let bytes = match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        let checked = bytes.split_first_chunk().filter(|(sum, rest)| u32::from_be_bytes(**sum) == crc32c::crc32c(rest));
        let (checksum, message) = checked.ok_or_else(|| io::Error::other("it is damaged"))?;
        let v1::GraphCache { mesh, node, confirmed_at_ms, graph, services } = v1::GraphCache::decode(message)?;
        let graph =
            expected("graph", graph).and_then(Graph::try_from).map_err(|_| io::Error::other("it is damaged"))?;
        if mesh != self.mesh || node != self.node {
            return Err(io::Error::other(format!("it belongs to node {node:?} of mesh {mesh:?}")));
        }
        let services: Vec<NodeServices> = list::try_convert("services", services).map_err(io::Error::other)?;
        let confirmed_at_ms = confirmed_at_ms.max(self.read_confirmation(checksum).unwrap_or_default());
        Ok(Some(Snapshot {
            graph: Arc::new(graph),
            services: Arc::new(services.into_iter().map(|node| (node.node_id.clone(), node)).collect()),
            confirmed_at: UNIX_EPOCH.checked_add(Duration::from_millis(confirmed_at_ms)).unwrap_or(UNIX_EPOCH),
        }))
    }

    /// When the content with this checksum was last confirmed, in milliseconds since 1970.
    fn read_confirmation(&self, checksum: &[u8]) -> Option<u64> {
        let bytes = fs::read(self.sibling(CONFIRMATION_SUFFIX)).ok()?;
        bytes.strip_prefix(checksum)?.try_into().ok().map(u64::from_be_bytes)
    }

    /// Saves a snapshot. If the file already has its content, only the time is written.
    pub(super) fn save(&self, snapshot: Snapshot, previous: Option<Saved>) -> io::Result<Saved> {
        let checksum = match previous.filter(|saved| saved.snapshot.has_content_of(&snapshot) && self.path.exists()) {
            Some(Saved { checksum, .. }) => {
                let confirmation = [checksum.as_slice(), &since_1970_ms(snapshot.confirmed_at).to_be_bytes()].concat();
                open_private(&self.sibling(CONFIRMATION_SUFFIX), false)?.write_all(&confirmation)?;
                checksum
            }
            None => self.write(&snapshot)?,
        };
        Ok(Saved { snapshot, checksum })
    }

    /// Replaces the file, and returns its checksum.
    fn write(&self, Snapshot { graph, services, confirmed_at }: &Snapshot) -> io::Result<[u8; 4]> {
        let header = v1::ReadHeader { revision: graph.revision, ..Default::default() };
        let cache = v1::GraphCache {
            mesh: self.mesh.clone(),
            node: self.node.clone(),
            // Protobuf omits a field that is 0, but the file is recognised by this one.
            confirmed_at_ms: since_1970_ms(*confirmed_at).max(1),
            graph: Some(ReadResponse::with_header(header, Graph::clone(graph))),
            services: services.values().cloned().map(Into::into).collect(),
        };
        let message = cache.encode_to_vec();
        self.check_replaceable()?;
        let checksum = crc32c::crc32c(&message).to_be_bytes();
        let temporary = self.sibling(TEMPORARY_SUFFIX);
        let mut file = open_private(&temporary, true)?;
        file.write_all(&[&checksum, message.as_slice()].concat())?;
        file.sync_data()?;
        fs::rename(&temporary, &self.path)?;
        Ok(checksum)
    }

    fn sibling(&self, suffix: &str) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(suffix);
        path.into()
    }
}

fn open_private(path: &Path, truncate: bool) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.write(true).create(true).truncate(truncate).open(path)
}

fn since_1970_ms(time: SystemTime) -> u64 {
    millis(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn begins_like_cache(head: &[u8]) -> bool {
    let message = head.get(size_of::<u32>()..);
    let after_mesh = message.and_then(|message| skip_name(message, MESH_TAG));
    let after_node = after_mesh.and_then(|rest| skip_name(rest, NODE_TAG));
    after_node.is_some_and(|rest| rest.first() == Some(&TIME_TAG))
}

/// The bytes after a string field; `None` unless they begin with a whole field that has this tag.
fn skip_name(bytes: &[u8], tag: u8) -> Option<&[u8]> {
    let mut rest = bytes.strip_prefix(&[tag])?;
    let length = prost::decode_length_delimiter(&mut rest).ok()?;
    rest.get(length..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_or_empty_file_or_a_cache_may_be_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let cache = CacheFile { path: directory.path().join("a.graph"), mesh: "lab".into(), node: "a".into() };
        cache.check().unwrap();

        let other =
            v1::GraphCache { mesh: "m".repeat(255), node: "n".repeat(255), confirmed_at_ms: 1, ..Default::default() };
        for content in [Vec::new(), [vec![0; 4], other.encode_to_vec()].concat()] {
            fs::write(&cache.path, content).unwrap();
            cache.check().unwrap();
        }
        for content in ["x", "mesh\n\nname: lab, and more than ten bytes"] {
            fs::write(&cache.path, content).unwrap();
            assert!(
                matches!(cache.check(), Err(Error::InvalidArgument { field, .. }) if field == "cache"),
                "{content}"
            );
        }
        CacheFile { path: directory.path().into(), ..cache }.check().unwrap_err();
    }
}
