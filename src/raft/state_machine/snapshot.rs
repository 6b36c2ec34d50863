//! Snapshots in transfer between nodes: storage's files behind the traits of `network` (sending) and `peer` (receiving).

use std::sync::Arc;

use bytes::Bytes;
use meshstore_api::error::Fault;
use meshstore_store::{Incoming, Store};

use super::SnapshotData;
use crate::{
    network::snapshot::{SnapshotReader, SnapshotSource},
    peer::{SnapshotReceiver, SnapshotSink},
    types::position_of,
    wire::SnapshotHead,
};

impl SnapshotSource for SnapshotData {
    fn reader(self) -> Result<Box<dyn SnapshotReader>, Fault> {
        match self {
            Self::Outgoing(snapshot) => Ok(Box::new(Pieces(snapshot.reader()?.yielding()))),
            Self::Incoming(_) => Err(Fault::bug("a snapshot that is being received cannot be sent")),
        }
    }
}

/// The bytes of a snapshot's files, in pieces.
pub struct Pieces(meshstore_store::SnapshotReader);

impl Pieces {
    /// Reads these files.
    ///
    /// Errors: a file cannot be read.
    pub fn of(files: &meshstore_store::Snapshot) -> Result<Self, Fault> {
        files.reader().map(Self)
    }
}

impl SnapshotReader for Pieces {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, Fault> {
        self.0.next().transpose()
    }

    fn check_space(&self) -> Result<(), Fault> {
        self.0.check_space()
    }
}

/// Receives snapshots into a store.
pub struct Receiver {
    store: Store,
    /// Called with a fault, such as a failed sync, which stops the node.
    fault: Arc<dyn Fn(Fault) + Send + Sync>,
}

impl Receiver {
    /// Receives into this store.
    pub fn new(store: Store, fault: Arc<dyn Fn(Fault) + Send + Sync>) -> Self {
        Self { store, fault }
    }
}

impl SnapshotReceiver for Receiver {
    type Data = SnapshotData;
    type Sink = Sink;

    fn receive(&self) -> Result<Sink, Fault> {
        Ok(Sink { incoming: self.store.receive()?, fault: Arc::clone(&self.fault) })
    }
}

/// A snapshot that is being received into a store.
pub struct Sink {
    incoming: Incoming,
    fault: Arc<dyn Fn(Fault) + Send + Sync>,
}

impl SnapshotSink for Sink {
    type Data = SnapshotData;

    fn push(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.incoming.push(bytes).inspect_err(|fault| {
            if fault.asks_for_rebuild() {
                (self.fault)(fault.clone());
            }
        })
    }

    fn finish(self, head: &SnapshotHead) -> Result<SnapshotData, Fault> {
        let received = self.incoming.finish().map_err(|error| match error {
            meshstore_store::ReceiveError::Refused(_) => Fault::new(error.to_string()),
            // The disk is full: there may be space when the leader sends the snapshot again.
            meshstore_store::ReceiveError::Fault(fault) if fault.is_full() => fault,
            // Stops the node, or else the leader would send the snapshot again and again to a disk that has failed.
            meshstore_store::ReceiveError::Fault(fault) => {
                (self.fault)(fault.clone());
                fault
            }
        })?;
        let announced = head.meta.last_log_id.map(position_of);
        let found = received.checkpoint().position;
        if announced != Some(found) {
            return Err(Fault::new(format!("the snapshot reaches {found}, but was announced as {announced:?}")));
        }
        Ok(SnapshotData::Incoming(received))
    }
}
