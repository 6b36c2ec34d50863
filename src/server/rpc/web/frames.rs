//! Reads and writes the frames in which gRPC and Connect's streams carry messages: a byte of flags, four of length, the message.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use http_body_util::BodyExt as _;
use meshstore_api::{Error, limits};
use tonic::{Code, Status, body::Body};

const HEAD_BYTES: usize = 5;

/// A message with its flags.
pub(crate) struct Frame {
    pub(crate) flags: u8,
    pub(crate) message: Bytes,
}

impl Frame {
    /// A frame without flags.
    pub(crate) fn of(message: Bytes) -> Self {
        Self { flags: 0, message }
    }

    pub(crate) fn encoded(&self) -> Bytes {
        let mut encoded = BytesMut::with_capacity(HEAD_BYTES + self.message.len());
        encoded.put_u8(self.flags);
        encoded.put_u32(u32::try_from(self.message.len()).unwrap_or(u32::MAX));
        encoded.put_slice(&self.message);
        encoded.freeze()
    }
}

/// The frames of a body.
pub(crate) struct Frames {
    body: Body,
    read: BytesMut,
    /// Checks the length of a message before it is read.
    check: fn(u64) -> Result<usize, Error>,
}

impl Frames {
    pub(crate) fn of(body: Body) -> Self {
        Self::checked_by(body, check_size)
    }

    pub(crate) fn checked_by(body: Body, check: fn(u64) -> Result<usize, Error>) -> Self {
        Self { body, read: BytesMut::new(), check }
    }

    /// The next frame; `None` after the last one.
    ///
    /// Errors: the status in gRPC's trailers; `InvalidArgument` for a frame that is too large or cut short.
    pub(crate) async fn next(&mut self) -> Result<Option<Frame>, Status> {
        loop {
            if let Some([flags, length @ ..]) = self.read.first_chunk::<HEAD_BYTES>().copied() {
                let length = (self.check)(u32::from_be_bytes(length).into())?;
                if self.read.len() >= HEAD_BYTES + length {
                    self.read.advance(HEAD_BYTES);
                    return Ok(Some(Frame { flags, message: self.read.split_to(length).freeze() }));
                }
            }
            match self.body.frame().await.transpose()?.map(http_body::Frame::into_data) {
                Some(Ok(data)) => self.read.extend_from_slice(&data),
                Some(Err(trailers)) => {
                    let status = trailers.trailers_ref().and_then(Status::from_header_map);
                    if let Some(status) = status.filter(|status| status.code() != Code::Ok) {
                        return Err(status);
                    }
                }
                None if self.read.is_empty() => return Ok(None),
                None => return Err(Error::invalid("request", "", "must not end in the middle of a message").into()),
            }
        }
    }
}

/// Checks the length of a message as it is sent. Errors: `InvalidArgument`.
pub(super) fn check_size(bytes: u64) -> Result<usize, Error> {
    let rule = || format!("must be at most {} MiB long", limits::HTTP_MESSAGE_BYTES >> 20);
    let fits = usize::try_from(bytes).ok().filter(|bytes| *bytes <= limits::HTTP_MESSAGE_BYTES);
    fits.ok_or_else(|| Error::invalid("request", "", rule()))
}
