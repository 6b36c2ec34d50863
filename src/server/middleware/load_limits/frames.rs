//! Reads and writes the frames in which gRPC and Connect's streams carry messages: a byte of flags, four of length, the message.

use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use http_body_util::BodyExt as _;
use meshstore_api::{Error, limits};
use tonic::{Code, Status, body::Body};

use super::{Memory, Part};
use crate::protocol::{FRAME_BYTES, frame_head, timeout::exceeded};

/// How long a caller may send nothing in the middle of a request.
const IDLE_TIMEOUT: Duration = Duration::from_millis(limits::SILENCE_MS);

/// A message with its flags.
pub(crate) struct Frame {
    pub(crate) flags: u8,
    pub(crate) message: Bytes,
}

impl Frame {
    fn decode(mut encoded: Bytes) -> Self {
        let flags = encoded.get_u8();
        encoded.advance(FRAME_BYTES - 1);
        Self { flags, message: encoded }
    }

    pub(crate) fn encoded(&self) -> Bytes {
        let [_, length @ ..] = frame_head(u32::try_from(self.message.len()).unwrap_or(u32::MAX));
        [&[self.flags][..], &length, &self.message].concat().into()
    }
}

/// The next bytes of a body; `None` at its end. Errors: those of the body; the status in gRPC's trailers.
pub(crate) async fn next_bytes(body: &mut Body) -> Result<Option<Bytes>, Status> {
    while let Some(frame) = body.frame().await.transpose()? {
        let trailers = match frame.into_data() {
            Ok(data) => return Ok(Some(data)),
            Err(trailers) => trailers,
        };
        let status = trailers.trailers_ref().and_then(Status::from_header_map);
        if let Some(status) = status.filter(|status| status.code() != Code::Ok) {
            return Err(status);
        }
    }
    Ok(None)
}

/// The next bytes of an incomplete request. Errors: those of [`next_bytes`]; `DeadlineExceeded` if the caller stays silent.
pub(crate) async fn next_bytes_in_time(body: &mut Body) -> Result<Option<Bytes>, Status> {
    let next = tokio::time::timeout(IDLE_TIMEOUT, next_bytes(body)).await;
    next.unwrap_or_else(|_| Err(exceeded(IDLE_TIMEOUT, "the next bytes of the request", false).into()))
}

/// The frames of a body.
pub(crate) struct Frames {
    body: Body,
    buffer: BytesMut,
    check_request_size: Box<dyn Fn(usize) -> Result<(), Status> + Send>,
    memory: Memory,
}

impl Frames {
    /// Reads the frames of a caller's request. Each message's size is checked, and reserved from `memory`, before the
    /// message is read.
    pub(crate) fn of_request(
        body: Body,
        check_size: impl Fn(usize) -> Result<(), Status> + Send + 'static,
        memory: Memory,
    ) -> Self {
        Self { body, buffer: BytesMut::new(), check_request_size: Box::new(check_size), memory }
    }

    /// Reads the frames of a response from this node's handlers, without limits.
    pub(crate) fn of_response(body: Body) -> Self {
        Self::of_request(body, |_| Ok(()), Memory::default())
    }

    /// The next frame; `None` after the last one.
    ///
    /// Errors: the status in gRPC's trailers; the frame is too large, or cut short; there is no memory for it.
    pub(crate) async fn next(&mut self) -> Result<Option<Frame>, Status> {
        Ok(self.next_encoded().await?.map(Frame::decode))
    }

    /// The next frame with its flags and length still in front; `None` after the last one.
    pub(crate) async fn next_encoded(&mut self) -> Result<Option<Bytes>, Status> {
        while self.buffer.is_empty() {
            let Some(bytes) = next_bytes(&mut self.body).await? else { return Ok(None) };
            self.buffer.extend_from_slice(&bytes);
        }
        self.read_until(FRAME_BYTES).await?;
        let length = self.buffer.get(1..FRAME_BYTES).map_or(0, |mut length| length.get_u32() as usize);
        (self.check_request_size)(length)?;
        self.memory.reserve(Part::Request, length)?;
        self.buffer.reserve((FRAME_BYTES + length).saturating_sub(self.buffer.len()));
        self.read_until(FRAME_BYTES + length).await?;
        let frame = self.buffer.split_to(FRAME_BYTES + length).freeze();
        if length > limits::PIECE_BYTES {
            // The remaining bytes would keep the large buffer alive.
            self.buffer = BytesMut::from(&*self.buffer);
        }
        Ok(Some(frame))
    }

    /// Reads a request with one message to its end.
    pub(crate) async fn read_single(&mut self) -> Result<Option<Frame>, Status> {
        if let Some(first) = next_bytes_in_time(&mut self.body).await? {
            self.buffer.extend_from_slice(&first);
        } else {
            return Ok(None);
        }
        let frame = self.next().await?;
        while self.buffer.is_empty() {
            let Some(more) = next_bytes_in_time(&mut self.body).await? else { return Ok(frame) };
            self.buffer.extend_from_slice(&more);
        }
        Err(Error::invalid("request", "", "must have one message, since this call takes no stream").into())
    }

    async fn read_until(&mut self, length: usize) -> Result<(), Status> {
        while self.buffer.len() < length {
            let truncated = || Error::invalid("request", "", "must not end in the middle of a message");
            self.buffer.extend_from_slice(&next_bytes_in_time(&mut self.body).await?.ok_or_else(truncated)?);
        }
        Ok(())
    }
}
