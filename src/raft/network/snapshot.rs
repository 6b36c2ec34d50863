//! Sends a snapshot: first its head, then its bytes in chunks. Then waits until it is installed.
//!
//! A worker reads a few chunks ahead; HTTP/2 takes one when the receiver has capacity. There is no deadline for the whole
//! transfer, only for the time without progress. If the transfer ends early for whatever reason, the call is dropped. The
//! receiver sees that as a reset stream, never as a complete one.

#![expect(clippy::result_large_err, reason = "they are openraft's own errors")]

use std::{future::Future, time::Duration};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use meshstore_api::{
    error::Fault,
    limits,
    proto::v1::{SnapshotChunk, snapshot_chunk::Part},
};
use meshstore_platform::{Executor, Signal, Step, Worker};
use openraft::{
    AnyError, StorageError,
    errors::{ReplicationClosed, StreamingError, Timeout},
};
use tokio::sync::{mpsc, watch};

use super::{
    adapter::unreachable,
    attempts::Attempts,
    peers::{LinkClient, status_text},
};
use crate::{
    types::{TypeConfig, Vote},
    wire::{self, Installed, SnapshotHead, SnapshotMeta},
};

/// Snapshot data that can be sent.
pub trait SnapshotSource: Send + 'static {
    /// Its bytes, from the beginning. The underlying files are kept until the reader is dropped.
    ///
    /// Errors: it cannot be read; this node is broken.
    fn reader(self) -> Result<Box<dyn SnapshotReader>, Fault>;
}

/// The bytes of a snapshot, in order.
pub trait SnapshotReader: Send {
    /// The next bytes, as many as is convenient; `None` after the last. May block on files.
    fn next_chunk(&mut self) -> Result<Option<Bytes>, Fault>;

    /// Called while the receiver takes no bytes. Errors: the reader must be dropped, because its files take space that is needed.
    fn check_space(&self) -> Result<(), Fault> {
        Ok(())
    }
}

/// Chunks that are read before they can be sent.
const READ_AHEAD_CHUNKS: usize = 4;
/// How often a reader that waits for its receiver checks whether it may keep its files. The store sends no signal for that.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum bytes in a message to a peer. Progress is measured per message, so one must cross a slow link within [`STALL_TIMEOUT`].
const MESSAGE_BYTES: usize = 128 << 10;
/// The transfer times out if the receiver accepts no data for this long.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The assumed install speed, in bytes per millisecond: that of small, compressed records on a busy disk. After the
/// last byte the receiver verifies, syncs and installs the snapshot, for which it gets the timeout of one chunk plus
/// the snapshot's size divided by this speed. (A dead machine is detected much sooner, by the connection's keep-alive.)
const INSTALL_BYTES_PER_MS: u64 = 1 << 10;

/// A snapshot that is being sent.
pub(super) struct Outgoing {
    pub(super) vote: Vote,
    pub(super) transfer: u64,
    pub(super) meta: SnapshotMeta,
    /// The stall timeout, as the error to return when it is exceeded.
    pub(super) timeout: Timeout<TypeConfig>,
}

/// The progress of a stream.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    bytes: u64,
    ended: bool,
}

/// What the worker sends: bytes, a fault, or `Ok(None)` at the end. If the channel closes without one of the last two, the
/// worker has given up or was torn down.
type Piece = Result<Option<Bytes>, Fault>;

impl Outgoing {
    /// Streams the snapshot, and waits until it is installed or refused.
    pub(super) async fn send(
        self,
        mut client: LinkClient,
        source: impl SnapshotSource,
        executor: &dyn Executor,
        cancel: impl Future<Output = ReplicationClosed> + Send,
        attempts: &Attempts,
    ) -> Result<Installed, StreamingError<TypeConfig>> {
        let target = self.timeout.target;
        let transfer = self.transfer;
        let reader = source.reader().map_err(|fault| storage_error(&fault))?;
        if attempts.begin(target) {
            tracing::info!(target, transfer, meta = %self.meta, "sending a snapshot");
        }
        let (pieces, signal) = read_ahead(reader, executor);
        let (progress, progressed) = watch::channel(Progress::default());
        let (failed, failure) = mpsc::channel(1);
        let head = wire::snapshot(&SnapshotHead { vote: self.vote, transfer, meta: self.meta });
        let stream = chunks(head, ChunkReceiver { pieces, signal }, progress, failed);
        let call = client.install_snapshot(stream);
        let result = await_outcome(call, transfer, progressed, failure, cancel, &self.timeout).await;
        match &result {
            Ok(_) => {
                attempts.end(target);
                tracing::info!(target, transfer, "the snapshot is installed");
            }
            Err(StreamingError::Closed(reason)) => {
                attempts.end(target);
                tracing::info!(target, transfer, %reason, "the snapshot was cancelled");
            }
            // openraft does not log that it tries again, so this is the only warning.
            Err(error) if attempts.fail(target) => {
                tracing::warn!(target, transfer, %error, "a member needs a snapshot, but sending it fails; trying again");
            }
            Err(error) => tracing::debug!(target, transfer, %error, "sending the snapshot failed; trying again"),
        }
        result
    }
}

/// Waits for the response, a cancellation, a read failure or a stall. In all cases but the first the call is dropped, which
/// resets the stream.
async fn await_outcome(
    call: impl Future<Output = Result<tonic::Response<meshstore_api::proto::v1::Frame>, tonic::Status>>,
    transfer: u64,
    mut progressed: watch::Receiver<Progress>,
    mut failure: mpsc::Receiver<StreamingError<TypeConfig>>,
    cancel: impl Future<Output = ReplicationClosed>,
    timeout: &Timeout<TypeConfig>,
) -> Result<Installed, StreamingError<TypeConfig>> {
    let mut call = std::pin::pin!(call);
    let mut cancel = std::pin::pin!(cancel);
    loop {
        let limit = stall_limit(timeout.timeout, *progressed.borrow_and_update());
        tokio::select! {
            response = &mut call => {
                let frame = response.map_err(|status| unreachable(status_text(&status)))?.into_inner();
                let installed = wire::answers(transfer, frame.call).and_then(|()| wire::open_installed(&frame.envelope));
                return installed.map_err(|error| unreachable(error).into());
            }
            closed = &mut cancel => return Err(StreamingError::Closed(closed)),
            Some(error) = failure.recv() => return Err(error),
            // The sender is dropped with the stream when everything is sent; from then on only the response is awaited.
            Ok(()) = progressed.changed() => {}
            () = tokio::time::sleep(limit) => return Err(Timeout { timeout: limit, ..timeout.clone() }.into()),
        }
    }
}

/// How long there may be no progress.
fn stall_limit(chunk_timeout: Duration, progress: Progress) -> Duration {
    match progress.ended {
        false => chunk_timeout,
        true => chunk_timeout + Duration::from_millis(progress.bytes / INSTALL_BYTES_PER_MS),
    }
}

fn storage_error(fault: &Fault) -> StreamingError<TypeConfig> {
    StreamingError::StorageError(StorageError::read_snapshot(None, AnyError::new(fault)))
}

/// The stream's end of the channel from the worker.
struct ChunkReceiver {
    pieces: mpsc::Receiver<Piece>,
    signal: Signal,
}

impl ChunkReceiver {
    async fn next(&mut self) -> Result<Option<Bytes>, StreamingError<TypeConfig>> {
        let piece = self.pieces.recv().await;
        self.signal.raise();
        let piece = piece.ok_or_else(|| unreachable("the worker that reads the snapshot is gone"))?;
        // A transfer that had to free up space on this node's disk is tried again later.
        piece.map_err(|fault| if fault.is_full() { unreachable(fault).into() } else { storage_error(&fault) })
    }
}

impl Drop for ChunkReceiver {
    fn drop(&mut self) {
        self.pieces.close();
        self.signal.raise();
    }
}

/// The messages of a snapshot that a peer has requested. After a failure the stream ends with an error, so it never
/// looks complete.
pub fn served(
    head: Bytes,
    reader: Box<dyn SnapshotReader>,
    executor: &dyn Executor,
) -> impl Stream<Item = Result<SnapshotChunk, tonic::Status>> + Send + 'static {
    let head = futures_util::stream::once(std::future::ready(Ok(Part::Head(head))));
    let parts = pieces_up_to(MESSAGE_BYTES, reader, executor)
        .map(|piece| piece.map(Part::Data).map_err(tonic::Status::internal));
    head.chain(parts).map(|part| part.map(|part| SnapshotChunk { part: Some(part) }))
}

/// The bytes of a snapshot, in pieces that fit into a message. A failure is the last item; a stream that ends without one is
/// complete.
pub fn pieces(
    reader: Box<dyn SnapshotReader>,
    executor: &dyn Executor,
) -> impl Stream<Item = Result<Bytes, String>> + Send + 'static {
    pieces_up_to(limits::SNAPSHOT_CHUNK_BYTES, reader, executor)
}

fn pieces_up_to(
    max_bytes: usize,
    reader: Box<dyn SnapshotReader>,
    executor: &dyn Executor,
) -> impl Stream<Item = Result<Bytes, String>> + Send + 'static {
    let (pieces, signal) = read_ahead(reader, executor);
    let state = (Bytes::new(), Some(ChunkReceiver { pieces, signal }));
    futures_util::stream::unfold(state, move |(mut rest, mut receiver)| async move {
        while rest.is_empty() {
            match receiver.as_mut()?.next().await {
                Ok(bytes) => rest = bytes?,
                Err(error) => return Some((Err(error.to_string()), (rest, None))),
            }
        }
        let data = rest.split_to(rest.len().min(max_bytes));
        Some((Ok(data), (rest, receiver)))
    })
}

/// The messages of the stream. A failure is reported through `failed` and never ends the stream, since its end would mean
/// that the snapshot is complete.
fn chunks(
    head: Bytes,
    receiver: ChunkReceiver,
    progress: watch::Sender<Progress>,
    failed: mpsc::Sender<StreamingError<TypeConfig>>,
) -> impl Stream<Item = SnapshotChunk> + Send + 'static {
    let state = (Some(head), Bytes::new(), receiver, progress, failed);
    futures_util::stream::unfold(state, |(head, mut rest, mut receiver, progress, failed)| async move {
        if let Some(head) = head {
            return Some((SnapshotChunk { part: Some(Part::Head(head)) }, (None, rest, receiver, progress, failed)));
        }
        while rest.is_empty() {
            match receiver.next().await {
                Ok(Some(bytes)) => rest = bytes,
                Ok(None) => {
                    progress.send_modify(|progress| progress.ended = true);
                    return None;
                }
                Err(error) => {
                    // If the channel is full or closed, the transfer has already failed or ended.
                    let _ = failed.try_send(error);
                    std::future::pending::<()>().await;
                }
            }
        }
        let data = rest.split_to(rest.len().min(MESSAGE_BYTES));
        progress.send_modify(|progress| progress.bytes += data.len() as u64);
        Some((SnapshotChunk { part: Some(Part::Data(data)) }, (None, rest, receiver, progress, failed)))
    })
}

/// Starts a worker that reads ahead.
fn read_ahead(reader: Box<dyn SnapshotReader>, executor: &dyn Executor) -> (mpsc::Receiver<Piece>, Signal) {
    let (sender, pieces) = mpsc::channel(READ_AHEAD_CHUNKS);
    let signal = Signal::default();
    let worker = ReadAhead { reader, sender, pending: None };
    // The worker reports its result through the channel, so its handle is not needed.
    drop(executor.start("snapshot-reader", Box::new(worker), signal.clone()));
    (pieces, signal)
}

struct ReadAhead {
    reader: Box<dyn SnapshotReader>,
    sender: mpsc::Sender<Piece>,
    pending: Option<Piece>,
}

impl Worker for ReadAhead {
    fn step(&mut self) -> Result<Step, Fault> {
        let piece = self.pending.take().unwrap_or_else(|| self.reader.next_chunk());
        let is_last = !matches!(piece, Ok(Some(_)));
        match self.sender.try_send(piece) {
            Ok(()) if is_last => Ok(Step::Done),
            Ok(()) => Ok(Step::Again),
            Err(mpsc::error::TrySendError::Full(piece)) => {
                if let Err(fault) = self.reader.check_space() {
                    tracing::info!(%fault, "giving up a snapshot whose receiver is slow");
                    return Ok(Step::Done);
                }
                self.pending = Some(piece);
                Ok(Step::WaitFor(SPACE_CHECK_INTERVAL))
            }
            Err(mpsc::error::TrySendError::Closed(_)) => Ok(Step::Done),
        }
    }
}
