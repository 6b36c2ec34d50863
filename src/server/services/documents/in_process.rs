//! The calls for collections and documents on an embedded store. They are neither audited nor counted.

use bytes::Bytes;
use meshstore_api::{Error, Result, model::Principal, proto::v1};
use meshstore_domain::documents::access::Actor;
use meshstore_platform::executor::Threads;
use prost::Message;
use tokio::time::Instant;

use super::handler::{Handler, with_document_calls};
use crate::{
    execution::{
        searches::Searches,
        transactions::{TransactionHost, Transactions},
    },
    middleware::call::Call,
};

/// One call from the application that embeds a store.
pub struct InProcess<'a, H> {
    /// The store.
    pub store: &'a H,
    /// Its open transactions.
    pub transactions: &'a Transactions,
    /// The scheduler of its searches.
    pub searches: &'a Searches,
    /// The caller.
    pub principal: &'a Principal,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<&'a str>,
    /// When the caller stops waiting.
    pub deadline: Instant,
}

impl<H: TransactionHost> InProcess<'_, H> {
    /// Makes the call with this gRPC path. Takes and returns encoded messages.
    ///
    /// Errors: `Refused` if only a cluster has the call; `InvalidArgument` if the request cannot be decoded; those of the call.
    pub async fn call_encoded(self, path: &str, request: Bytes) -> Result<Vec<u8>> {
        let Self { store, transactions, searches, principal, transaction, deadline } = self;
        let handler = |service: &str| {
            let call = Call::in_process(principal, transactions, transaction, deadline);
            let actor = Actor::new(principal, service)?;
            Ok::<_, Error>(Handler { call, actor, store, searches, executor: &Threads {}, recorder: None })
        };
        macro_rules! match_path {
            ($($name:ident($request:ident) -> $response:ident, $method:literal, $operation:expr;)*) => {
                match path {
                    $(concat!("/meshstore.v1.Broker/", $method) => {
                        let request = v1::$request::decode(request).map_err(|error| Error::invalid("request", "", error.to_string()))?;
                        let responding = Box::pin(handler(&request.service)?.$name(request));
                        Ok(responding.await?.encode_to_vec())
                    })*
                    _ => Err(Error::Refused("this call needs the backend cluster".into())),
                }
            };
        }
        with_document_calls!(match_path)
    }
}
