//! Calls by their path, with encoded messages: what bindings for other languages are built on.
//!
//! Such a call goes the same way as a typed one. A write gets its place in the session, and a read this client's read mode.
//! Both are added to the encoded request without decoding it: protobuf merges a field that occurs twice.

use std::{collections::HashMap, sync::LazyLock};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    model::{session::Attempt, watch::WatchRequest},
    proto::v1,
};
use prost::Message;

use super::{
    call::Call,
    endpoints::Preference,
    requests::{Attempts, least},
    rpc::Kind,
};
use crate::{Client, Watching, Written};

/// A unary call.
struct Method {
    path: &'static str,
    name: &'static str,
    kind: Kind,
    way: Way,
}

/// How a call is made.
#[derive(Clone, Copy)]
enum Way {
    /// In the session. With the number of the field `attempt`.
    Write(u32),
    /// In the client's read mode. With the number of the field `read`.
    Read(u32),
    /// As it is; it may be repeated.
    Ask,
}

static METHODS: &[Method] = include!(concat!(env!("GENERATED"), "/paths.rs"));

static BY_PATH: LazyLock<HashMap<&str, &Method>> =
    LazyLock::new(|| METHODS.iter().map(|method| (method.path, method)).collect());

/// The first field of the answer to each read. The build checks that, and that answers to writes begin like a `WriteResponse`.
#[derive(Message)]
struct ReadResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<v1::ReadHeader>,
}

/// An encoded request, and its method.
struct Encoded {
    method: &'static Method,
    message: Bytes,
}

impl Attempts for Encoded {
    type Reply = Bytes;

    async fn attempt(&self, call: &mut Call<'_>, place: Option<Attempt>) -> Result<Bytes> {
        let Self { method, message } = self;
        let message = match (method.way, place) {
            (Way::Write(number), Some(place)) => {
                [message.as_ref(), &field(number, &v1::Attempt::from(place))].concat().into()
            }
            _ => message.clone(),
        };
        call.attempt_encoded(method.kind, method.path, message).await
    }
}

impl Encoded {
    async fn until_answered(&self, mut call: Call<'_>) -> Result<Bytes> {
        // A change that has no place in a session is not sent again once it may have been executed.
        call.repeatable = !self.method.kind.changes;
        loop {
            match self.attempt(&mut call, None).await {
                Ok(reply) => return Ok(reply),
                Err(error) => call.again(error).await?,
            }
        }
    }
}

impl Client {
    /// Makes the unary call with this path, for example `/meshstore.v1.Storage/Get`. Takes and returns encoded protobuf messages.
    ///
    /// Deadline, retries, fence and transaction are those of any call, and a write is executed once. Leave the field `attempt`
    /// empty; what the field `read` says wins over the client's read mode.
    ///
    /// Errors: `InvalidArgument` if there is no such call, if it is a stream, or if this client has a [lease](Self::with_lease);
    /// those of the call.
    pub async fn call_encoded(&self, path: &str, message: Bytes) -> Result<Bytes> {
        let unknown = || Error::invalid("path", path, "must name a unary call, like /meshstore.v1.Storage/Get");
        let method = *BY_PATH.get(path).ok_or_else(unknown)?;
        if self.lease != 0 {
            return Err(Error::invalid(
                "lease",
                self.lease.to_string(),
                "must be set in the encoded request, not in the client",
            ));
        }
        let call = |preference| Call::new(self, method.name, preference);
        match method.way {
            Way::Write(_) => {
                let reply = self.execute_by(call(Preference::Leader), &Encoded { method, message }).await?;
                let v1::WriteResponse { revision, leader_id } = decoded(&reply)?;
                self.note_written(Written { revision, leader_id });
                Ok(reply)
            }
            Way::Read(number) => {
                let options = v1::ReadOptions::from(self.mode);
                let message = [field(number, &options).as_slice(), &message].concat().into();
                let call = call(self.read_preference()).reading(least(&options));
                let reply = Encoded { method, message }.until_answered(call).await?;
                if let ReadResponse { header: Some(header) } = decoded(&reply)? {
                    self.shared.seen(header.revision);
                }
                Ok(reply)
            }
            Way::Ask => Encoded { method, message }.until_answered(call(Preference::Leader)).await,
        }
    }

    /// Like [`watch`](Self::watch), with the settings of an encoded `WatchRequest`.
    ///
    /// Errors: `InvalidArgument`.
    pub fn watch_encoded(&self, message: Bytes) -> Result<Watching> {
        let request = v1::WatchRequest::decode(message);
        let mut request = request.map_err(|error| Error::invalid("request", "", error.to_string()))?;
        request.read.get_or_insert_with(|| self.mode.into());
        Ok(Watching::requested(self.clone(), WatchRequest::try_from(request)?))
    }
}

/// Encodes a message as the field with this number.
fn field(number: u32, message: &impl Message) -> Vec<u8> {
    let mut encoded = Vec::new();
    prost::encoding::message::encode(number, message, &mut encoded);
    encoded
}

/// Decodes the fields that all answers of a kind have, and skips the others.
fn decoded<M: Message + Default>(reply: &Bytes) -> Result<M> {
    M::decode(reply.clone()).map_err(|error| Error::Unexpected(format!("the answer cannot be read: {error}")))
}
