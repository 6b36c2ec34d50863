//! Messages that are stored and read in chunks.
//!
//! The stream of a message to be stored ends at the leader; other nodes pass its bytes on as they come. Chunks are checked and
//! proposed as they arrive, a limited number at once, so a node holds a few chunks in memory and never the whole message. If the
//! log is busy, the stream waits. If the stream ends before the message is complete, the upload is abandoned; if that fails, too,
//! it expires.
//!
//! The transactions of chunks are not calls of the client's session. Only the last one is, which makes the message visible. So a
//! client that retries after the leader failed sends everything again. If the first attempt did store the message, the retry gets
//! its response.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::BoxStream};
use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{
        ReadMode,
        document::Permission,
        mail::{Mail, MailReceipt},
        mesh::{Chunk, LargeContent, Message, UploadHeader},
    },
    proto::{
        ReadResponse,
        convert::{read_header, required},
        v1::{
            self, ReadLargeMessageRequest, ReadLargeMessageResponse, StoreLargeMessageRequest,
            store_large_message_request::Frame,
        },
    },
    redact,
};
use meshstore_domain::{
    Write,
    mesh::{
        large::{
            Assembled, Assembly, Content, UploadId, {self},
        },
        mailbox::send::TraceContext,
        message,
    },
};
use meshstore_node::Node;
use tokio::{
    sync::{Semaphore, TryAcquireError},
    task::JoinSet,
    time::{Instant, timeout, timeout_at},
};
use tonic::{Response, Status, Streaming};

use crate::{
    execution::{self, Caller, transactions::Target},
    middleware::{
        addresses,
        call::{Call, exact_revision, write_response},
        request::Request,
        required_permissions,
    },
    services::mailbox::{
        operations::{self, MailRequest},
        routing::MeshCache,
        trace_of,
    },
};

/// A caller who sends nothing for this long is disconnected, because the number of uploads is limited.
const IDLE_TIMEOUT: Duration = Duration::from_millis(limits::SILENCE_MS);
/// The retry delay for a caller that was refused because of too many uploads, in milliseconds.
const RETRY_AFTER_MS: u64 = 200;
/// If the queue asks for a longer delay than this, the disk is full, and waiting does not help.
const MAX_WAIT_MS: u64 = 1_000;
/// Time limit for abandoning an upload, and for reading a chunk.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// The frames of a message that is being read.
pub(super) type Frames = BoxStream<'static, Result<ReadLargeMessageResponse, Status>>;

/// The messages that this node is storing.
#[derive(Clone)]
pub(super) struct Uploads {
    node: Arc<Node>,
    meshes: Arc<MeshCache>,
    permits: Arc<Semaphore>,
}

impl Uploads {
    pub(super) fn new(node: Arc<Node>, meshes: Arc<MeshCache>) -> Self {
        Self { node, meshes, permits: Arc::new(Semaphore::new(limits::UPLOADS)) }
    }

    /// Stores a message from a stream.
    pub(super) async fn store(
        &self,
        request: Request<Streaming<StoreLargeMessageRequest>>,
    ) -> Result<Response<v1::WriteResponse>, Status> {
        let trace = trace_of(&request);
        let (mut call, frames) = Call::open(request).await?;
        // Refuses callers without any permission for messages before it waits for a frame.
        drop(call.require_message(Permission::Write).await?);
        let mut frames = Incoming { frames, deadline: call.deadline };
        let Some(Frame::Header(mut header)) = frames.next().await? else {
            return Err(Error::invalid("header", "", "must be the first frame of the stream").into());
        };
        let attempt = header.attempt.take();
        call.request_hash = required_permissions::request_hash("StoreLargeMessageRequest", &header);
        let mut sending = header.mail.take();
        let names = match &mut sending {
            Some(v1::LargeMail { message, .. }) => {
                header.message = message.take();
                header.message.iter_mut().flat_map(addresses::sent).collect()
            }
            None => header.message.iter_mut().flat_map(addresses::stored).collect(),
        };
        addresses::resolve(&self.node, names, true, call.deadline).await?;
        for rule in required_permissions::message_rules(header.message.as_ref()) {
            call.require(rule).await?;
        }
        let mut announced = UploadHeader::try_from(header)?;
        if let Some(sending) = sending.as_ref().filter(|_| announced.message.to.is_empty()) {
            // The instance is chosen once the content has arrived.
            announced.message.to.clone_from(&sending.service);
        }
        let mut assembly = Assembly::begin(announced)?;
        let _permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|error| match error {
            TryAcquireError::NoPermits => Error::ResourceExhausted {
                cause: Cause::Overloaded,
                reason: format!("this node is storing {} large messages, which is the limit", limits::UPLOADS),
                retry_after_ms: RETRY_AFTER_MS,
            },
            TryAcquireError::Closed => Error::stopping(),
        })?;
        if assembly.is_buffered() {
            while let Some(chunk) = frames.chunk().await? {
                assembly.take(chunk)?;
            }
            return match assembly.end()? {
                Assembled::Whole(message) => match sending {
                    Some(sending) => self.send(call.caller(attempt)?, message, sending, trace, None).await,
                    None => call.write(&self.node, attempt, message::store(message)?).await,
                },
                Assembled::Upload(..) => Err(Error::Unexpected("a small message that became an upload".into()).into()),
            };
        }
        let upload = Upload::begin(&self.node, &call, assembly.announced()).await?;
        let mut in_flight = JoinSet::new();
        while let Some(chunk) = frames.chunk().await? {
            let chunk = assembly.take(chunk)?;
            if in_flight.len() >= limits::UPLOAD_CHUNKS {
                chunk_result(in_flight.join_next().await)?;
            }
            in_flight.spawn(upload.proposer().put(chunk));
        }
        while !in_flight.is_empty() {
            chunk_result(in_flight.join_next().await)?;
        }
        match assembly.end()? {
            Assembled::Upload(message, content) => match sending {
                Some(sending) => {
                    self.send(call.caller(attempt)?, message, sending, trace, Some((upload.0.id, content))).await
                }
                None => call.write(&self.node, attempt, large::finish(upload.0.id, message, content)?).await,
            },
            Assembled::Whole(_) => Err(Error::Unexpected("a large message that became a small one".into()).into()),
        }
    }

    /// Sends a message whose content has arrived.
    async fn send(
        &self,
        caller: Caller,
        mut message: Message,
        v1::LargeMail { delay_ms, ttl_ms, service, mesh, .. }: v1::LargeMail,
        trace: Option<TraceContext>,
        upload: Option<(UploadId, LargeContent)>,
    ) -> Result<Response<v1::WriteResponse>, Status> {
        if message.to == service {
            message.to.clear();
        }
        let content = vec![Mail { delay_ms, ttl_ms, service, ..message.into() }].into();
        let request = MailRequest { field: "header.mail", mailbox: None, mesh, trace, content, upload };
        let target = Target::Store(self.node.as_ref());
        let (result, _) = operations::commit::<MailReceipt>(&self.node, &self.meshes, &target, caller, request).await?;
        Ok(write_response(&self.node, result.revision))
    }
}

/// The result of storing a chunk.
fn chunk_result(put: Option<Result<Result<()>, tokio::task::JoinError>>) -> Result<()> {
    match put {
        None => Ok(()),
        Some(Ok(put)) => put,
        Some(Err(error)) => Err(Error::Unexpected(format!("storing a chunk panicked: {error}"))),
    }
}

/// The frames of a message that is being stored.
struct Incoming {
    frames: Streaming<StoreLargeMessageRequest>,
    deadline: Instant,
}

impl Incoming {
    async fn next(&mut self) -> Result<Option<Frame>, Status> {
        let now = Instant::now();
        let until = self.deadline.min(now + IDLE_TIMEOUT);
        let timed_out = |_| Error::DeadlineExceeded {
            cause: Cause::Other,
            deadline_ms: u64::try_from((until - now).as_millis()).unwrap_or(u64::MAX),
            waiting_for: "the next chunk of the message".into(),
            may_have_applied: false,
        };
        let frame = timeout_at(until, self.frames.message()).await.map_err(timed_out)??;
        Ok(match frame {
            Some(frame) => Some(required("frame", frame.frame)?),
            None => None,
        })
    }

    async fn chunk(&mut self) -> Result<Option<Chunk>, Status> {
        match self.next().await? {
            None => Ok(None),
            Some(Frame::Chunk(chunk)) => Ok(Some(chunk.into())),
            Some(Frame::Header(_)) => {
                Err(Error::invalid("header", "", "must be only the first frame of the stream").into())
            }
        }
    }
}

/// The context shared by the proposals of an upload.
#[derive(Clone)]
struct Proposer {
    node: Arc<Node>,
    caller: Caller,
    id: UploadId,
}

impl Proposer {
    async fn propose(&self, write: Write, deadline: Instant) -> Result<()> {
        execution::write(self.node.as_ref(), Caller { deadline, ..self.caller.clone() }, write).await.map(drop)
    }

    /// Stores a chunk. While the proposal queue is full, it waits and tries again.
    async fn put(self, chunk: Chunk) -> Result<()> {
        loop {
            match self.propose(large::chunk(self.id, chunk.clone()), self.caller.deadline).await {
                Err(Error::ResourceExhausted { retry_after_ms, .. }) if retry_after_ms <= MAX_WAIT_MS => {
                    let retry_at = Instant::now() + Duration::from_millis(retry_after_ms);
                    if retry_at >= self.caller.deadline {
                        return Err(chunk_timeout());
                    }
                    tokio::time::sleep_until(retry_at).await;
                }
                put => return put.map_err(not_applied),
            }
        }
    }
}

/// Even if it is unknown whether a chunk was stored, the message certainly was not. So the error is changed to one that says so.
fn not_applied(error: Error) -> Error {
    match error {
        Error::DeadlineExceeded { .. } => chunk_timeout(),
        error if error.may_have_applied() => {
            Error::unavailable(Cause::Other, format!("a chunk of the message was not stored: {error}"))
        }
        error => error,
    }
}

fn chunk_timeout() -> Error {
    Error::DeadlineExceeded {
        cause: Cause::Other,
        deadline_ms: limits::DEADLINE_MAX_MS,
        waiting_for: "a chunk of the message to be stored".into(),
        may_have_applied: false,
    }
}

/// An upload that has begun. It is abandoned when dropped, unless it was completed.
struct Upload(Proposer);

impl Upload {
    async fn begin(node: &Arc<Node>, call: &Call, announced: &UploadHeader) -> Result<Self> {
        let (_, random) = node.id_parts();
        let node = Arc::clone(node);
        let deadline = call.deadline;
        // The fence guards the message, and not its chunks: a fenced caller must still be able to abandon them.
        let caller = Caller::new(call.principal.clone(), deadline);
        let caller = Caller { connection: call.connection, permit: call.permit.clone(), ..caller };
        // Created before the proposal, so that an upload is also abandoned if its beginning has an unknown outcome.
        let upload = Self(Proposer { node, caller, id: UploadId(random) });
        upload.0.propose(large::begin(upload.0.id, announced), deadline).await.map_err(not_applied)?;
        Ok(upload)
    }

    fn proposer(&self) -> Proposer {
        self.0.clone()
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let proposer = self.0.clone();
        let abandon = async move {
            let until = Instant::now() + STEP_TIMEOUT;
            let is_open = match proposer.node.read(ReadMode::AtLeast(0), None, until).await {
                Ok((view, _)) => large::is_open(&view, proposer.id),
                Err(error) => Err(error),
            };
            if let Ok(true) = is_open
                && let Err(error) = proposer.propose(large::abandon(proposer.id), until).await
            {
                tracing::debug!(error = redact::error(&error), "an upload is left to expire");
            }
        };
        // Without a runtime, the node is stopping, and the upload will expire.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(abandon);
        }
    }
}

/// Reads a message as a stream.
pub(super) async fn read(
    node: &Arc<Node>,
    request: Request<ReadLargeMessageRequest>,
) -> Result<Response<Frames>, Status> {
    let (mut call, ReadLargeMessageRequest { read, id }) = Call::open(request).await?;
    let check_parties = call.require_message(Permission::Read).await?;
    let options = read.unwrap_or_default();
    let revision = exact_revision(options.revision, None)?;
    let (view, stamp) = node.read(ReadMode::from(Some(options)), revision, call.deadline).await?;
    call.check_permit()?;
    let (stored, content) = large::get(&view, &id)?;
    check_parties(&view, &stored.value)?;
    let chunks = stored.value.large.map_or(0, |content| content.chunks);
    let first = ReadLargeMessageResponse::with_header(read_header(stamp, node.id()), stored);
    let reader = Arc::new(Reader { node: Arc::clone(node), id, content, revision: stamp.revision });
    // Each chunk is read in a view of its own, so a slow reader keeps no old versions in memory.
    let rest = futures_util::stream::iter(0..chunks).then(move |number| {
        let reader = Arc::clone(&reader);
        async move { reader.chunk(number).await.map(Into::into).map_err(Status::from) }
    });
    // The stream ends after an error.
    let frames = futures_util::stream::once(async { Ok(first) }).chain(rest);
    let frames = frames.scan(false, |failed, frame| {
        let ended = *failed;
        *failed = frame.is_err();
        async move { (!ended).then_some(frame) }
    });
    Ok(Response::new(frames.boxed()))
}

/// A message that is being read.
struct Reader {
    node: Arc<Node>,
    id: String,
    content: Content,
    revision: u64,
}

impl Reader {
    async fn chunk(&self, number: u32) -> Result<Chunk> {
        let mode = ReadMode::AtLeast(self.revision);
        let read = timeout(STEP_TIMEOUT, self.node.read(mode, None, Instant::now() + STEP_TIMEOUT)).await;
        let (view, _) = read.map_err(|_| chunk_timeout())??;
        large::chunk_of(&view, &self.id, &self.content, number)
    }
}
