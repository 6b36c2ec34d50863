//! Messages that are too large for a single request or response. Their content is sent and read in chunks.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{
        mesh::{Chunk, LargeContent, UploadHeader},
        session::Attempt,
    },
    proto::{error_from_status, large, v1},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    time::Instant,
};
use tonic::{Status, Streaming, codegen::tokio_stream::Stream};

use crate::{
    Client, Message, Messages, Stored, Written,
    transport::{
        call::{Call, Retryable, attempt_timeout},
        endpoints::Preference,
        liveness::{LivenessProbe, Work},
        multiplex::Connection,
        rpc::Kind,
    },
};

/// The size of a chunk; the last one may be smaller.
const CHUNK_BYTES: usize = 512 << 10;
/// Additional time per MiB of content.
const TIME_PER_MIB: Duration = Duration::from_secs(1);
/// Lower bound of the stall timeout. An attempt fails if the connection accepts no chunk and no response arrives for
/// half of the call's remaining time, or for this long if that is longer. Buffers hold several MiB, which take a long
/// time to reach a quorum over slow links.
const MIN_STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How often an upload is checked for progress.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A callback that receives the number of bytes sent so far. The number restarts from 0 if the message has to be sent again.
pub type Progress = Arc<dyn Fn(u64) + Send + Sync>;

impl Messages {
    /// Stores a message with up to 64 MiB of content, and overwrites one with the same id and parties. The message appears with
    /// its whole content at once, or not at all. The call gets one more second for each MiB, in addition to the client's deadline.
    ///
    /// Errors: as for [`store`](Self::store), with the limit of 64 MiB; `ResourceExhausted` if too many large messages are
    /// being stored at the moment.
    pub async fn store_large(&self, message: Message) -> Result<Written> {
        self.store_large_with(message, Arc::new(|_| ())).await
    }

    /// Like [`store_large`](Self::store_large), with a callback for the progress.
    pub async fn store_large_with(&self, message: Message, progress: Progress) -> Result<Written> {
        let write = self.client().begin_write("Mesh/StoreLargeMessage");
        write.finish(self.upload(message, None, progress).await)
    }

    /// Sends a message as mail, with the options in `sending`.
    pub(super) async fn send_large(&self, message: Message, sending: v1::LargeMail) -> Result<Written> {
        let write = self.client().begin_write("Mesh/StoreLargeMessage");
        write.finish(self.upload(message, Some(sending), Arc::new(|_| ())).await)
    }

    async fn upload(
        &self,
        mut message: Message,
        sending: Option<v1::LargeMail>,
        progress: Progress,
    ) -> Result<Written> {
        let content = std::mem::take(&mut message.content);
        if content.len() > limits::LARGE_MESSAGE_BYTES {
            let rule = format!("must be at most {} bytes long, is {}", limits::LARGE_MESSAGE_BYTES, content.len());
            return Err(Error::invalid("content", "", rule));
        }
        let header = UploadHeader {
            message,
            size: content.len() as u64,
            chunks: u32::try_from(content.len().div_ceil(CHUNK_BYTES)).unwrap_or(u32::MAX),
            crc32c: Some(crc32c::crc32c(&content)),
        };
        let mut header = v1::LargeMessageHeader::from(header);
        header.mail = sending.map(|sending| v1::LargeMail { message: header.message.take(), ..sending });
        let client = self.client();
        let extra_time = TIME_PER_MIB * u32::try_from(content.len() >> 20).unwrap_or(u32::MAX);
        let budget = (client.deadline + extra_time).min(Duration::from_millis(limits::DEADLINE_MAX_MS));
        let call = Call::new(client, "store_large_message", Preference::Leader).with_budget(budget);
        let upload = Upload { header, content, progress };
        let v1::WriteResponse { revision, leader_id } = client.retry_write(call, &upload).await?;
        let written = Written { revision, leader_id };
        client.observe_write(written);
        Ok(written)
    }

    /// Stores a message with the content that a reader provides. All of it is read into memory first, so that it can be sent
    /// again.
    ///
    /// Errors: as for [`store_large`](Self::store_large); `Refused` if the reader fails.
    pub async fn store_from(&self, message: Message, reader: impl AsyncRead + Unpin) -> Result<Written> {
        let mut content = Vec::new();
        let mut reader = reader.take(limits::LARGE_MESSAGE_BYTES as u64 + 1);
        let read = reader.read_to_end(&mut content).await;
        let read = read.map_err(|error| Error::Refused(format!("the content cannot be read: {error}")));
        self.client().begin_write("Mesh/StoreLargeMessage").finish(read)?;
        self.store_large(Message { content: content.into(), ..message }).await
    }

    /// Starts to read a message of any size. Its content arrives in chunks, which are verified.
    ///
    /// Errors: as for [`get`](Self::get).
    pub async fn read_large(&self, id: &str) -> Result<LargeMessage> {
        let client = self.client();
        let request = v1::ReadLargeMessageRequest { read: Some(client.mode.into()), id: id.into() };
        let opened_at = Instant::now();
        let (mut frames, connection) =
            Call::new(client, "read_large_message", client.read_preference()).run(&request).await?;
        let first = next_frame(client, &connection, &mut frames, opened_at).await?;
        let (header, mut message) = large::first_frame(first.ok_or_else(|| interrupted("the node sent no response"))?)?;
        client.shared.observe_revision(header.revision);
        let content = message.value.large.ok_or_else(|| Error::Unexpected("a stream of an unknown length".into()))?;
        if content.size <= limits::VALUE_BYTES as u64 {
            message.value.large = None;
        }
        let client = client.clone();
        Ok(LargeMessage {
            message,
            content,
            client,
            connection,
            frames,
            opened_at,
            next_chunk: 0,
            bytes_read: 0,
            crc32c: 0,
        })
    }

    /// Reads a message of any size, with all of its content.
    ///
    /// Errors: as for [`get`](Self::get).
    pub async fn get_large(&self, id: &str) -> Result<Stored<Message>> {
        let deadline = Instant::now() + self.client().deadline;
        let mut failures = 0;
        loop {
            let error = match self.read_large(id).await?.whole().await {
                Ok(message) => return Ok(message),
                Err(error) => error,
            };
            // The message may have been overwritten in the meantime, or the node may have stopped. Both can be retried.
            if !error.is_retryable() || Instant::now() >= deadline {
                return Err(error);
            }
            failures += 1;
            let pause = self.client().shared.jitter.backoff(failures);
            tokio::time::sleep_until(deadline.min(Instant::now() + pause)).await;
        }
    }
}

/// A message that is being sent.
struct Upload {
    header: v1::LargeMessageHeader,
    content: Bytes,
    progress: Progress,
}

impl Retryable for Upload {
    type Response = v1::WriteResponse;

    async fn attempt(&self, call: &mut Call<'_>, attempt: Option<Attempt>) -> Result<v1::WriteResponse> {
        let remaining = call.deadline().saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            return Err(call.deadline_exceeded("the deadline leaves no time for another attempt"));
        }
        let header = v1::LargeMessageHeader { attempt: attempt.map(Into::into), ..self.header.clone() };
        let frames_sent = Arc::new(AtomicU64::new(0));
        let frames = Frames {
            header: Some(header),
            content: self.content.clone(),
            next_chunk: 0,
            bytes_sent: 0,
            frames_sent: Arc::clone(&frames_sent),
            progress: Arc::clone(&self.progress),
        };
        let caller = call.client();
        let timeout = call.attempt_timeout();
        let stall_timeout = MIN_STALL_TIMEOUT.max(remaining / 2);
        call.attempt_via(Kind::WRITE, frames, remaining, |request, connection| async move {
            let mut client = v1::mesh_client::MeshClient::new((*connection.bulk_channel).clone());
            let probe = LivenessProbe { client: caller, connection: &connection, work: Work::Upload };
            await_upload(client.store_large_message(request), &frames_sent, probe, timeout, stall_timeout).await
        })
        .await
        .map_err(retryable_if_damaged)
    }
}

/// This client computes the chunks and their checksums. So if one is refused, it was damaged in transit, nothing was stored,
/// and the call can be retried.
pub(crate) fn retryable_if_damaged(error: Error) -> Error {
    match error {
        Error::InvalidArgument { field, rule, .. } if field == "request" || field.starts_with("chunk.") => {
            Error::unavailable(Cause::Other, format!("the message was damaged in transit: {field} {rule}"))
        }
        error => error,
    }
}

/// Waits for the response as long as the connection accepts frames. If it has accepted none for `timeout`, the node
/// must pass a liveness probe. After `stall_timeout` without progress, the attempt fails even if the node is alive.
async fn await_upload<T>(
    response: impl Future<Output = Result<T, Status>>,
    frames_sent: &AtomicU64,
    probe: LivenessProbe<'_>,
    timeout: Duration,
    stall_timeout: Duration,
) -> Result<T, Status> {
    tokio::pin!(response);
    let mut frames_before = 0;
    let mut last_progress = Instant::now();
    let mut last_alive = last_progress;
    loop {
        if let Ok(response) = tokio::time::timeout(POLL_INTERVAL, &mut response).await {
            return response;
        }
        let frames_now = frames_sent.load(Ordering::Relaxed);
        if frames_now != frames_before {
            frames_before = frames_now;
            last_progress = Instant::now();
            last_alive = last_progress;
        }
        if last_alive.elapsed() >= timeout {
            tokio::select! {
                biased;
                response = &mut response => return response,
                alive = probe.is_alive(timeout) => if alive { last_alive = Instant::now() },
            }
        }
        if last_progress.elapsed() >= stall_timeout || last_alive.elapsed() >= timeout {
            // With an error source, the status counts as a lost response, so another attempt finds out whether the message was
            // stored.
            let text = format!(
                "the node accepted no chunk and sent no response for {} ms",
                last_progress.elapsed().as_millis()
            );
            let error = Error::Unknown(text);
            let mut status = Status::from(error.clone());
            status.set_source(Arc::new(error));
            return Err(status);
        }
    }
}

/// The frames of a message that is sent.
struct Frames {
    header: Option<v1::LargeMessageHeader>,
    content: Bytes,
    next_chunk: u32,
    bytes_sent: u64,
    /// How many frames the connection has accepted. `await_upload` uses this to detect progress.
    frames_sent: Arc<AtomicU64>,
    progress: Progress,
}

impl Stream for Frames {
    type Item = v1::StoreLargeMessageRequest;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.frames_sent.fetch_add(1, Ordering::Relaxed);
        (self.progress)(self.bytes_sent);
        if let Some(header) = self.header.take() {
            return Poll::Ready(Some(header.into()));
        }
        if self.content.is_empty() {
            return Poll::Ready(None);
        }
        let length = CHUNK_BYTES.min(self.content.len());
        let data = self.content.split_to(length);
        let chunk = Chunk { number: self.next_chunk, crc32c: crc32c::crc32c(&data), data };
        self.next_chunk += 1;
        self.bytes_sent += length as u64;
        Poll::Ready(Some(chunk.into()))
    }
}

/// A message whose content is being streamed; see [`Messages::read_large`].
#[derive(Debug)]
pub struct LargeMessage {
    message: Stored<Message>,
    content: LargeContent,
    client: Client,
    connection: Connection,
    frames: Streaming<v1::ReadLargeMessageResponse>,
    opened_at: Instant,
    next_chunk: u32,
    bytes_read: u64,
    crc32c: u32,
}

impl LargeMessage {
    /// The message without its content.
    pub fn message(&self) -> &Stored<Message> {
        &self.message
    }

    /// The size and the checksum of the content.
    pub fn content(&self) -> LargeContent {
        self.content
    }

    /// The size of the content in bytes.
    pub fn size(&self) -> u64 {
        self.content.size
    }

    /// The next chunk; `None` at the end, once the checksum of the whole content has been verified.
    ///
    /// Errors: `Conflict` if the message was overwritten or deleted in the meantime; `Unavailable` or `Unknown` if the
    /// stream was interrupted; `Unexpected` if the content is damaged.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        let damaged = |reason: &str| Err(Error::Unexpected(format!("the content is damaged: {reason}")));
        let Some(frame) = next_frame(&self.client, &self.connection, &mut self.frames, self.opened_at).await? else {
            if self.next_chunk != self.content.chunks || self.bytes_read != self.content.size {
                return Err(interrupted("it ended too early"));
            }
            return if self.crc32c == self.content.crc32c { Ok(None) } else { damaged("the checksum of the whole") };
        };
        let Chunk { number, data, crc32c } = large::next_chunk(frame)?;
        if number != self.next_chunk || number >= self.content.chunks {
            return damaged(&format!("chunk {number} came instead of chunk {}", self.next_chunk));
        }
        if crc32c::crc32c(&data) != crc32c {
            return damaged(&format!("the checksum of chunk {number}"));
        }
        self.next_chunk += 1;
        self.bytes_read += data.len() as u64;
        self.crc32c = crc32c::crc32c_append(self.crc32c, &data);
        Ok(Some(data))
    }

    /// Reads all of the content.
    ///
    /// Errors: as for [`next`](Self::next).
    pub async fn whole(mut self) -> Result<Stored<Message>> {
        let capacity = usize::try_from(self.content.size).unwrap_or(usize::MAX).min(limits::LARGE_MESSAGE_BYTES);
        let mut content = BytesMut::with_capacity(capacity);
        while let Some(data) = self.next().await? {
            content.extend_from_slice(&data);
        }
        self.message.value.content = content.freeze();
        self.message.value.large = None;
        Ok(self.message)
    }
}

/// Waits for the next frame for as long as the node is alive, but no longer than the client's deadline.
async fn next_frame<T>(
    client: &Client,
    connection: &Connection,
    frames: &mut Streaming<T>,
    opened_at: Instant,
) -> Result<Option<T>> {
    let probe = LivenessProbe { client, connection, work: Work::Read { min_revision: 0 } };
    let frame = probe.wait_for(frames.message(), attempt_timeout(client.deadline, 0));
    match tokio::time::timeout(client.deadline, frame).await.ok().flatten() {
        Some(Ok(frame)) => Ok(frame),
        Some(Err(status)) => Err(client.retryable_if_rotated(error_from_status(&status), opened_at).await),
        None => Err(interrupted("the node sends no more data")),
    }
}

fn interrupted(reason: &str) -> Error {
    Error::unavailable(Cause::Other, format!("the stream of the message was interrupted: {reason}"))
}
