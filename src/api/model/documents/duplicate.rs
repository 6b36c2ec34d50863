//! The details of a duplicate-key error: the values that a refused document shares with another.
//!
//! [`Error::AlreadyExists`] has only a kind and a name, and neither its fields nor [`Error::duplicate`] can change,
//! since they are released. So the name carries the details, in a form that is both human-readable and parseable. On
//! the wire the details are also `ErrorInfo` metadata, which clients in other languages use.
//!
//! ```text
//! o3 in shop.orders
//! o3, which has the same in the unique index number_1 of shop.orders: {"number":7}
//! o3, which has the same in the unique index note_1 of shop.orders: ["note"]          without the values
//! ```

use std::collections::BTreeMap;

use serde_json::{Value, value::RawValue};

use crate::{
    Error,
    model::{kind, text::shortened},
};

const ID: &str = "_id";
/// Longest name that is not truncated in a gRPC status, in bytes.
pub(crate) const MAX_NAME_BYTES: usize = 1_536;
/// Longer values are left out, so that the name is not truncated on its way to the caller.
const MAX_VALUE_BYTES: usize = 512;

/// The id, or the unique index values, on which a document collides with another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Duplicate {
    /// `service.collection`.
    pub collection: String,
    /// The fields of the index, or `_id`.
    pub fields: Vec<String>,
    /// The value of each field, as JSON. Empty if one is an object or is long, or if the caller may not see them.
    pub values: Vec<String>,
}

impl Duplicate {
    /// The error for an id that is taken.
    pub fn id_error(collection: &str, id: &str) -> Error {
        Error::AlreadyExists { kind: kind::DOCUMENT, name: format!("{id} in {collection}") }
    }

    /// The error for a collision with the document `holder`, which has these values in the unique index `index`.
    pub fn index_error(&self, index: &str, holder: &str) -> Error {
        let Self { collection, fields, values } = self;
        let member = |(field, value): (&String, &String)| format!("{}:{value}", Value::from(field.as_str()));
        let details = match values.iter().map(String::len).sum() {
            1..=MAX_VALUE_BYTES => {
                format!("{{{}}}", fields.iter().zip(values).map(member).collect::<Vec<_>>().join(","))
            }
            _ => Value::from(fields.as_slice()).to_string(),
        };
        let rest = format!(", which has the same in the unique index {index} of {collection}: {details}");
        // The details are last, and would be lost if the name were truncated on its way to the caller.
        let name = shortened(holder, MAX_NAME_BYTES.saturating_sub(rest.len())) + &rest;
        Error::AlreadyExists { kind: kind::DOCUMENT, name }
    }

    /// Parses the name of an `AlreadyExists` error. It searches from the end, since ids and index names may contain the
    /// separators.
    fn parse(name: &str) -> Option<Self> {
        if let Some((id, collection)) = name.rsplit_once(" in ").filter(|(_, collection)| is_collection(collection)) {
            let values = vec![Value::from(id).to_string()];
            return Some(Self { collection: collection.into(), fields: vec![ID.into()], values });
        }
        name.rmatch_indices(" of ").find_map(|(at, separator)| {
            let (collection, details) = name.get(at + separator.len()..)?.split_once(": ")?;
            let (fields, values) = match serde_json::from_str(details) {
                Ok(fields) => (fields, vec![]),
                Err(_) => members(details)?,
            };
            is_collection(collection).then(|| Self { collection: collection.into(), fields, values })
        })
    }
}

impl Error {
    /// The collection, fields and values, if a document was refused because its id or a unique value is taken.
    pub fn duplicate(&self) -> Option<Duplicate> {
        match self {
            Self::AlreadyExists { kind: kind::DOCUMENT, name } => Duplicate::parse(name),
            _ => None,
        }
    }
}

fn is_collection(name: &str) -> bool {
    name.contains('.') && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// The member names and raw values of a JSON object, in source order.
fn members(object: &str) -> Option<(Vec<String>, Vec<String>)> {
    let mut members = Vec::from_iter(serde_json::from_str::<BTreeMap<String, &RawValue>>(object).ok()?);
    // The raw values borrow from the text, so their addresses give the original order.
    members.sort_by_key(|(_, value)| value.get().as_ptr());
    Some(members.into_iter().map(|(name, value)| (name, value.get().to_owned())).unzip())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MISLEADING: &str = r#"( of | in |a\.b|: |[\[\]{}",:\\x]){1,12}"#;

    #[test]
    fn duplicate_details_survive_the_wire_with_a_maximum_length_id() {
        let values = vec![Value::from("v".repeat(MAX_VALUE_BYTES - 2)).to_string()];
        let duplicate = Duplicate { collection: "shop.users".into(), fields: vec!["email".into()], values };
        let status = tonic::Status::from(duplicate.index_error("email_1", &"i".repeat(crate::limits::KEY_BYTES)));
        assert_eq!(Error::from(status).duplicate(), Some(duplicate));
    }

    proptest! {
        #[test]
        fn no_text_of_a_user_changes_the_details(id in MISLEADING, index in MISLEADING, value in MISLEADING) {
            let fields = vec!["z".to_owned(), "a.b".into()];
            let known = Duplicate { collection: "shop.users".into(), fields, values: vec![Value::from(value).to_string(), "1.5".into()] };
            let unknown = Duplicate { values: vec![], ..known.clone() };
            let by_id = Duplicate { fields: vec![ID.into()], values: vec![Value::from(id.as_str()).to_string()], ..known.clone() };
            prop_assert_eq!(known.index_error(&index, &id).duplicate(), Some(known));
            prop_assert_eq!(unknown.index_error(&index, &id).duplicate(), Some(unknown));
            prop_assert_eq!(Duplicate::id_error("shop.users", &id).duplicate(), Some(by_id));
        }
    }
}
