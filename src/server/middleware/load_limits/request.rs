//! Reads the messages of a request within the call's memory.
//!
//! Memory for a message is reserved when its length is known, and for its decoded form once it is complete. Only then does
//! a decoder see it. A request never waits for memory ([`Memory::reserve_by`] says why).

use bytes::Bytes;
use futures_util::{TryStreamExt as _, future::BoxFuture, stream};
use http_body_util::{Full, StreamBody};
use tonic::{Status, body::Body};

use super::{Memory, Part, estimate, frames::Frames, revoked};
use crate::{
    middleware::request::{Head, Payload},
    protocol::{FRAME_BYTES, rpc::Rpc},
};

/// Reserves the memory that a complete message takes while it is executed. Errors: it is too large; those of [`Memory::reserve`].
pub(crate) fn reserve_request(head: &Head, message: &[u8]) -> Result<(), Status> {
    reserve(&head.memory, head.rpc, message)
}

fn reserve(memory: &Memory, rpc: &Rpc, message: &[u8]) -> Result<(), Status> {
    (rpc.check_request_size)(message.len())?;
    Ok(memory.reserve(Part::Request, estimate::request_bytes(rpc.request_type.as_ref(), message))?)
}

/// Reads the body of a gRPC request to its end if it has a single message; a stream is read as the handler asks for messages.
///
/// Errors: the request is malformed, too large, or does not arrive in time; there is no memory for it.
pub(crate) async fn read_request(head: &Head, body: Body) -> Result<Payload, Status> {
    let mut frames = Frames::of_request(body, head.rpc.check_request_size, head.memory.clone());
    if head.rpc.is_client_streaming {
        return Ok(Payload::Stream(stream(frames, head)));
    }
    let Some(frame) = head.timeout.receive(frames.read_single()).await? else {
        return Ok(Payload::Stream(Body::empty()));
    };
    reserve_request(head, &frame.message)?;
    Ok(match frame.flags {
        0 => Payload::Message(frame.message),
        _ => Payload::Stream(Body::new(Full::new(frame.encoded()))),
    })
}

/// A body that fails once the caller's credentials are revoked.
fn stream(frames: Frames, head: &Head) -> Body {
    let messages = Messages { frames, memory: head.memory.clone(), rpc: head.rpc, revoked: revoked(head), longest: 0 };
    let next =
        |mut messages: Messages| async move { Ok::<_, Status>(messages.next().await?.map(|frame| (frame, messages))) };
    Body::new(StreamBody::new(stream::try_unfold(messages, next).map_ok(http_body::Frame::data)))
}

struct Messages {
    frames: Frames,
    memory: Memory,
    rpc: &'static Rpc,
    revoked: BoxFuture<'static, Status>,
    /// The length of the longest message so far. The decoder keeps a buffer of that size.
    longest: usize,
}

impl Messages {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        // The handler is done with the last message.
        self.memory.count(Part::Request, 0);
        self.memory.count(Part::Buffer, self.longest);
        let frame = tokio::select! {
            biased;
            status = &mut self.revoked => return Err(status),
            frame = self.frames.next_encoded() => frame?,
        };
        if let Some(frame) = &frame {
            reserve(&self.memory, self.rpc, frame.get(FRAME_BYTES..).unwrap_or_default())?;
            self.longest = self.longest.max(frame.len());
        }
        Ok(frame)
    }
}
