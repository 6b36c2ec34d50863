//! A pass-through gRPC codec. Callers encode and decode messages themselves, so the transport handles only bytes.

use bytes::{Buf, BufMut, Bytes};
use tonic::{
    Status,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// A codec for messages that are already encoded.
#[derive(Clone, Copy, Default)]
pub(crate) struct BytesCodec;

/// By default tonic allocates 8 KiB for each message, and even a small slice of the message would keep all of that in
/// memory.
fn small_buffer() -> BufferSettings {
    let initial_bytes = 512;
    let yield_threshold_bytes = meshstore_api::limits::PIECE_BYTES;
    BufferSettings::new(initial_bytes, yield_threshold_bytes)
}

impl Codec for BytesCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn buffer_settings(&self) -> BufferSettings {
        small_buffer()
    }

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn buffer_settings(&self) -> BufferSettings {
        small_buffer()
    }

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
