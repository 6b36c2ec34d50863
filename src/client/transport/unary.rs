//! Unary requests in their encoded form, which typed calls and calls by path share.
//!
//! An `async` body is compiled in every crate that awaits it, and once for each of its type parameters. The functions here are
//! not generic and return boxed futures, so the retry loop and everything below it is compiled once.

use std::{pin::Pin, sync::Arc};

use bytes::Bytes;
use meshstore_api::{Error, Result, model::session::Attempt, proto::v1};
use prost::Message;

use super::{
    call::{Call, Retryable},
    elapsed,
    endpoints::{Endpoint, Preference},
    rpc::{InjectedField, Method},
};
use crate::{Client, transaction::Passage};

/// The future of an encoded response.
type ResponseFuture<'a> = Pin<Box<dyn Future<Output = Result<Bytes>> + Send + 'a>>;

/// An encoded request, and its method.
pub(crate) struct EncodedRequest {
    pub(super) method: &'static Method,
    pub(super) message: Bytes,
}

impl EncodedRequest {
    /// Sends the request unchanged, with retries.
    pub(super) fn send(self, mut call: Call<'_>) -> ResponseFuture<'_> {
        if let Some(buffer) = &call.client().buffer {
            return Box::pin(async move {
                match buffer.call(call.client(), self.method.path, &self.message).await? {
                    Passage::Answered(response) => Ok(response),
                    Passage::Alone(inside) => Call::new(&inside, self.method.name, Preference::Leader).run(&self).await,
                }
            });
        }
        Box::pin(async move { call.run(&self).await })
    }

    /// Sends the request to one endpoint. It is retried only after a rotation of the credentials.
    pub(super) fn send_once(self, client: &Client, endpoint: Arc<Endpoint>) -> ResponseFuture<'_> {
        Box::pin(async move {
            let mut call = Call::new(client, self.method.name, Preference::Any);
            call.preference = Preference::Only(endpoint);
            loop {
                match self.attempt(&mut call, None).await {
                    Err(error) if call.failed_by_rotation => call.wait_to_retry(error).await?,
                    outcome => return outcome,
                }
            }
        })
    }

    /// Sends the request as a write of the client's session, with retries.
    pub(super) fn write(self, client: &Client) -> ResponseFuture<'_> {
        if let Some(buffer) = &client.buffer {
            return Box::pin(async move {
                match buffer.call(client, self.method.path, &self.message).await? {
                    Passage::Answered(response) => Ok(response),
                    Passage::Alone(inside) => self.write(&inside).await,
                }
            });
        }
        let call = Call::new(client, self.method.name, Preference::Leader);
        Box::pin(async move { client.retry_write(call, &self).await })
    }
}

impl Retryable for EncodedRequest {
    type Response = Bytes;

    async fn attempt(&self, call: &mut Call<'_>, attempt: Option<Attempt>) -> Result<Bytes> {
        let message = elapsed::correct(self.method, &self.message, || call.elapsed_ms());
        let message = match (self.method.injected_field, attempt) {
            (InjectedField::Attempt(number), Some(attempt)) => {
                [message.as_ref(), &encode_field(number, &v1::Attempt::from(attempt))].concat().into()
            }
            _ => message,
        };
        call.attempt_unary(self.method, message).await
    }
}

/// Encodes a message as the field with this number.
pub(super) fn encode_field(number: u32, message: &impl Message) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(prost::encoding::message::encoded_len(number, message));
    prost::encoding::message::encode(number, message, &mut encoded);
    encoded
}

/// Decodes a response. Fields that `M` does not have are skipped.
pub(super) fn decode<M: Message + Default>(response: Bytes) -> Result<M> {
    M::decode(response).map_err(|error| Error::Unexpected(format!("the response cannot be read: {error}")))
}
