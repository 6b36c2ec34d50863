//! Relays the messages of watches in pieces. All events of a revision are one message, which may not fit into memory.

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use meshstore_api::{
    limits,
    proto::json::reflect::{Kind, MessageDescriptor},
};
use tonic::{Status, body::Body};

use super::{
    caller::to_etcd_status,
    json::{SHORT_BYTES, to_json},
};
use crate::{
    execution::blocking,
    middleware::load_limits::{Memory, frames::next_bytes},
    protocol::{FRAME_BYTES, frame_head, protobuf::fields},
};

/// A message up to this length is passed on whole.
const WHOLE_BYTES: usize = 256 << 10;

/// A part of an encoded message that consists of whole fields.
pub(super) struct Piece {
    /// The length of the message, if this is its first piece.
    message_bytes: Option<u32>,
    fields: Bytes,
    is_last: bool,
}

pub(super) type Pieces = BoxStream<'static, Result<Piece, Status>>;

impl Piece {
    /// Its bytes in a gRPC body.
    pub(super) fn into_grpc(self) -> Bytes {
        match self.message_bytes {
            Some(bytes) => [&frame_head(bytes)[..], &self.fields].concat().into(),
            None => self.fields,
        }
    }
}

/// The messages in the body of the handler's response.
pub(super) fn pieces(body: Body) -> Pieces {
    let reader = Reader { body, buffer: BytesMut::new(), left: 0 };
    let next = |mut reader: Reader| async move { Ok(reader.next().await?.map(|piece| (piece, reader))) };
    stream::try_unfold(reader, next).map_err(to_etcd_status).boxed()
}

struct Reader {
    body: Body,
    buffer: BytesMut,
    /// How much of the current message was not passed on yet.
    left: usize,
}

impl Reader {
    async fn next(&mut self) -> Result<Option<Piece>, Status> {
        let mut message_bytes = None;
        loop {
            if self.left == 0 && message_bytes.is_none() && self.buffer.len() >= FRAME_BYTES {
                self.buffer.advance(1);
                self.left = *message_bytes.insert(self.buffer.get_u32()) as usize;
            }
            let is_in_message = self.left > 0 || message_bytes.is_some();
            if is_in_message && let Some(length) = self.next_length() {
                let fields = self.buffer.split_to(length).freeze();
                if length > limits::PIECE_BYTES {
                    // The remaining bytes would keep the large buffer alive.
                    self.buffer = BytesMut::from(&*self.buffer);
                }
                self.left -= length;
                return Ok(Some(Piece { message_bytes, fields, is_last: self.left == 0 }));
            }
            match next_bytes(&mut self.body).await? {
                Some(bytes) => self.buffer.extend_from_slice(&bytes),
                None if is_in_message => return Err(Status::unavailable("the watch ended in the middle of a message")),
                None => return Ok(None),
            }
        }
    }

    /// The length of the next piece; `None` if more must be read first.
    fn next_length(&self) -> Option<usize> {
        match self.buffer.len() {
            buffered if buffered >= self.left => Some(self.left),
            buffered if buffered < WHOLE_BYTES => None,
            _ => Some(fields(&self.buffer).map(|field| field.encoded.len()).sum()).filter(|length| *length > 0),
        }
    }
}

/// Converts messages to the gateway's lines. A long one is converted event by event, since many short events would take twenty
/// times their size.
pub(super) struct JsonLines {
    descriptor: MessageDescriptor,
    /// The field number of the events. It is the last field, so the first piece of a message contains all other fields.
    events_number: u32,
    event_descriptor: MessageDescriptor,
    memory: Memory,
    /// Whether a line is unfinished, and has events.
    has_events: bool,
}

impl JsonLines {
    pub(super) fn new(descriptor: MessageDescriptor, memory: Memory) -> Result<Self, Status> {
        let events = descriptor.get_field_by_name("events").map(|field| (field.number(), field.kind()));
        let Some((events_number, Kind::Message(event_descriptor))) = events else {
            return Err(Status::internal("the response of a watch has no events"));
        };
        Ok(Self { descriptor, events_number, event_descriptor, memory, has_events: false })
    }

    /// Whether the last piece has left its line unfinished.
    pub(super) fn is_in_line(&self) -> bool {
        self.has_events
    }

    pub(super) fn convert(&mut self, piece: Piece) -> Result<Bytes, Status> {
        if piece.message_bytes.is_some_and(|bytes| (bytes as usize) < SHORT_BYTES) {
            let json = to_json(&self.descriptor, piece.fields, &self.memory)?;
            return Ok([&b"{\"result\":"[..], &json, b"}\n"].concat().into());
        }
        blocking(|| self.convert_long(piece))
    }

    fn convert_long(&mut self, piece: Piece) -> Result<Bytes, Status> {
        let mut json = Vec::new();
        if piece.message_bytes.is_some() {
            let others = fields(&piece.fields).take_while(|field| field.number != self.events_number);
            let others = piece.fields.slice(..others.map(|field| field.encoded.len()).sum::<usize>());
            json.extend_from_slice(b"{\"result\":");
            json.append(&mut to_json(&self.descriptor, others, &self.memory)?);
            // The header is always there, so a comma can follow in place of the closing brace.
            json.pop();
        }
        for field in fields(&piece.fields).filter(|field| field.number == self.events_number) {
            json.extend_from_slice(if self.has_events { b"," } else { br#","events":["# });
            self.has_events = true;
            let event = piece.fields.slice_ref(field.content.unwrap_or_default());
            json.append(&mut to_json(&self.event_descriptor, event, &self.memory)?);
        }
        if piece.is_last {
            json.extend_from_slice(if std::mem::take(&mut self.has_events) { b"]}}\n" } else { b"}}\n" });
        }
        Ok(json.into())
    }
}
