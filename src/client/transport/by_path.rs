//! Calls by their path, with encoded messages: what bindings for other languages are built on.
//!
//! Such a call goes the same way as a typed one. A write gets a sequence number of the session, and a read this client's read
//! mode. Both are added to the encoded request without decoding it: protobuf merges a field that occurs twice.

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
    requests::{RetryableWrite, min_revision},
    rpc::Kind,
};
use crate::{Client, WatchBuilder, Written, strict_namespaces::NamespaceCheck};

/// A unary call.
struct Method {
    path: &'static str,
    name: &'static str,
    kind: Kind,
    injected_field: InjectedField,
}

/// Which field the client adds to a request.
#[derive(Clone, Copy)]
enum InjectedField {
    /// A write in the session. Holds the protobuf field number of the request's `attempt`.
    Attempt(u32),
    /// A read in the client's read mode. Holds the protobuf field number of the request's `read`.
    ReadOptions(u32),
    /// The request is sent unchanged.
    None,
}

static METHODS: &[Method] = include!(concat!(env!("GENERATED"), "/paths.rs"));

static BY_PATH: LazyLock<HashMap<&str, &Method>> =
    LazyLock::new(|| METHODS.iter().map(|method| (method.path, method)).collect());

/// The first field of the response to each read. The build checks that, and that answers to writes begin like a `WriteResponse`.
#[derive(Message)]
struct ReadResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<v1::ReadHeader>,
}

/// An encoded request, and its method.
struct EncodedRequest {
    method: &'static Method,
    message: Bytes,
}

impl RetryableWrite for EncodedRequest {
    type Response = Bytes;

    async fn attempt(&self, call: &mut Call<'_>, attempt: Option<Attempt>) -> Result<Bytes> {
        let Self { method, message } = self;
        let message = match (method.injected_field, attempt) {
            (InjectedField::Attempt(number), Some(attempt)) => {
                [message.as_ref(), &encode_field(number, &v1::Attempt::from(attempt))].concat().into()
            }
            _ => message.clone(),
        };
        call.attempt_encoded(method.kind, method.path, message).await
    }
}

impl EncodedRequest {
    async fn run(&self, mut call: Call<'_>) -> Result<Bytes> {
        // A change without a sequence number is not sent again once it may have been executed.
        call.is_idempotent = !self.method.kind.is_write;
        loop {
            match self.attempt(&mut call, None).await {
                Ok(response) => return Ok(response),
                Err(error) => call.wait_to_retry(error).await?,
            }
        }
    }
}

impl Client {
    /// Makes the unary call with this path, for example `/meshstore.v1.Storage/Get`. Takes and returns encoded protobuf messages.
    ///
    /// Deadline, retries, fence and transaction are those of any call, and a write is executed once. Leave the field `attempt`
    /// empty; the field `read`, if set, overrides the client's read mode.
    ///
    /// Errors: `InvalidArgument` if there is no such call, if it is a stream, or if this client has a [lease](Self::with_lease);
    /// those of the call.
    pub async fn call_encoded(&self, path: &str, message: Bytes) -> Result<Bytes> {
        let check = if self.shared.strict_namespaces { NamespaceCheck::of_encoded(path, &message) } else { None };
        if let Some(check) = check.as_ref().filter(|check| check.is_needed_before()) {
            self.require_namespace(check).await?;
        }
        let outcome = self.send_by_path(path, message).await;
        if let Some(check) = check.as_ref().filter(|check| check.is_needed_after(&outcome)) {
            self.require_namespace(check).await?;
        }
        outcome
    }

    async fn send_by_path(&self, path: &str, message: Bytes) -> Result<Bytes> {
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
        match method.injected_field {
            InjectedField::Attempt(_) => {
                let response = self.retry_write(call(Preference::Leader), &EncodedRequest { method, message }).await?;
                let v1::WriteResponse { revision, leader_id } = decode_common_fields(&response)?;
                self.observe_write(Written { revision, leader_id });
                Ok(response)
            }
            InjectedField::ReadOptions(number) => {
                let options = self.read_options();
                let message = [encode_field(number, &options).as_slice(), &message].concat().into();
                let call = call(self.read_preference()).with_min_revision(min_revision(&options));
                let response = EncodedRequest { method, message }.run(call).await?;
                if let ReadResponse { header: Some(header) } = decode_common_fields(&response)? {
                    self.shared.observe_revision(header.revision);
                }
                Ok(response)
            }
            InjectedField::None => EncodedRequest { method, message }.run(call(Preference::Leader)).await,
        }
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

/// Encodes a message as the field with this number.
fn encode_field(number: u32, message: &impl Message) -> Vec<u8> {
    let mut encoded = Vec::new();
    prost::encoding::message::encode(number, message, &mut encoded);
    encoded
}

/// Decodes the fields that all responses of a kind have, and skips the others.
fn decode_common_fields<M: Message + Default>(response: &Bytes) -> Result<M> {
    M::decode(response.clone()).map_err(|error| Error::Unexpected(format!("the answer cannot be read: {error}")))
}
