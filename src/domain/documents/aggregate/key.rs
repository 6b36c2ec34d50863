//! Encodes values as byte strings that sort in MongoDB's [order](crate::documents::json::compare), and are equal
//! exactly if the values are. These are the keys of groups, sets and sorts.

use meshstore_api::model::{key::escape, schema::FieldType};

use super::types::Types;
use crate::{
    documents::json::{compare::type_rank, datetime},
    query::{json_scanner::JsonScanner, order, value::Value},
};

/// Ends a list or an object. It is less than the first byte of every value.
pub(super) const END: u8 = 0;

/// Appends the key of a JSON text. A number whose exponent is too large to be compared counts as null.
pub(super) fn append_json(text: &str, types: &Types, into: &mut Vec<u8>) {
    append(&Value::read(text).unwrap_or(Value::Null), types, into);
}

/// Appends the key of a value. No key is a prefix of another.
pub(super) fn append(value: &Value<'_>, types: &Types, into: &mut Vec<u8>) {
    into.push(type_byte(value));
    match value {
        Value::List(text) => {
            JsonScanner(text).elements().for_each(|element| append_json(element, types, into));
            into.push(END);
        }
        Value::Object(text) => {
            for member in JsonScanner(text).members() {
                let value = Value::read(member.value).unwrap_or(Value::Null);
                into.push(type_byte(&value));
                escape(into, member.name.as_bytes());
                append(&value, &types.member(&member.name), into);
            }
            into.push(END);
        }
        scalar => {
            let instant = if types.is(FieldType::Datetime) { datetime::try_normalize(scalar) } else { None };
            order::encode(instant.as_ref().unwrap_or(scalar), None, into);
        }
    }
}

fn type_byte(value: &Value<'_>) -> u8 {
    END + 1 + type_rank(value)
}
