//! The cache file of an engine: a CRC-32C checksum, followed by a `GraphCache` message (`presence.proto`).
//!
//! It is replaced by a rename, and not synced: after a crash of the machine it may be stale or corrupt, and both cases are handled.

use std::{
    fs, io,
    path::PathBuf,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use meshstore_api::{
    model::{millis, presence::Graph, service::NodeServices},
    proto::{
        ReadResponse,
        convert::{expected, list},
        v1,
    },
};
use prost::Message;

use super::replica::Snapshot;

#[derive(Clone, Debug)]
pub(super) struct CacheFile {
    pub(super) path: PathBuf,
    pub(super) mesh: String,
    pub(super) node: String,
}

impl CacheFile {
    /// Reads and verifies the file; `None` if it does not exist.
    pub(super) fn read(&self) -> io::Result<Option<Snapshot>> {
        let bytes = match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        let checked = bytes.split_first_chunk().filter(|(sum, rest)| u32::from_be_bytes(**sum) == crc32c::crc32c(rest));
        let (_, message) = checked.ok_or_else(|| io::Error::other("it is damaged"))?;
        let v1::GraphCache { mesh, node, confirmed_at_ms, graph, services } = v1::GraphCache::decode(message)?;
        let graph =
            expected("graph", graph).and_then(Graph::try_from).map_err(|_| io::Error::other("it is damaged"))?;
        if mesh != self.mesh || node != self.node {
            return Err(io::Error::other(format!("it belongs to node {node:?} of mesh {mesh:?}")));
        }
        let services: Vec<NodeServices> = list::try_convert("services", services).map_err(io::Error::other)?;
        Ok(Some(Snapshot {
            graph: Arc::new(graph),
            services: Arc::new(services.into_iter().map(|node| (node.node_id.clone(), node)).collect()),
            confirmed_at: UNIX_EPOCH.checked_add(Duration::from_millis(confirmed_at_ms)).unwrap_or(UNIX_EPOCH),
        }))
    }

    pub(super) fn write(&self, Snapshot { graph, services, confirmed_at }: &Snapshot) -> io::Result<()> {
        let header = v1::ReadHeader { revision: graph.revision, ..Default::default() };
        let cache = v1::GraphCache {
            mesh: self.mesh.clone(),
            node: self.node.clone(),
            confirmed_at_ms: millis(confirmed_at.duration_since(UNIX_EPOCH).unwrap_or_default()),
            graph: Some(ReadResponse::with_header(header, Graph::clone(graph))),
            services: services.values().cloned().map(Into::into).collect(),
        };
        let message = cache.encode_to_vec();
        let mut temporary = self.path.clone().into_os_string();
        temporary.push(".tmp");
        fs::write(&temporary, [&crc32c::crc32c(&message).to_be_bytes(), message.as_slice()].concat())?;
        fs::rename(&temporary, &self.path)
    }
}
