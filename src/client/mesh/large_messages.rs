//! Messages that are too large for a single request or answer. Their content is sent and read in chunks.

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
    Error, Result, limits,
    model::{
        mesh::{Announced, Chunk, LargeContent},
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
        call::{Call, attempt_time},
        endpoints::Preference,
        liveness::{Life, Work},
        multiplex::Line,
        requests::Attempts,
        rpc::Kind,
    },
};

/// The size of a chunk; the last one may be smaller.
const CHUNK_BYTES: usize = 512 << 10;
/// Additional time per MiB of content.
const PER_MIB: Duration = Duration::from_secs(1);
/// An attempt fails if the connection takes no chunk, and no answer comes, for this long.
const SILENCE: Duration = Duration::from_secs(10);
/// How often `watched` checks that.
const LOOK: Duration = Duration::from_millis(250);

/// A callback that receives the number of bytes sent so far. The number restarts from 0 if the message has to be sent again.
pub type Progress = Arc<dyn Fn(u64) + Send + Sync>;

impl Messages {
    /// Stores a message with up to 64 MiB of content, and overwrites one with the same id. The message appears with its whole
    /// content at once, or not at all. The call gets one more second for each MiB, in addition to the client's deadline.
    ///
    /// Errors: as for [`store`](Self::store), with the limit of 64 MiB; `ResourceExhausted` if too many large messages are
    /// being stored at the moment.
    pub async fn store_large(&self, message: Message) -> Result<Written> {
        self.store_large_with(message, Arc::new(|_| ())).await
    }

    /// Like [`store_large`](Self::store_large), with a callback for the progress.
    pub async fn store_large_with(&self, message: Message, progress: Progress) -> Result<Written> {
        let write = self.client().begin_write("Mesh/StoreLargeMessage");
        write.finish(self.upload(message, progress).await)
    }

    async fn upload(&self, mut message: Message, progress: Progress) -> Result<Written> {
        let content = std::mem::take(&mut message.content);
        if content.len() > limits::LARGE_MESSAGE_BYTES {
            let rule = format!("must be at most {} bytes long, is {}", limits::LARGE_MESSAGE_BYTES, content.len());
            return Err(Error::invalid("content", "", rule));
        }
        let announced = Announced {
            message,
            size: content.len() as u64,
            chunks: u32::try_from(content.len().div_ceil(CHUNK_BYTES)).unwrap_or(u32::MAX),
            crc32c: Some(crc32c::crc32c(&content)),
        };
        let client = self.client();
        let more = PER_MIB * u32::try_from(content.len() >> 20).unwrap_or(u32::MAX);
        let allowed = (client.deadline + more).min(Duration::from_millis(limits::DEADLINE_MAX_MS));
        let call = Call::new(client, "store_large_message", Preference::Leader).within(allowed);
        let upload = Upload { announced, content, progress };
        let v1::WriteResponse { revision, leader_id } = client.execute_by(call, &upload).await?;
        let written = Written { revision, leader_id };
        client.note_written(written);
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
        let (mut frames, line) = client.ask(client.read_preference(), request).await?;
        let first = next_frame(client, &line, &mut frames).await?;
        let (header, mut message) = large::first_frame(first.ok_or_else(|| broken_off("the node sent no answer"))?)?;
        client.shared.seen(header.revision);
        let content = message.value.large.ok_or_else(|| Error::Unexpected("a stream of an unknown length".into()))?;
        if content.size <= limits::VALUE_BYTES as u64 {
            message.value.large = None;
        }
        let client = client.clone();
        Ok(LargeMessage { message, content, client, line, frames, next: 0, read: 0, crc32c: 0 })
    }

    /// Reads a message of any size, with all of its content.
    ///
    /// Errors: as for [`get`](Self::get).
    pub async fn get_large(&self, id: &str) -> Result<Stored<Message>> {
        let until = Instant::now() + self.client().deadline;
        let mut failures = 0;
        loop {
            let error = match self.read_large(id).await?.whole().await {
                Ok(message) => return Ok(message),
                Err(error) => error,
            };
            // The message may have been overwritten in the meantime, or the node may have stopped. Both can be retried.
            if !error.is_retryable() || Instant::now() >= until {
                return Err(error);
            }
            failures += 1;
            let pause = self.client().shared.jitter.backoff(failures);
            tokio::time::sleep_until(until.min(Instant::now() + pause)).await;
        }
    }
}

/// A message that is being sent.
struct Upload {
    announced: Announced,
    content: Bytes,
    progress: Progress,
}

impl Attempts for Upload {
    type Reply = v1::WriteResponse;

    async fn attempt(&self, call: &mut Call<'_>, place: Option<Attempt>) -> Result<v1::WriteResponse> {
        let left = call.deadline().saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(call.too_late("the deadline leaves no time for another attempt"));
        }
        let header = v1::LargeMessageHeader { attempt: place.map(Into::into), ..self.announced.clone().into() };
        let sent = Arc::new(AtomicU64::new(0));
        let frames = Frames {
            header: Some(header),
            content: self.content.clone(),
            next: 0,
            taken: 0,
            sent: Arc::clone(&sent),
            progress: Arc::clone(&self.progress),
        };
        let caller = call.client();
        let time = call.attempt_time();
        call.attempt_by(Kind::WRITE, frames, left, |request, line| async move {
            let mut client = v1::mesh_client::MeshClient::new(line.channel.clone());
            let life = Life { client: caller, line: &line, work: Work::Read { least: 0 } };
            watched(client.store_large_message(request), &sent, (life, time)).await
        })
        .await
        .map_err(damaged)
    }
}

/// This client computes the chunks and their checksums. So if one is refused, it was damaged on its way, nothing was stored,
/// and the call can be retried.
pub(crate) fn damaged(error: Error) -> Error {
    match error {
        Error::InvalidArgument { field, rule, .. } if field == "request" || field.starts_with("chunk.") => {
            Error::Unavailable { reason: format!("the message was damaged in transit: {field} {rule}"), leader: None }
        }
        error => error,
    }
}

/// Waits for the answer for as long as the connection takes frames. If it has taken none for `time`, the node must show that it
/// is alive.
async fn watched<T>(
    answer: impl Future<Output = Result<T, Status>>,
    sent: &AtomicU64,
    (life, time): (Life<'_>, Duration),
) -> Result<T, Status> {
    tokio::pin!(answer);
    let mut before = 0;
    let mut heard = Instant::now();
    let mut alive = heard;
    loop {
        if let Ok(answer) = tokio::time::timeout(LOOK, &mut answer).await {
            return answer;
        }
        let now = sent.load(Ordering::Relaxed);
        if now != before {
            (before, heard) = (now, Instant::now());
            alive = heard;
        }
        if alive.elapsed() >= time {
            tokio::select! {
                biased;
                answer = &mut answer => return answer,
                lives = life.is_shown(time) => if lives { alive = Instant::now() },
            }
        }
        if heard.elapsed() >= SILENCE || alive.elapsed() >= time {
            // With a source the status counts as an unanswered call, so another attempt finds out whether the message was
            // stored.
            let text = format!("the node took no chunk and gave no answer for {} ms", heard.elapsed().as_millis());
            let silence = Error::Unknown(text);
            let mut status = Status::from(silence.clone());
            status.set_source(Arc::new(silence));
            return Err(status);
        }
    }
}

/// The frames of a message that is sent.
struct Frames {
    header: Option<v1::LargeMessageHeader>,
    content: Bytes,
    next: u32,
    taken: u64,
    /// How many frames the connection has taken. `watched` uses it to see that the upload goes on.
    sent: Arc<AtomicU64>,
    progress: Progress,
}

impl Stream for Frames {
    type Item = v1::StoreLargeMessageRequest;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.sent.fetch_add(1, Ordering::Relaxed);
        (self.progress)(self.taken);
        if let Some(header) = self.header.take() {
            return Poll::Ready(Some(header.into()));
        }
        if self.content.is_empty() {
            return Poll::Ready(None);
        }
        let length = CHUNK_BYTES.min(self.content.len());
        let data = self.content.split_to(length);
        let chunk = Chunk { number: self.next, crc32c: crc32c::crc32c(&data), data };
        self.next += 1;
        self.taken += length as u64;
        Poll::Ready(Some(chunk.into()))
    }
}

/// A message whose content is being read.
#[derive(Debug)]
pub struct LargeMessage {
    message: Stored<Message>,
    content: LargeContent,
    client: Client,
    line: Line,
    frames: Streaming<v1::ReadLargeMessageResponse>,
    next: u32,
    read: u64,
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
    /// Errors: `Conflict` if the message was overwritten or deleted in the meantime; `Unavailable` or `Unknown` if the stream
    /// broke off; `Unexpected` if the content is damaged.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        let wrong = |what: &str| Err(Error::Unexpected(format!("the content is damaged: {what}")));
        let Some(frame) = next_frame(&self.client, &self.line, &mut self.frames).await? else {
            if self.next != self.content.chunks || self.read != self.content.size {
                return Err(broken_off("it ended too early"));
            }
            return if self.crc32c == self.content.crc32c { Ok(None) } else { wrong("the checksum of the whole") };
        };
        let Chunk { number, data, crc32c } = large::next_chunk(frame)?;
        if number != self.next || number >= self.content.chunks {
            return wrong(&format!("chunk {number} came instead of chunk {}", self.next));
        }
        if crc32c::crc32c(&data) != crc32c {
            return wrong(&format!("the checksum of chunk {number}"));
        }
        self.next += 1;
        self.read += data.len() as u64;
        self.crc32c = crc32c::crc32c_append(self.crc32c, &data);
        Ok(Some(data))
    }

    /// Reads all of the content. Errors: as for [`next`](Self::next).
    pub async fn whole(mut self) -> Result<Stored<Message>> {
        let most = usize::try_from(self.content.size).unwrap_or(usize::MAX).min(limits::LARGE_MESSAGE_BYTES);
        let mut content = BytesMut::with_capacity(most);
        while let Some(data) = self.next().await? {
            content.extend_from_slice(&data);
        }
        self.message.value.content = content.freeze();
        self.message.value.large = None;
        Ok(self.message)
    }
}

/// Waits for the next frame for as long as the node is alive, but no longer than the client's deadline.
async fn next_frame<T>(client: &Client, line: &Line, frames: &mut Streaming<T>) -> Result<Option<T>> {
    let life = Life { client, line, work: Work::Read { least: 0 } };
    let frame = life.wait_for(frames.message(), attempt_time(client.deadline, 0));
    match tokio::time::timeout(client.deadline, frame).await.ok().flatten() {
        Some(frame) => frame.map_err(|status| error_from_status(&status)),
        None => Err(broken_off("the node sends no more data")),
    }
}

fn broken_off(what: &str) -> Error {
    Error::Unavailable { reason: format!("the stream of the message was interrupted: {what}"), leader: None }
}
