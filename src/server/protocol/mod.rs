//! The gRPC definitions that the middleware, the services and the edges share: the table of [`methods`], the timeout
//! header, and how messages are framed. Nothing here has state or decides about a call.

pub(crate) mod encoded;
pub(crate) mod etcd;
pub(crate) mod gzip;
pub mod methods;
pub(crate) mod protobuf;
pub(crate) mod rpc;
pub mod timeout;
pub(crate) mod unary;

use http::{HeaderMap, HeaderValue, header::AsHeaderName};

/// The content type of gRPC.
pub(crate) const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// Length of the header before a gRPC message: a flag and the length.
pub(crate) const FRAME_BYTES: usize = 5;

/// gRPC's length prefix for an uncompressed message of this many bytes.
pub(crate) fn frame_head(bytes: u32) -> [u8; FRAME_BYTES] {
    let [a, b, c, d] = bytes.to_be_bytes();
    [0, a, b, c, d]
}

/// The value of a header that is a list, and so may come in several fields. `None` if it is absent, or is not text.
pub(crate) fn list_header(headers: &HeaderMap, name: impl AsHeaderName) -> Option<String> {
    let fields: Vec<&str> = headers.get_all(name).iter().map(|field| field.to_str().ok()).collect::<Option<_>>()?;
    (!fields.is_empty()).then(|| fields.join(","))
}
