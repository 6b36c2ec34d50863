//! Converts messages between protobuf and JSON using the proto descriptors, so a new call or field needs no code here.
//!
//! The mapping is protobuf's own: names are in camel case (the original proto names are also accepted), 64-bit numbers are
//! strings, and bytes are Base64. Two choices favour human users: an unknown field is refused, since it is most
//! likely a misspelled option, and fields are written even if they are 0, false or empty.

use std::sync::LazyLock;

use bytes::Bytes;
use prost::Message as _;
pub use prost_reflect as reflect;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions};

use super::FILE_DESCRIPTORS;
use crate::{Error, Result};

/// Empty if the descriptors cannot be read; then no call is known, which the tests would detect.
static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| DescriptorPool::decode(FILE_DESCRIPTORS).unwrap_or_default());

/// The descriptors of all services and messages.
pub fn descriptors() -> &'static DescriptorPool {
    &POOL
}

/// The call with this path, for example `/meshstore.v1.Storage/Get`.
pub fn method(path: &str) -> Option<MethodDescriptor> {
    let (service, name) = path.strip_prefix('/')?.split_once('/')?;
    POOL.get_service_by_name(service)?.methods().find(|method| method.name() == name)
}

/// Encodes a message that is given as JSON. Blank input is the empty message.
///
/// Errors: `InvalidArgument` that names the field.
pub fn to_protobuf(descriptor: MessageDescriptor, json: &[u8]) -> Result<Bytes> {
    if json.trim_ascii().is_empty() {
        return Ok(Bytes::new());
    }
    let mut deserializer = serde_json::Deserializer::from_slice(json);
    let mut track = serde_path_to_error::Track::new();
    let parsed = DynamicMessage::deserialize(
        descriptor.clone(),
        serde_path_to_error::Deserializer::new(&mut deserializer, &mut track),
    );
    match parsed.and_then(|message| deserializer.end().map(|()| message)) {
        Ok(message) => Ok(message.encode_to_vec().into()),
        Err(error) => {
            let path = track.path().to_string();
            if !path.trim_matches(['.', '?']).is_empty() {
                return Err(Error::invalid(
                    path,
                    "",
                    format!("must be JSON for its field of {}: {error}", descriptor.name()),
                ));
            }
            let fields = descriptor.fields().map(|field| field.json_name().to_owned()).collect::<Vec<_>>().join(", ");
            Err(Error::invalid("request", "", format!("must be JSON for {} {{{fields}}}: {error}", descriptor.name())))
        }
    }
}

/// Writes an encoded message as JSON.
///
/// Errors: `Unexpected` if the bytes are not such a message.
pub fn from_protobuf(descriptor: MessageDescriptor, message: Bytes) -> Result<Vec<u8>> {
    let unreadable = |error: &dyn std::error::Error| Error::Unexpected(format!("the response cannot be read: {error}"));
    let mut json = serde_json::Serializer::new(Vec::with_capacity(2 * message.len()));
    let message = DynamicMessage::decode(descriptor, message).map_err(|error| unreadable(&error))?;
    let options = SerializeOptions::new().skip_default_fields(false);
    message.serialize_with_options(&mut json, &options).map_err(|error| unreadable(&error))?;
    Ok(json.into_inner())
}

#[cfg(test)]
mod tests {
    use super::{super::v1, *};

    fn grant() -> MethodDescriptor {
        method("/meshstore.v1.Lease/Grant").unwrap()
    }

    #[test]
    fn numbers_of_64_bits_stay_exact() {
        for json in [r#"{"id":18446744073709551615,"ttl_ms":1}"#, r#"{"id":"18446744073709551615","ttlMs":"1"}"#] {
            let encoded = to_protobuf(grant().input(), json.as_bytes()).unwrap();
            let request = v1::GrantLeaseRequest::decode(encoded.clone()).unwrap();
            assert_eq!((request.id, request.ttl_ms), (u64::MAX, 1));
            let decoded = from_protobuf(grant().input(), encoded).unwrap();
            assert_eq!(String::from_utf8(decoded).unwrap(), r#"{"ttlMs":"1","id":"18446744073709551615"}"#);
        }
    }

    #[test]
    fn an_error_names_the_invalid_field() {
        for (json, path) in [
            (r#"{"attempt":{"session":-1}}"#, "attempt.session"),
            (r#"{"ttlMs":1.5}"#, "ttlMs"),
            (r#"{"ttl":1}"#, "request"),
            ("{} {}", "request"),
            ("[", "request"),
        ] {
            let refused = to_protobuf(grant().input(), json.as_bytes());
            assert!(matches!(&refused, Err(Error::InvalidArgument { field, .. }) if field == path), "{refused:?}");
        }
    }
}
