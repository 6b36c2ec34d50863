//! The gRPC calls that the client makes, as types: the method for each request, and the type of its response.
//!
//! One function makes all calls (`call.rs`), so deadlines, retries and the choice of an endpoint exist once. What it must know
//! about each call is declared in `proto/` (`options.proto`), from which the build generates the implementations of the traits
//! below; only calls that return a stream are written here by hand. `call.rs` sends and receives bytes, and the types
//! exist only here, which keeps the compile time per method low.

use bytes::Bytes;
use meshstore_api::{
    Result, limits,
    model::session::Attempt,
    proto::v1::{self, cluster_client::ClusterClient, mesh_client::MeshClient},
};
use prost::Message as _;
use tonic::{Request, Streaming};

use super::{
    call::{Call, Retryable},
    multiplex::Connection,
    unary::{EncodedRequest, decode},
};
use crate::Written;

/// A unary request, together with the method that takes it.
pub(crate) trait Rpc: Clone + Send + Sync + 'static {
    /// The response.
    type Response: Send;
    const METHOD: &'static Method;
    // These two have no default bodies, which would be compiled again in each crate that makes the call.
    fn encode(self) -> EncodedRequest;
    fn decode(response: Bytes) -> Result<Self::Response>;
}

/// A unary method.
pub(crate) struct Method {
    pub(crate) path: &'static str,
    /// Its name in error messages.
    pub(crate) name: &'static str,
    pub(super) kind: Kind,
    pub(super) injected_field: InjectedField,
}

/// Which field the client adds to a request.
#[derive(Clone, Copy)]
pub(super) enum InjectedField {
    /// A write in the session. Holds the protobuf field number of the request's `attempt`.
    Attempt(u32),
    /// A read in the client's read mode. Holds the protobuf field number of the request's `read`.
    ReadOptions(u32),
    /// The request is sent unchanged.
    None,
}

/// The properties of a method that decide how it is retried and which headers it gets.
#[derive(Clone, Copy)]
pub(crate) struct Kind {
    /// Whether the call changes something and is not idempotent. An idempotent call to the leader is neither a write nor a read.
    pub(crate) is_write: bool,
    /// Whether the call is refused if the client's fence is no longer valid.
    pub(crate) is_fenced: bool,
    /// Whether any node serves the call from its own data. Then an attempt may continue for as long as that node is alive.
    pub(crate) is_read: bool,
}

impl Kind {
    /// A call that changes the store.
    pub(crate) const WRITE: Self = Self { is_write: true, is_fenced: true, is_read: false };
    /// A call that changes nothing.
    pub(crate) const READ: Self = Self { is_write: false, is_fenced: false, is_read: true };
}

/// A request that changes the store, and therefore gets a sequence number of the session.
pub(crate) trait Write: Rpc {
    /// The revision and the leader that the response names.
    fn written(response: &Self::Response) -> Written;
}

/// A request that reads.
pub(crate) trait Read: Rpc {
    /// Sets how fresh the response must be, and which revision to read.
    fn set_options(&mut self, options: v1::ReadOptions);
    /// The revision that was read.
    fn revision(response: &Self::Response) -> Option<u64>;
}

macro_rules! rpc {
    ($request:ident -> $response:ident, $method:expr) => {
        impl Rpc for v1::$request {
            type Response = v1::$response;
            const METHOD: &'static Method = &$method;

            fn encode(self) -> EncodedRequest {
                EncodedRequest { method: Self::METHOD, message: self.encode_to_vec().into() }
            }

            fn decode(response: Bytes) -> Result<v1::$response> {
                decode(response)
            }
        }
    };
}

macro_rules! write {
    ($request:ident -> $response:ident) => {
        impl Write for v1::$request {
            fn written(response: &v1::$response) -> Written {
                Written { revision: response.revision, leader_id: response.leader_id }
            }
        }
    };
}

macro_rules! read {
    ($request:ident -> $response:ident) => {
        impl Read for v1::$request {
            fn set_options(&mut self, options: v1::ReadOptions) {
                self.read = Some(options);
            }

            fn revision(response: &v1::$response) -> Option<u64> {
                response.header.map(|header| header.revision)
            }
        }
    };
}

include!(concat!(env!("GENERATED"), "/requests.rs"));

impl Retryable for v1::ReadLargeMessageRequest {
    /// The content, and the connection over which it arrives.
    type Response = (Streaming<v1::ReadLargeMessageResponse>, Connection);

    async fn attempt(&self, call: &mut Call<'_>, _: Option<Attempt>) -> Result<Self::Response> {
        let timeout = call.prepare_attempt(self.encoded_len())?;
        let send = |request: Request<Self>, connection: Connection| async {
            let response = MeshClient::new(connection.received.count(connection.channel.clone()))
                .read_large_message(request)
                .await;
            response.map(|response| response.map(|frames| (frames, connection)))
        };
        call.attempt_via(Kind::READ, self.clone(), timeout, send).await
    }
}

impl Retryable for v1::BackupRequest {
    type Response = Streaming<v1::BackupPart>;

    async fn attempt(&self, call: &mut Call<'_>, _: Option<Attempt>) -> Result<Self::Response> {
        let timeout = call.prepare_attempt(self.encoded_len())?;
        let send = |request, Connection { channel, .. }| async {
            ClusterClient::new(channel).max_decoding_message_size(limits::PEER_DECODE_BYTES).backup(request).await
        };
        call.attempt_via(Kind::READ, *self, timeout, send).await
    }
}
