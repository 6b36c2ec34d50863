//! Writes a backup into a location while the node is still making it.

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use meshstore_api::error::Fault;
use meshstore_node::backup::Contents;
use xxhash_rust::xxh3::Xxh3;

use super::{Description, Location, Name, Recipients, Sealing, location::Upload};

/// Writes a backup that comes in pieces, of about `estimated_bytes` in all, encrypted for `recipients`. When this returns the
/// backup is in the location. If this fails, or is dropped, it is not.
///
/// Errors: the pieces are not a complete backup; the location cannot be written to.
pub async fn upload<E: std::fmt::Display>(
    location: &Location,
    recipients: &Recipients,
    now_ms: u64,
    estimated_bytes: u64,
    mut pieces: impl Stream<Item = Result<Bytes, E>> + Unpin,
) -> Result<(Name, Description), Fault> {
    let (contents, prefix) = read_header(&mut pieces).await?;
    let name = Name::new(now_ms, contents.revision, contents.cluster)?;
    let mut file = HashingUpload { upload: location.write(&name, estimated_bytes), hash: Xxh3::new(), bytes: 0 };
    let mut sealing = Sealing::begin(recipients)?;
    let written = async {
        file.push(sealing.push(prefix)?).await?;
        while let Some(piece) = pieces.next().await {
            file.push(sealing.push(piece.map_err(|error| interrupted(&error))?)?).await?;
        }
        file.push(sealing.finish()?).await
    };
    let written = written.await;
    let HashingUpload { upload, hash, bytes } = file;
    if let Err(fault) = written {
        upload.abort().await;
        return Err(fault);
    }
    upload.finish().await?;
    let description = Description::new(&contents, bytes, hash.digest128(), recipients.names());
    location.complete(&name, &description).await?;
    Ok((name, description))
}

fn interrupted(error: &dyn std::fmt::Display) -> Fault {
    Fault::new(format!("the backup was interrupted: {error}"))
}

/// Reads a backup's table of contents from its first pieces. Returns these pieces, too.
async fn read_header<E: std::fmt::Display>(
    pieces: &mut (impl Stream<Item = Result<Bytes, E>> + Unpin),
) -> Result<(Contents, Bytes), Fault> {
    let mut prefix = BytesMut::new();
    while let Some(piece) = pieces.next().await {
        prefix.extend_from_slice(&piece.map_err(|error| interrupted(&error))?);
        if let Some(contents) = Contents::front(&prefix)? {
            return Ok((contents, prefix.freeze()));
        }
    }
    Err(interrupted(&"it ended before any data came"))
}

struct HashingUpload {
    upload: Upload,
    hash: Xxh3,
    bytes: u64,
}

impl HashingUpload {
    async fn push(&mut self, bytes: Bytes) -> Result<(), Fault> {
        self.hash.update(&bytes);
        self.bytes += bytes.len() as u64;
        self.upload.put(bytes).await
    }
}
