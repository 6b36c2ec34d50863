//! The wire protocol: generated code, and its conversions from and to the model. This is the only place where wire types meet
//! model types.
//!
//! * [`v1`] is generated from `proto/meshstore/v1`. Only code that speaks gRPC uses its types: the server, the client, and the
//!   calls between nodes in `raft` and `node`.
//! * [`convert`] converts between model values and wire messages. Server and client use the same functions,
//!   so a field cannot be written by one and ignored by the other.
//! * `json` (a feature) converts encoded messages to JSON and back.
//! * [`status`] converts an [`Error`](crate::Error) to a gRPC status with rich details, and back. The round trip is the identity,
//!   and no other code maps errors to statuses.
//!
//! Conversions check the shape of messages: required fields, and numbers with a fixed meaning, such as enum values. The rules of
//! the domain, such as lengths and valid JSON, are checked by the layers.

pub mod convert;
#[cfg(feature = "json")]
pub mod json;
pub mod status;
pub mod storage_service;

pub use convert::{
    ReadResponse, audit, consensus_log, documents, insight, kv, large, lease, migrations, policy, query, registry,
    topology, watch,
};
pub use status::{error_from_status, status_from_error};

/// The proto files for gRPC's reflection service, as an encoded `FileDescriptorSet`.
pub const FILE_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

// `allow` and not `expect`, because the features of the crate decide which of these lints the generated code violates.
#[allow(
    missing_docs,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated; its documentation is in proto/"
)]
pub mod v1 {
    tonic::include_proto!("meshstore.v1");
}
