//! Conversions of large messages, which are sent as streams of frames.

use super::{ReadResponse, expected, required, v1};
use crate::{
    Error, Result,
    model::mesh::{Chunk, Message, Stored, UploadHeader},
};

impl From<UploadHeader> for v1::LargeMessageHeader {
    fn from(header: UploadHeader) -> Self {
        let UploadHeader { message, size, chunks, crc32c } = header;
        Self { attempt: None, message: Some(message.into()), size, chunks, crc32c, mail: None }
    }
}

impl TryFrom<v1::LargeMessageHeader> for UploadHeader {
    type Error = Error;

    fn try_from(header: v1::LargeMessageHeader) -> Result<Self> {
        let v1::LargeMessageHeader { message, size, chunks, crc32c, .. } = header;
        Ok(Self { message: required("header.message", message)?.into(), size, chunks, crc32c })
    }
}

convert_struct!(Chunk <=> MessageChunk { number, data, crc32c });

impl From<v1::LargeMessageHeader> for v1::StoreLargeMessageRequest {
    fn from(header: v1::LargeMessageHeader) -> Self {
        Self { frame: Some(v1::store_large_message_request::Frame::Header(header)) }
    }
}

impl From<Chunk> for v1::StoreLargeMessageRequest {
    fn from(chunk: Chunk) -> Self {
        Self { frame: Some(v1::store_large_message_request::Frame::Chunk(chunk.into())) }
    }
}

impl ReadResponse for v1::ReadLargeMessageResponse {
    type Body = Stored<Message>;

    fn with_header(header: v1::ReadHeader, message: Stored<Message>) -> Self {
        let message = v1::GetMessageResponse::with_header(header, message);
        Self { frame: Some(v1::read_large_message_response::Frame::Message(message)) }
    }
}

impl From<Chunk> for v1::ReadLargeMessageResponse {
    fn from(chunk: Chunk) -> Self {
        Self { frame: Some(v1::read_large_message_response::Frame::Chunk(chunk.into())) }
    }
}

/// The first frame of a response, which holds the message. Errors: `Unexpected` for any other frame.
pub fn first_frame(frame: v1::ReadLargeMessageResponse) -> Result<(v1::ReadHeader, Stored<Message>)> {
    match frame.frame {
        Some(v1::read_large_message_response::Frame::Message(response)) => {
            Ok((expected("header", response.header)?, response.try_into()?))
        }
        other => Err(Error::Unexpected(format!("the stream does not begin with the message: {other:?}"))),
    }
}

/// A later frame of a response, which holds a chunk. Errors: `Unexpected` for any other frame.
pub fn next_chunk(frame: v1::ReadLargeMessageResponse) -> Result<Chunk> {
    match frame.frame {
        Some(v1::read_large_message_response::Frame::Chunk(chunk)) => Ok(chunk.into()),
        _ => Err(Error::Unexpected("a frame is not a chunk".into())),
    }
}
