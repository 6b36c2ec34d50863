//! Calls by gRPC path, with encoded messages. The bindings for other languages are built on these.
//!
//! Such a call takes the same route as a typed one. A write gets a sequence number of the session, and a read this client's read
//! mode. Both are added to the encoded request without decoding it: protobuf merges a field that occurs twice.

use std::{collections::HashMap, sync::LazyLock};

use bytes::Bytes;
use meshstore_api::{Error, Result, limits, model::watch::WatchRequest, proto::v1};
use prost::Message;

use super::{
    call::Call,
    endpoints::Preference,
    requests::min_revision,
    rpc::{InjectedField, Kind, Method},
    unary::{EncodedRequest, decode, encode_field},
};
use crate::{Client, WatchBuilder, Written};

static METHODS: &[Method] = include!(concat!(env!("GENERATED"), "/paths.rs"));

const COMMIT_MAIL_PATH: &str = "/meshstore.v1.Mailbox/Commit";
const READ_LARGE_PATH: &str = "/meshstore.v1.Mesh/ReadLargeMessage";

static BY_PATH: LazyLock<HashMap<&str, &Method>> =
    LazyLock::new(|| METHODS.iter().map(|method| (method.path, method)).collect());

fn method(path: &str) -> Result<&'static Method> {
    let unknown = || Error::invalid("path", path, "must name a unary call, like /meshstore.v1.Storage/Get");
    BY_PATH.get(path).copied().ok_or_else(unknown)
}

/// The header, which is the first field of every read response. The build script checks this, and also that write
/// responses begin like a `WriteResponse`.
#[derive(Message)]
struct ReadResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<v1::ReadHeader>,
}

impl Client {
    /// Makes the unary call with this path, for example `/meshstore.v1.Storage/Get`. Takes and returns encoded protobuf messages.
    ///
    /// Deadline, retries, fence and transaction are those of any call, and a write is executed once. Leave the field `attempt`
    /// empty; the field `read`, if set, overrides the client's read mode.
    ///
    /// Large messages need no streams: `Mailbox/Commit` can send one, and `Mesh/ReadLargeMessage` returns a `GetMessageResponse` with
    /// the whole content.
    ///
    /// Errors: `InvalidArgument` if there is no such call, if it is a stream, or if this client has a [lease](Self::with_lease);
    /// those of the call.
    pub async fn call_encoded(&self, path: &str, message: Bytes) -> Result<Bytes> {
        if path == READ_LARGE_PATH {
            return Box::pin(self.get_large_encoded(message)).await;
        }
        let method = method(path)?;
        if self.lease != 0 {
            return Err(Error::invalid(
                "lease",
                self.lease.to_string(),
                "must be set in the encoded request, not in the client",
            ));
        }
        if path == COMMIT_MAIL_PATH && message.len() > limits::VALUE_BYTES {
            return Ok(Box::pin(self.commit_mail(decode(message)?)).await?.encode_to_vec().into());
        }
        let call = |preference| Call::new(self, method.name, preference);
        match method.injected_field {
            InjectedField::Attempt(_) => {
                let response = EncodedRequest { method, message }.write(self).await?;
                let v1::WriteResponse { revision, leader_id } = decode(response.clone())?;
                self.observe_write(Written { revision, leader_id });
                Ok(response)
            }
            InjectedField::ReadOptions(number) => {
                let options = self.read_options();
                let message = [encode_field(number, &options).as_slice(), &message].concat().into();
                let call = call(self.read_preference()).with_min_revision(min_revision(&options));
                let response = EncodedRequest { method, message }.send(call).await?;
                if let ReadResponse { header: Some(header) } = decode(response.clone())? {
                    self.shared.observe_revision(header.revision);
                }
                Ok(response)
            }
            InjectedField::None => {
                let mut call = call(Preference::Leader);
                // A write without a sequence number is not sent again once it may have been executed.
                call.is_idempotent = !method.kind.is_write;
                EncodedRequest { method, message }.send(call).await
            }
        }
    }

    async fn get_large_encoded(&self, request: Bytes) -> Result<Bytes> {
        let v1::ReadLargeMessageRequest { read, id } = decode(request)?;
        let mode = read.map_or(self.mode, |read| Some(read).into());
        let stored = self.without_fence().messages().with_read(mode).get_large(&id).await?;
        Ok(v1::GetMessageResponse::from(stored).encode_to_vec().into())
    }

    /// Like [`watch`](Self::watch), with the settings of an encoded `WatchRequest`.
    ///
    /// Errors: `InvalidArgument`.
    pub fn watch_encoded(&self, message: Bytes) -> Result<WatchBuilder> {
        let request = v1::WatchRequest::decode(message);
        let mut request = request.map_err(|error| Error::invalid("request", "", error.to_string()))?;
        request.read.get_or_insert_with(|| self.mode.into());
        Ok(WatchBuilder::from_request(self.clone(), WatchRequest::try_from(request)?))
    }
}
