//! Converts the gateway's requests from JSON, and its responses to JSON, within the call's memory.

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use meshstore_api::{
    limits,
    proto::json::reflect::{
        DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, SerializeOptions,
    },
};
use meshstore_etcd::errors::TOO_LARGE;
use prost::Message as _;
use serde::de::IgnoredAny;
use serde_json::Value;
use tonic::{Status, body::Body};

use super::{Messages, caller::to_etcd_status};
use crate::{
    execution::blocking,
    middleware::load_limits::{
        Memory, Part,
        estimate::{JsonParts, to_json_bytes},
        frames::{next_bytes, next_bytes_in_time},
    },
    protocol::{etcd::check_size, protobuf::fields},
};

/// Maximum number of values in the JSON of a request, counted by its commas.
const JSON_VALUES: usize = 50_000;
/// A response shorter than this is converted inline. Converting a longer one inline would hold up other calls.
pub(super) const SHORT_BYTES: usize = 64 << 10;

/// The requests in a body, encoded.
pub(super) fn requests(body: Body, method: &MethodDescriptor, max_bytes: usize, memory: Memory) -> Messages {
    let descriptor = method.input();
    let is_stream = method.is_client_streaming();
    let requests = Requests { body, buffer: BytesMut::new(), descriptor, is_stream, max_bytes, memory };
    let next = |mut requests: Requests| async move { Ok(requests.next().await?.map(|request| (request, requests))) };
    stream::try_unfold(requests, next).map_err(to_etcd_status).fuse().boxed()
}

struct Requests {
    body: Body,
    buffer: BytesMut,
    descriptor: MessageDescriptor,
    is_stream: bool,
    /// The limit for a request in protobuf.
    max_bytes: usize,
    memory: Memory,
}

impl Requests {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        self.memory.count(Part::Request, self.buffer.len());
        let mut has_ended = false;
        loop {
            // Parsing is tried only where a request can end, so that a long one is not parsed again for each of its parts.
            if has_ended || self.buffer.trim_ascii_end().ends_with(b"}") {
                let mut values = serde_json::Deserializer::from_slice(&self.buffer).into_iter::<IgnoredAny>();
                match (values.next(), values.byte_offset()) {
                    (Some(Ok(_)), length) => return self.pop_request(length).map(Some),
                    (Some(Err(error)), _) if has_ended || !error.is_eof() => return Err(malformed(&error)),
                    (None, _) => return Ok(None),
                    (Some(Err(_)), _) => {}
                }
            }
            has_ended = !self.read_more().await?;
        }
    }

    /// Appends the next bytes of the body to the buffer. Returns false at its end.
    async fn read_more(&mut self) -> Result<bool, Status> {
        let is_between_requests = self.is_stream && self.buffer.trim_ascii().is_empty();
        let more = match is_between_requests {
            true => next_bytes(&mut self.body).await?,
            false => next_bytes_in_time(&mut self.body).await?,
        };
        let Some(more) = more else { return Ok(false) };
        let length = self.buffer.len() + more.len();
        // Base64 adds a third.
        if length > 2 * self.max_bytes {
            return Err(TOO_LARGE.into());
        }
        // The buffer doubles when it grows.
        self.memory.reserve(Part::Request, 2 * length)?;
        self.buffer.extend_from_slice(&more);
        Ok(true)
    }

    /// Removes the request in the first `length` bytes from the buffer, and converts it.
    fn pop_request(&mut self, length: usize) -> Result<Bytes, Status> {
        let json = self.buffer.get(..length).unwrap_or_default();
        if json.iter().filter(|byte| **byte == b',').count() > JSON_VALUES {
            return Err(TOO_LARGE.into());
        }
        // It is parsed as JSON, then as a message, and then encoded.
        self.memory.reserve(Part::Request, self.buffer.len() + 3 * length + 2 * JsonParts::of(json).bytes())?;
        let mut value = serde_json::from_slice(json).map_err(|error| malformed(&error))?;
        drop_unknown_fields(&self.descriptor, &mut value);
        let read = DynamicMessage::deserialize(self.descriptor.clone(), value);
        let message = read.map_err(|error| malformed(&error))?.encode_to_vec();
        check_size(message.len(), self.max_bytes)?;
        self.buffer.advance(length);
        if length > limits::PIECE_BYTES {
            // The remaining bytes would keep the large buffer alive.
            self.buffer = BytesMut::from(&*self.buffer);
        }
        self.memory.count(Part::Request, self.buffer.len() + message.len());
        Ok(message.into())
    }
}

fn malformed(error: &serde_json::Error) -> Status {
    Status::invalid_argument(format!("the request is not valid JSON for this call: {error}"))
}

/// Removes unknown fields. The deserializer has an option for that, but it also reads an unknown enum name as 0, which would turn
/// a misspelled compare into another.
fn drop_unknown_fields(descriptor: &MessageDescriptor, json: &mut Value) {
    match json {
        Value::Array(items) => items.iter_mut().for_each(|item| drop_unknown_fields(descriptor, item)),
        Value::Object(fields) => fields.retain(|name, value| {
            let field = descriptor.get_field_by_name(name).or_else(|| descriptor.get_field_by_json_name(name));
            if let Some(Kind::Message(inner)) = field.as_ref().map(FieldDescriptor::kind) {
                drop_unknown_fields(&inner, value);
            }
            field.is_some()
        }),
        _ => {}
    }
}

/// A response as JSON. It is not refused for lack of memory, since it may acknowledge a write.
pub(super) fn to_json(descriptor: &MessageDescriptor, message: Bytes, memory: &Memory) -> Result<Vec<u8>, Status> {
    memory.count(Part::Response, to_json_bytes(descriptor, &message));
    let is_short = message.len() < SHORT_BYTES;
    let write = || {
        let unreadable =
            |error: &dyn std::error::Error| Status::internal(format!("the response cannot be read: {error}"));
        let mut json = serde_json::Serializer::new(Vec::with_capacity(2 * message.len()));
        let message = DynamicMessage::decode(descriptor.clone(), message).map_err(|error| unreadable(&error))?;
        let options = SerializeOptions::new().use_proto_field_name(true);
        message.serialize_with_options(&mut json, &options).map_err(|error| unreadable(&error))?;
        Ok::<_, Status>(json.into_inner())
    };
    let json = if is_short { write() } else { blocking(write) }?;
    memory.count(Part::Response, json.len());
    Ok(json)
}

/// The response to a range as JSON, in parts that are converted on demand. Converted at once, many short keys would take
/// twenty times their size. Each of the `chunks` is an encoded response with some of the fields.
pub(super) fn range_in_parts(
    descriptor: MessageDescriptor,
    chunks: Messages,
    memory: Memory,
) -> Result<Messages, Status> {
    let keys = descriptor.get_field_by_name("kvs").map(|field| (field.number(), field.kind()));
    let Some((keys_number, Kind::Message(key_descriptor))) = keys else {
        return Err(Status::internal("a range has no keys"));
    };
    let parts = RangeParts {
        chunks: Some(chunks),
        rest: Bytes::new(),
        other_fields: BytesMut::new(),
        descriptor,
        keys_number,
        key_descriptor,
        is_first: true,
        memory,
    };
    let next = |mut parts: RangeParts| async move { Ok(parts.next().await?.map(|part| (part, parts))) };
    Ok(stream::try_unfold(parts, next).boxed())
}

/// The part of a range that is not converted yet.
struct RangeParts {
    /// `None` after the last part.
    chunks: Option<Messages>,
    /// Encoded fields of the current chunk.
    rest: Bytes,
    /// The encoded fields that are not keys. They end the JSON, because only the last chunk has them.
    other_fields: BytesMut,
    descriptor: MessageDescriptor,
    /// The number of the field with the keys.
    keys_number: u32,
    key_descriptor: MessageDescriptor,
    is_first: bool,
    memory: Memory,
}

impl RangeParts {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            let keys = self.convert_keys()?;
            if !keys.is_empty() {
                return Ok(Some(keys));
            }
            // The next chunk may wait for memory, so this one is dropped first. Even an empty `rest` would keep it
            // alive.
            self.rest = Bytes::new();
            self.memory.count(Part::State, 0);
            let Some(chunks) = &mut self.chunks else { return Ok(None) };
            let Some(chunk) = chunks.try_next().await? else { return self.finish().map(Some) };
            self.memory.count(Part::State, chunk.len());
            self.rest = chunk;
        }
    }

    /// The next keys of the current chunk; empty if it has no more.
    fn convert_keys(&mut self) -> Result<Bytes, Status> {
        let mut part = Vec::new();
        while part.len() < limits::PIECE_BYTES {
            let Some(field) = fields(&self.rest).next() else { break };
            let length = field.encoded.len();
            if let Some(key) = field.content.filter(|_| field.number == self.keys_number) {
                part.extend_from_slice(if self.is_first { br#"{"kvs":["# } else { b"," });
                self.is_first = false;
                part.append(&mut to_json(&self.key_descriptor, self.rest.slice_ref(key), &self.memory)?);
            } else {
                self.other_fields.extend_from_slice(field.encoded);
            }
            self.rest.advance(length);
        }
        Ok(part.into())
    }

    fn finish(&mut self) -> Result<Bytes, Status> {
        self.chunks = None;
        let mut json = to_json(&self.descriptor, self.other_fields.split().freeze(), &self.memory)?;
        if !self.is_first {
            // The header is always there, so the end of the list and a comma can replace the opening brace.
            json.splice(..1, *b"],");
        }
        Ok(json.into())
    }
}
