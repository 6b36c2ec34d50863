//! Reads the messages of a request within the call's memory.
//!
//! Memory for a message is reserved when its length is known, and for its decoded form once it is complete. Only then does
//! a decoder see it. A request never waits for memory ([`Memory::reserve_by`] says why).

use bytes::Bytes;
use futures_util::{TryStreamExt as _, future::BoxFuture, stream};
use http_body_util::{Full, StreamBody};
use tonic::{Status, body::Body};

use super::{Memory, Part, estimate, frames::Frames};
use crate::protocol::{FRAME_BYTES, signature::Signature};

/// Reserves what a complete message takes while it is executed. Errors: it is too large; those of [`Memory::reserve`].
pub(super) fn reserve(memory: &Memory, signature: &Signature, message: &[u8]) -> Result<(), Status> {
    (signature.check_request_size)(message.len())?;
    Ok(memory.reserve(Part::Request, estimate::request_bytes(signature.request_type.as_ref(), message))?)
}

fn reserve_frame(memory: &Memory, signature: &Signature, frame: &Bytes) -> Result<(), Status> {
    reserve(memory, signature, frame.get(FRAME_BYTES..).unwrap_or_default())
}

/// Reads a body with a single message to its end.
pub(super) async fn single(body: Body, memory: &Memory, signature: &Signature) -> Result<Body, Status> {
    let mut frames = Frames::of_request(body, signature.check_request_size, memory.clone());
    // The handler says that the message is missing.
    let Some(frame) = frames.read_single().await? else { return Ok(Body::empty()) };
    reserve_frame(memory, signature, &frame)?;
    Ok(Body::new(Full::new(frame)))
}

/// A body whose messages are read as the handler asks for them. It fails once the caller's credentials are `revoked`.
pub(super) fn stream(
    body: Body,
    memory: Memory,
    signature: &'static Signature,
    revoked: BoxFuture<'static, Status>,
) -> Body {
    let frames = Frames::of_request(body, signature.check_request_size, memory.clone());
    let messages = Messages { frames, memory, signature, revoked, longest: 0 };
    let next =
        |mut messages: Messages| async move { Ok::<_, Status>(messages.next().await?.map(|frame| (frame, messages))) };
    Body::new(StreamBody::new(stream::try_unfold(messages, next).map_ok(http_body::Frame::data)))
}

struct Messages {
    frames: Frames,
    memory: Memory,
    signature: &'static Signature,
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
            reserve_frame(&self.memory, self.signature, frame)?;
            self.longest = self.longest.max(frame.len());
        }
        Ok(frame)
    }
}
