//! Receives a snapshot: its head, its bytes, its end.
//!
//! The bytes go to a worker that writes them. The stream is read only as fast as the worker writes, and HTTP/2 passes that
//! backpressure on to the sender. If the stream breaks, stalls or is malformed the worker ends, and removes what it has written.
//! Only a complete and verified snapshot goes on to Raft.

use std::time::Duration;

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    proto::v1::{SnapshotChunk, snapshot_chunk::Part},
};
use meshstore_platform::{Executor, Signal, Step, Worker};
use meshstore_store::codec::DecodeError;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tonic::{Request, Status, Streaming};

use super::malformed;
use crate::{
    network::attempts::Attempts,
    types::{NodeId, position_of},
    wire::{self, SnapshotHead},
};

/// Where snapshots are received.
pub trait SnapshotReceiver: Send + Sync + 'static {
    /// A received snapshot, as the state machine installs it. If it is dropped instead, it is removed.
    type Data: Send + 'static;
    /// A snapshot that is being received.
    type Sink: SnapshotSink<Data = Self::Data>;

    /// Begins to receive.
    fn receive(&self) -> Result<Self::Sink, Fault>;
}

/// A snapshot that is being received. If it is dropped, it leaves nothing behind.
pub trait SnapshotSink: Send + 'static {
    /// The complete snapshot, as the state machine installs it.
    type Data;

    /// The next bytes. May block on files.
    ///
    /// Errors: they cannot be written, or are damaged.
    fn push(&mut self, bytes: &[u8]) -> Result<(), Fault>;
    /// Ends the snapshot: verifies that it is complete and matches its head, and makes it durable.
    ///
    /// Errors: as `push`, and if something is missing.
    fn finish(self, head: &SnapshotHead) -> Result<Self::Data, Fault>;
}

/// How many chunks may wait to be written.
const QUEUED_CHUNKS: usize = 4;
/// The key under which attempts are counted. It is the same for all senders, since the snapshot comes from the current leader.
const ANY_SENDER: NodeId = 0;
/// A sender that sends nothing for this long times out.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Receives one snapshot. `permit` is released when the snapshot is complete, or when its partial data is removed.
///
/// Errors: the status to return to the sender. The partial snapshot is discarded.
pub(super) async fn receive<R: SnapshotReceiver>(
    request: Request<Streaming<SnapshotChunk>>,
    receiver: &R,
    executor: &dyn Executor,
    permit: OwnedSemaphorePermit,
    attempts: &Attempts,
) -> Result<(SnapshotHead, R::Data), Status> {
    let mut stream = request.into_inner();
    let head = head(&mut stream, wire::open_snapshot).await?;
    if attempts.begin(ANY_SENDER) {
        tracing::info!(transfer = head.transfer, from = %head.vote, meta = %head.meta, "receiving a snapshot");
    }
    let received = match receiver.receive() {
        Ok(sink) => receive_data(&mut stream, &head, sink, executor, Some(permit)).await,
        Err(fault) => Err(not_stored(fault)),
    };
    match &received {
        Ok(_) => attempts.end(ANY_SENDER),
        Err(status) if attempts.fail(ANY_SENDER) => {
            tracing::warn!(transfer = head.transfer, %status, "this node needs a snapshot, but receiving it failed; \
                                                               it will be sent again");
        }
        Err(status) => tracing::debug!(transfer = head.transfer, %status, "receiving the snapshot failed"),
    }
    Ok((head, received?))
}

/// Receives one snapshot that this node requested.
///
/// Errors: the snapshot is incomplete or damaged, or cannot be written to the local disk.
pub async fn into_sink<S: SnapshotSink>(
    mut stream: Streaming<SnapshotChunk>,
    open: fn(&[u8]) -> Result<SnapshotHead, DecodeError>,
    sink: S,
    executor: &dyn Executor,
) -> Result<S::Data, Status>
where
    S::Data: Send + 'static,
{
    let head = head(&mut stream, open).await?;
    let position = head.meta.last_log_id.map(position_of).unwrap_or_default();
    tracing::info!(%position, "fetching a snapshot");
    receive_data(&mut stream, &head, sink, executor, None).await
}

async fn head(
    stream: &mut Streaming<SnapshotChunk>,
    open: fn(&[u8]) -> Result<SnapshotHead, DecodeError>,
) -> Result<SnapshotHead, Status> {
    match next(stream).await? {
        Some(Part::Head(head)) => open(&head).map_err(malformed),
        _ => Err(Status::invalid_argument("the stream must begin with the head of the snapshot")),
    }
}

async fn receive_data<S: SnapshotSink>(
    stream: &mut Streaming<SnapshotChunk>,
    head: &SnapshotHead,
    sink: S,
    executor: &dyn Executor,
    permit: Option<OwnedSemaphorePermit>,
) -> Result<S::Data, Status>
where
    S::Data: Send + 'static,
{
    let (chunks, outcome) = write_behind(sink, head.clone(), executor, permit);
    while let Some(part) = next(stream).await? {
        let Part::Data(data) = part else {
            return Err(Status::invalid_argument("the stream must have one head only"));
        };
        if !chunks.push(Piece::Data(data)).await {
            break;
        }
    }
    // If the worker has already failed this is not delivered, and the worker's response says why.
    chunks.push(Piece::End).await;
    match outcome.await {
        Ok(data) => data.map_err(not_stored),
        Err(_) => Err(Status::unavailable("this node is stopping")),
    }
}

/// The next message's part; `None` at the end of the stream. A reset stream is an error, not an end.
async fn next(stream: &mut Streaming<SnapshotChunk>) -> Result<Option<Part>, Status> {
    let message = tokio::time::timeout(STALL_TIMEOUT, stream.message()).await;
    let Some(chunk) =
        message.map_err(|_| Status::deadline_exceeded(format!("nothing came for {STALL_TIMEOUT:?}")))??
    else {
        return Ok(None);
    };
    chunk.part.map(Some).ok_or_else(|| Status::invalid_argument("an empty message"))
}

fn not_stored(fault: Fault) -> Status {
    Status::internal(format!("cannot receive the snapshot: {fault}"))
}

enum Piece {
    Data(Bytes),
    End,
}

/// The stream's end of the channel to the worker. If it is dropped before the end, the worker gives up.
struct ChunkSender {
    pieces: Option<mpsc::Sender<Piece>>,
    signal: Signal,
}

impl ChunkSender {
    /// Hands a piece to the worker, as soon as it has capacity; false if it has given up.
    async fn push(&self, piece: Piece) -> bool {
        let Some(pieces) = &self.pieces else { return false };
        let is_accepted = pieces.send(piece).await.is_ok();
        self.signal.raise();
        is_accepted
    }
}

impl Drop for ChunkSender {
    fn drop(&mut self) {
        // First the sender, then the signal: the worker must find the channel closed when it wakes.
        self.pieces = None;
        self.signal.raise();
    }
}

/// The channel for the worker's result.
type Outcome<S> = oneshot::Sender<Result<<S as SnapshotSink>::Data, Fault>>;

/// Starts the worker that writes.
fn write_behind<S: SnapshotSink>(
    sink: S,
    head: SnapshotHead,
    executor: &dyn Executor,
    permit: Option<OwnedSemaphorePermit>,
) -> (ChunkSender, oneshot::Receiver<Result<S::Data, Fault>>)
where
    S::Data: Send + 'static,
{
    let (sender, pieces) = mpsc::channel(QUEUED_CHUNKS);
    let (outcome, outcome_receiver) = oneshot::channel();
    let signal = Signal::default();
    let worker = WriteBehind { open: Some((sink, outcome)), head, pieces, _permit: permit };
    // The worker reports its result through `outcome`: a snapshot that cannot be received does not break the node.
    drop(executor.start("snapshot-writer", Box::new(worker), signal.clone()));
    (ChunkSender { pieces: Some(sender), signal }, outcome_receiver)
}

struct WriteBehind<S: SnapshotSink> {
    /// Dropped before `_permit`, so that no other snapshot begins while this one is still being removed.
    open: Option<(S, Outcome<S>)>,
    head: SnapshotHead,
    pieces: mpsc::Receiver<Piece>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl<S: SnapshotSink> Worker for WriteBehind<S>
where
    S::Data: Send + 'static,
{
    fn step(&mut self) -> Result<Step, Fault> {
        let Some((mut sink, outcome)) = self.open.take() else { return Ok(Step::Done) };
        match self.pieces.try_recv() {
            Ok(Piece::Data(bytes)) => match sink.push(&bytes) {
                Ok(()) => {
                    self.open = Some((sink, outcome));
                    return Ok(Step::Again);
                }
                Err(fault) => {
                    drop(sink);
                    self.pieces.close();
                    // This send and the one below fail only if nobody is waiting for the result.
                    let _ = outcome.send(Err(fault));
                }
            },
            Ok(Piece::End) => {
                let _ = outcome.send(sink.finish(&self.head));
            }
            Err(mpsc::error::TryRecvError::Empty) => {
                self.open = Some((sink, outcome));
                return Ok(Step::Wait);
            }
            Err(mpsc::error::TryRecvError::Disconnected) => {}
        }
        Ok(Step::Done)
    }
}
