//! Receives the content of a message and checks it chunk by chunk.

use bytes::{Bytes, BytesMut};
use meshstore_api::{
    Error, Result, limits,
    model::mesh::{Chunk, LargeContent, Message, UploadHeader},
};

use crate::mesh::message;

/// How many missing chunks an error lists.
const MAX_LISTED_CHUNKS: usize = 5;

/// A message that is being received. Content that fits into a record is collected here; larger content is uploaded as it arrives.
#[derive(Debug)]
pub struct Assembly {
    announced: UploadHeader,
    /// Length and checksum of each chunk that has arrived.
    arrived: Vec<Option<(usize, u32)>>,
    bytes: u64,
    buffer: Option<Vec<Bytes>>,
}

/// A completely received message.
#[derive(Debug, PartialEq, Eq)]
pub enum Assembled {
    /// Small enough to be stored like any other message.
    Whole(Message),
    /// The content is in an upload.
    Upload(Message, LargeContent),
}

impl Assembly {
    /// Begins to receive a message. Errors: `InvalidArgument`.
    pub fn begin(announced: UploadHeader) -> Result<Self> {
        let UploadHeader { message, size, chunks, .. } = &announced;
        message::check(message)?;
        let header_field = |field: &str| format!("header.{field}");
        if !message.content.is_empty() {
            return Err(Error::invalid(
                header_field("message.content"),
                "",
                "must be empty: the content comes in chunks",
            ));
        }
        let max = limits::LARGE_MESSAGE_BYTES as u64;
        let max_chunk_bytes = limits::MESSAGE_CHUNK_BYTES as u64;
        if *size > max {
            let rule = format!("must be at most {max}: no message has more bytes of content");
            return Err(Error::invalid(header_field("size"), size.to_string(), rule));
        }
        let max = (*size).min(limits::MESSAGE_CHUNKS as u64);
        let min = size.div_ceil(max_chunk_bytes);
        if !(min..=max).contains(&u64::from(*chunks)) {
            let rule =
                format!("must be from {min} to {max} for {size} bytes in chunks of 1 to {max_chunk_bytes} bytes");
            return Err(Error::invalid(header_field("chunks"), chunks.to_string(), rule));
        }
        let buffer = (*size <= limits::VALUE_BYTES as u64).then(|| vec![Bytes::new(); *chunks as usize]);
        Ok(Self { arrived: vec![None; *chunks as usize], announced, bytes: 0, buffer })
    }

    /// The header that the client sent.
    pub fn announced(&self) -> &UploadHeader {
        &self.announced
    }

    /// Whether the content is collected here and needs no upload.
    pub fn is_buffered(&self) -> bool {
        self.buffer.is_some()
    }

    /// Accepts a chunk, and returns it for the upload. Errors: `InvalidArgument`; the message can then no longer be stored.
    pub fn take(&mut self, chunk: Chunk) -> Result<Chunk> {
        let Chunk { number, data, crc32c } = &chunk;
        let label = format!("chunk {number}");
        let refuse = |field: &str, value: String, rule: String| Err(Error::invalid(field, value, rule));
        let announced = self.announced.chunks;
        let Some(slot) = self.arrived.get_mut(*number as usize) else {
            let rule = format!("must be below {announced}, the announced number of chunks");
            return refuse("chunk.number", number.to_string(), rule);
        };
        if slot.is_some() {
            return refuse(
                "chunk.number",
                number.to_string(),
                "must be sent only once: this chunk was already received".into(),
            );
        }
        if data.is_empty() {
            return refuse("chunk.data", label, "must not be empty".into());
        }
        if data.len() > limits::MESSAGE_CHUNK_BYTES {
            let rule = format!("must be at most {} bytes long, is {}", limits::MESSAGE_CHUNK_BYTES, data.len());
            return refuse("chunk.data", label, rule);
        }
        let checksum = crc32c::crc32c(data);
        if checksum != *crc32c {
            let rule = format!("must be the CRC32C of the chunk's data, which is {checksum:#010x}");
            return refuse("chunk.crc32c", format!("{crc32c:#010x} of {label}"), rule);
        }
        self.bytes += data.len() as u64;
        if self.bytes > self.announced.size {
            let rule = format!("must not exceed the announced size: {} bytes for all chunks", self.announced.size);
            return refuse("chunk.data", format!("{} bytes with {label}", self.bytes), rule);
        }
        *slot = Some((data.len(), checksum));
        if let Some(buffer) = self.buffer.as_mut().and_then(|buffer| buffer.get_mut(*number as usize)) {
            buffer.clone_from(data);
        }
        Ok(chunk)
    }

    /// Completes the message. Errors: `InvalidArgument` if the chunks do not match the header.
    pub fn end(self) -> Result<Assembled> {
        let Self { announced: UploadHeader { message, size, chunks, crc32c: expected }, arrived, bytes, buffer } = self;
        let missing: Vec<usize> =
            arrived.iter().enumerate().filter(|(_, chunk)| chunk.is_none()).map(|(number, _)| number).collect();
        if !missing.is_empty() {
            let listed: Vec<String> = missing.iter().take(MAX_LISTED_CHUNKS).map(ToString::to_string).collect();
            let ellipsis = if missing.len() > MAX_LISTED_CHUNKS { ", ..." } else { "" };
            let rule = format!(
                "all {chunks} chunks must come before the stream ends, {} did not: {}{ellipsis}",
                missing.len(),
                listed.join(", ")
            );
            return Err(Error::invalid("chunks", "", rule));
        }
        if bytes != size {
            let rule = format!("must be the total size of the chunks, which is {bytes} bytes");
            return Err(Error::invalid("header.size", size.to_string(), rule));
        }
        let sum = |whole, (length, sum): (usize, u32)| crc32c::crc32c_combine(whole, sum, length);
        let crc32c = arrived.into_iter().flatten().fold(0, sum);
        if let Some(expected) = expected.filter(|expected| *expected != crc32c) {
            let rule = format!("must be the CRC32C of the whole content, which is {crc32c:#010x}");
            return Err(Error::invalid("header.crc32c", format!("{expected:#010x}"), rule));
        }
        Ok(match buffer {
            Some(buffer) => Assembled::Whole(Message { content: concat(buffer), ..message }),
            None => Assembled::Upload(message, LargeContent { size, chunks, crc32c }),
        })
    }
}

fn concat(mut parts: Vec<Bytes>) -> Bytes {
    if parts.len() == 1 {
        return parts.pop().unwrap_or_default();
    }
    let mut joined = BytesMut::with_capacity(parts.iter().map(Bytes::len).sum());
    parts.iter().for_each(|part| joined.extend_from_slice(part));
    joined.freeze()
}
