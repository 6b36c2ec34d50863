//! What the middleware, the services and the edges all know about gRPC: the table of [`methods`], their signatures, the
//! timeout header, and how messages are framed. Nothing here has state or decides about a call.

pub(crate) mod encoded;
pub(crate) mod etcd;
pub(crate) mod gzip;
pub mod methods;
pub(crate) mod protobuf;
pub(crate) mod signature;
pub(crate) mod timeout;

use bytes::Bytes;

/// Length of the header before a gRPC message: a flag and the length.
pub(crate) const FRAME_BYTES: usize = 5;

/// gRPC's length prefix for an uncompressed message of this many bytes.
pub(crate) fn frame_head(bytes: u32) -> [u8; FRAME_BYTES] {
    let [a, b, c, d] = bytes.to_be_bytes();
    [0, a, b, c, d]
}

/// The message of a multiplexed call, as an extension of the request. The body has the same content.
#[derive(Clone)]
pub(crate) struct DirectRequest(pub(crate) Bytes);

/// The response to a direct call, as an extension of the response, whose body is empty.
#[derive(Clone)]
pub(crate) struct DirectResponse(pub(crate) Bytes);

/// Lifts the response limit of a direct call, which then does not share a message with others. An extension of the request.
#[derive(Clone)]
pub(crate) struct UnlimitedResponse;
