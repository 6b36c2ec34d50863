//! Round-trip checks shared by the targets: messages through protobuf, and errors through gRPC headers.

use std::fmt::Debug;

use meshstore::Error;
use meshstore_api::proto::{error_from_status, status_from_error};
use tonic::Status;

/// Decodes a message and asserts that it survives a round trip. Returns `None` if the bytes do not decode.
pub fn decode<M: prost::Message + Default + PartialEq + Debug>(bytes: &[u8]) -> Option<M> {
    let message = M::decode(bytes).ok()?;
    assert!(same(&sent(&message), &message), "{message:?} is not what it was");
    Some(message)
}

/// Encodes and decodes a message, as sending it would.
pub fn sent<M: prost::Message + Default>(message: &M) -> M {
    M::decode(message.encode_to_vec().as_slice()).expect("what was encoded can be decoded")
}

/// Whether two messages are equal, treating NaN as equal to itself.
fn same<M: PartialEq + Debug>(one: &M, other: &M) -> bool {
    one == other || format!("{one:?}") == format!("{other:?}")
}

pub fn decoded<M: prost::Message + Default + PartialEq + Debug>(bytes: &[u8]) {
    drop(decode::<M>(bytes));
}

/// Converts a server's response as a client does. The only error allowed is `Error::Unexpected`.
pub fn answer<M: prost::Message + Default + PartialEq + Debug, T: TryFrom<M, Error = Error>>(bytes: &[u8]) {
    let Some(answer) = decode::<M>(bytes) else { return };
    if let Err(error) = T::try_from(answer) {
        assert!(matches!(error, Error::Unexpected(_)), "{error:?}");
    }
}

/// Asserts that an error fits in 8 KiB of gRPC headers and survives a round trip. The first trip may truncate a long text; a
/// second must change nothing.
pub fn told(error: &Error) {
    let once = through_headers(error);
    assert_eq!(through_headers(&once), once);
    if error.to_string().len() < 500 {
        assert_eq!(&once, error);
    }
}

fn through_headers(error: &Error) -> Error {
    let mut headers = tonic::codegen::http::HeaderMap::new();
    status_from_error(error).add_header(&mut headers).expect("a status is headers");
    let bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum();
    assert!(bytes <= 8 << 10, "{bytes} bytes of headers for {error:?}");
    error_from_status(&Status::from_header_map(&headers).expect("headers are a status"))
}
