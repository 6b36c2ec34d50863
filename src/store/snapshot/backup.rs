//! A backup: the complete state as of one revision, in a single base file.

use std::path::Path;

use meshstore_api::error::Fault;
use meshstore_platform::disk::File;

use crate::{
    checkpoint::Checkpoint,
    codec,
    files::format::{self, FileKind, Reader},
    index::engine::Pair,
    integrity::Auditor,
};

/// What a backup contains.
#[derive(Clone, Debug)]
pub struct Backup {
    /// Id of the cluster that it was taken from.
    pub cluster: u128,
    /// The checkpoint whose state it holds.
    pub checkpoint: Checkpoint,
    /// Number of pairs: records, and entries derived from them.
    pub pairs: u64,
    /// The file's length, in bytes.
    pub bytes: u64,
}

impl Backup {
    /// Reads a backup completely and verifies checksums, order, counts and the accounts of the core. Takes as long as reading the
    /// file.
    ///
    /// Errors: the file is not a backup, or is damaged; the fault names file and offset.
    pub fn inspect(file: Box<dyn File>, path: &Path, auditor: &dyn Auditor) -> Result<Self, Fault> {
        let mut reader = Reader::of(file, path)?;
        let (checkpoint, pairs) = verify_base(&mut reader, auditor)?
            .map_err(|difference| Fault::damage(format!("{} is not a valid backup: {difference}", path.display())))?;
        Ok(Self { cluster: reader.header().cluster, checkpoint, pairs, bytes: reader.length() })
    }

    /// Opens a backup to be read once. Returns its cluster, its checkpoint and its pairs. The pairs are verified only when the
    /// iterator has ended without an error.
    ///
    /// Errors: the file is not a backup, or its header is damaged.
    pub fn open(
        file: Box<dyn File>,
        path: &Path,
    ) -> Result<(u128, Checkpoint, impl Iterator<Item = Result<Pair, Fault>> + use<>), Fault> {
        let reader = Reader::of(file, path)?;
        let header = reader.header();
        if header.kind != FileKind::Base {
            return Err(Fault::damage(format!("{} is not a valid backup: it is not a base", path.display())));
        }
        Ok((header.cluster, header.checkpoint.clone(), reader))
    }

    /// Reads the cluster and the checkpoint from the first bytes of a backup; `None` if more bytes are needed.
    ///
    /// Errors: the bytes are not the beginning of a backup.
    pub fn front(bytes: &[u8]) -> Result<Option<(u128, Checkpoint)>, codec::DecodeError> {
        let Some(length) = codec::sealed_len(bytes) else {
            let is_foreign = bytes.len() >= codec::HEADER_BYTES;
            return if is_foreign {
                Err(codec::DecodeError::Payload("no envelope begins here".into()))
            } else {
                Ok(None)
            };
        };
        let Some(sealed) = bytes.get(..length) else { return Ok(None) };
        let header = format::decode_front(sealed)?;
        Ok(Some((header.cluster, header.checkpoint)))
    }
}

/// Reads a base completely. Returns its checkpoint and number of pairs, or how it differs from its recorded totals.
fn verify_base(reader: &mut Reader, auditor: &dyn Auditor) -> Result<Result<(Checkpoint, u64), String>, Fault> {
    if reader.header().kind != FileKind::Base {
        return Ok(Err("it is not a base".into()));
    }
    let checkpoint = reader.header().checkpoint.clone();
    let integrity_check = auditor.begin(&checkpoint.meta)?;
    for pair in &mut *reader {
        if let (key, Some(value)) = pair?
            && integrity_check.is_live(&key)
        {
            integrity_check.count(&key, &value)?;
        }
    }
    let (pairs, _) = reader.counts();
    Ok(integrity_check.finish().map(|()| (checkpoint, pairs)))
}
