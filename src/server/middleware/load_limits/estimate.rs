//! Estimates from its bytes how much memory a message takes once it is decoded, parsed or converted.
//!
//! Its length says little: two bytes of protobuf become a struct, and five of JSON a map. So its parts are counted, which
//! allocates nothing. The estimates are too high for ordinary messages, and about right for the worst ones.

use meshstore_api::proto::json::reflect::{Kind, MessageDescriptor};

use crate::protocol::protobuf::fields;

/// A request is held in four forms: encoded, decoded, as a transaction, and as a log entry.
const COPIES: usize = 4;
/// A message up to this length fits into the minimum reservation of every call, and is not examined.
const SHORT_BYTES: usize = 256;
/// The decoder refuses messages that are nested more deeply.
const DEPTH: usize = 100;
/// The size of a generated struct in a growing vector.
const STRUCT_BYTES: usize = 256;
/// The size of a map with up to eleven entries: a JSON object, or a message that is decoded by its descriptor.
const MAP_BYTES: usize = 768;
/// The size of a string or another value in a growing vector.
const VALUE_BYTES: usize = 64;
/// The size of a number in a growing vector. On the wire it may take a single byte.
const NUMBER_BYTES: usize = 16;

/// The memory that a request takes while it is executed.
pub(super) fn request_bytes(kind: Option<&MessageDescriptor>, message: &[u8]) -> usize {
    let parts = kind.filter(|_| message.len() > SHORT_BYTES).map(|kind| part_bytes(kind, message, STRUCT_BYTES, 0));
    COPIES * message.len() + parts.unwrap_or_default()
}

/// The memory that a message takes while it is converted to JSON.
pub(crate) fn to_json_bytes(kind: &MessageDescriptor, message: &[u8]) -> usize {
    COPIES * message.len() + part_bytes(kind, message, MAP_BYTES, 0)
}

/// The memory that the parts of a message take besides their content, if each nested message takes `message_bytes`.
fn part_bytes(kind: &MessageDescriptor, message: &[u8], message_bytes: usize, depth: usize) -> usize {
    let mut bytes = 0;
    for field in fields(message) {
        let Some((content, descriptor)) = field.content.zip(kind.get_field(field.number)) else {
            bytes += NUMBER_BYTES;
            continue;
        };
        bytes += match descriptor.kind() {
            Kind::Message(_) if depth == DEPTH => 0,
            Kind::Message(inner) => message_bytes + part_bytes(&inner, content, message_bytes, depth + 1),
            Kind::String if descriptor.name().ends_with("json") => VALUE_BYTES + JsonParts::of(content).bytes(),
            Kind::String | Kind::Bytes => VALUE_BYTES,
            _ => NUMBER_BYTES * content.len(),
        };
    }
    bytes
}

/// The parts of a JSON text, counted without parsing it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct JsonParts {
    /// The number of values, not counting the outermost one: each follows a comma or an opening bracket.
    pub(crate) values: usize,
    objects: usize,
    lists: usize,
}

impl JsonParts {
    pub(crate) fn of(json: &[u8]) -> Self {
        let mut parts = Self::default();
        let mut is_quoted = false;
        let mut bytes = json.iter();
        while let Some(byte) = bytes.next() {
            match byte {
                b'\\' => _ = bytes.next(),
                b'"' => is_quoted = !is_quoted,
                b',' | b'[' | b'{' if !is_quoted => {
                    parts.values += 1;
                    parts.objects += usize::from(*byte == b'{');
                    parts.lists += usize::from(*byte == b'[');
                }
                _ => {}
            }
        }
        parts
    }

    /// The memory that the parts take once parsed, excluding the content of strings.
    pub(crate) fn bytes(self) -> usize {
        (self.values + self.lists) * VALUE_BYTES + self.objects * MAP_BYTES
    }
}

#[cfg(test)]
mod tests {
    use meshstore_api::proto::{json, v1};
    use prost::Message;

    use super::*;

    fn estimate(path: &str, request: &impl Message) -> usize {
        request_bytes(Some(&json::method(path).unwrap().input()), &request.encode_to_vec())
    }

    #[test]
    fn empty_messages_count_as_the_structs_that_they_become() {
        let request = v1::StorageSetManyRequest { sets: vec![v1::SetValue::default(); 10_000], ..Default::default() };
        assert!(estimate("/meshstore.v1.Storage/SetMany", &request) >= 10_000 * size_of::<v1::SetValue>());
    }

    #[test]
    fn json_in_a_request_counts_by_its_nesting_and_bytes_do_not() {
        let nested = format!("{}1{}", r#"{"":"#.repeat(1_000), "}".repeat(1_000));
        let insert = v1::InsertRequest { documents_json: vec![nested.clone()], ..Default::default() };
        assert!(estimate("/meshstore.v1.Broker/Insert", &insert) > 1_000 * MAP_BYTES);
        let put = v1::PutStateRequest { value: nested.into(), ..Default::default() };
        assert!(estimate("/meshstore.v1.Mesh/PutState", &put) < 25_000);
    }

    #[test]
    fn brackets_in_strings_do_not_count_as_json_structure() {
        let parts = JsonParts::of(br#"{"a\"[{,": [1, 2]}"#);
        assert_eq!(parts, JsonParts { values: 3, objects: 1, lists: 1 });
    }
}
