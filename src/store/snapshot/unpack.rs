//! Turns the bytes of a snapshot, which is one base file with large blocks, into [parts](crate::files::parts) while they arrive.
//! So receiving needs space for one copy of the data, and nothing has to be rewritten afterwards.

use std::{path::Path, sync::Arc};

use meshstore_api::error::Fault;

use super::receive::ReceiveError;
use crate::{
    checkpoint::Checkpoint,
    files::{
        Source,
        format::{Decoder, FileKind, Reader},
        parts::{Destination, NewPart, PartWriter},
        scrub::Scrub,
    },
    integrity::Auditor,
    pace::Progress,
};

/// The name of the received bytes in error messages.
const NAME: &str = "the received file";

/// Unpacks one snapshot. Dropping it removes all that it has written.
pub(crate) struct Unpacker {
    destination: Destination,
    part_bytes: u64,
    decoder: Decoder,
    /// `None` before the header has arrived, and after an error.
    writer: Option<PartWriter>,
    error: Option<ReceiveError>,
}

impl Unpacker {
    pub(crate) fn new(destination: Destination, part_bytes: u64) -> Self {
        Self { destination, part_bytes, decoder: Decoder::new(Path::new(NAME)), writer: None, error: None }
    }

    /// Unpacks the next bytes. Errors: the disk is full. Other errors are deferred to [`Unpacker::finish`], whose
    /// callers distinguish a bad snapshot from a failed disk; bytes pushed in the meantime are ignored.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        if self.error.is_none()
            && let Err(error) = self.unpack(bytes)
        {
            self.writer = None;
            self.error = Some(error);
        }
        match &self.error {
            Some(ReceiveError::Fault(fault)) if fault.is_full() => Err(fault.clone()),
            _ => Ok(()),
        }
    }

    fn unpack(&mut self, bytes: &[u8]) -> Result<(), ReceiveError> {
        self.decoder.push(bytes).map_err(refused)?;
        let Some(header) = self.decoder.header() else { return Ok(()) };
        let cluster = self.destination.cluster;
        if header.cluster != cluster {
            let reason = format!("it belongs to cluster {:032x}, this node to {cluster:032x}", header.cluster);
            return Err(ReceiveError::Refused(reason));
        }
        if header.kind != FileKind::Base {
            return Err(ReceiveError::Refused("it is not a base".into()));
        }
        let writer = self.writer.get_or_insert_with(|| {
            let checkpoint = Arc::new(header.checkpoint.clone());
            PartWriter::new(self.destination.clone(), checkpoint, FileKind::Base, self.part_bytes)
        });
        while let Some((key, value)) = self.decoder.next_pair().map_err(refused)? {
            // The decoder refuses a tombstone in a base.
            writer.push(&key, &value.unwrap_or_default())?;
        }
        Ok(())
    }

    /// The checkpoint of the snapshot, once its header has arrived.
    pub(crate) fn checkpoint(&self) -> Option<&Checkpoint> {
        self.decoder.header().map(|header| &header.checkpoint)
    }

    /// Removes what was written, and makes this fault the result.
    pub(crate) fn abort(&mut self, fault: Fault) {
        self.writer = None;
        self.error = Some(fault.into());
    }

    /// The approximate number of bytes on disk so far.
    pub(crate) fn written(&self) -> u64 {
        self.writer.as_ref().map_or(0, PartWriter::written)
    }

    /// Syncs the last part and [verifies](verify) all of them.
    pub(crate) fn finish(self, auditor: &dyn Auditor) -> Result<(Checkpoint, Vec<NewPart>), ReceiveError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        let checkpoint = self.decoder.finish().map_err(refused)?.checkpoint;
        let writer = self.writer.ok_or_else(|| Fault::bug("a complete snapshot without a header"))?;
        let parts = writer.finish_with_checkpoint()?;
        verify(&self.destination, &parts, &checkpoint, auditor)?;
        Ok((checkpoint, parts))
    }
}

/// Reads a new base back, and verifies checksums, counts, order and the accounts of the core.
pub(crate) fn verify(
    destination: &Destination,
    parts: &[NewPart],
    checkpoint: &Checkpoint,
    auditor: &dyn Auditor,
) -> Result<(), ReceiveError> {
    if !parts.is_sorted_by(|one, next| one.file.map.last_key() < next.file.map.first_key()) {
        return Err(ReceiveError::Refused("keys are out of order".into()));
    }
    let pairs = parts.iter().flat_map(|part| -> Source {
        match Reader::open(&destination.disk, part.path(), destination.cluster) {
            Ok(reader) => Box::new(reader),
            Err(fault) => Box::new(std::iter::once(Err(fault))),
        }
    });
    let mut scrub = Scrub::begin([pairs], checkpoint, auditor).map_err(refused)?;
    while scrub.step().map_err(refused)? == Progress::Unfinished {}
    scrub.compare().map_err(ReceiveError::Refused)
}

fn refused(fault: Fault) -> ReceiveError {
    ReceiveError::Refused(fault.to_string())
}
