//! Parses JSON into a [`Value`] that has exactly the members of the text.

use std::fmt;

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, SeqAccess, Visitor},
};
use serde_json::{Map, Number, Value};

/// A value that is parsed member by member. `serde_json` itself would replace an object whose first member is named
/// `$serde_json::private::RawValue` by the JSON in that member.
struct Plain(Value);

impl<'de> Deserialize<'de> for Plain {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct PlainVisitor;
        impl<'de> Visitor<'de> for PlainVisitor {
            type Value = Value;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON value")
            }

            fn visit_unit<E>(self) -> Result<Value, E> {
                Ok(Value::Null)
            }

            fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
                Ok(value.into())
            }

            fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
                Ok(value.into())
            }

            fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
                Ok(value.into())
            }

            fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
                Ok(Number::from_f64(value).map_or(Value::Null, Value::Number))
            }

            fn visit_str<E>(self, value: &str) -> Result<Value, E> {
                Ok(value.into())
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
                let mut elements = Vec::new();
                while let Some(Plain(element)) = list.next_element()? {
                    elements.push(element);
                }
                Ok(elements.into())
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
                let mut members = Map::new();
                while let Some((name, Plain(value))) = map.next_entry::<String, Plain>()? {
                    members.insert(name, value);
                }
                Ok(members.into())
            }
        }
        deserializer.deserialize_any(PlainVisitor).map(Self)
    }
}

/// Parses a text. Errors: it is not JSON, or has something that a `Value` cannot hold, like a number beyond the range of `f64`.
pub fn read(text: &str) -> serde_json::Result<Value> {
    serde_json::from_str(text).map(|Plain(value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_has_the_members_of_its_text() {
        let text = r#"{"a":[1,-2,0.5,null,true,"x"],"o":{"$serde_json::private::RawValue":"\"admin\""}}"#;
        let value = read(text).unwrap();
        assert_eq!(value["o"]["$serde_json::private::RawValue"], "\"admin\"");
        assert_eq!(value["a"].as_array().unwrap().len(), 6);
        for unrepresentable in [r#"{"a":1e999}"#, r#"{"a":"\ud800"}"#] {
            assert!(read(unrepresentable).is_err(), "{unrepresentable}");
        }
    }
}
