//! The details of a duplicate-key error: the values that a refused document shares with another.
//!
//! Programs read them from [`Error::duplicate`], or from the metadata of `ErrorInfo`. The error's name repeats them for people:
//!
//! ```text
//! o3 in shop.orders
//! o3, which has the same in the unique index number_1 of shop.orders: {"number":7}
//! o3, which has the same in the unique index note_1 of shop.orders: ["note"]          without the values
//! ```

use serde_json::Value;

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
        let values = vec![Value::from(id).to_string()];
        Self { collection: collection.into(), fields: vec![ID.into()], values }.error(format!("{id} in {collection}"))
    }

    /// The error for a collision with the document `holder`, which has these values in the unique index `index`.
    pub fn index_error(mut self, index: &str, holder: &str) -> Error {
        if self.values.iter().map(String::len).sum::<usize>() > MAX_VALUE_BYTES {
            self.values.clear();
        }
        let Self { collection, fields, values } = &self;
        let member = |(field, value): (&String, &String)| format!("{}:{value}", Value::from(field.as_str()));
        let details = match values.is_empty() {
            true => Value::from(fields.as_slice()).to_string(),
            false => format!("{{{}}}", fields.iter().zip(values).map(member).collect::<Vec<_>>().join(",")),
        };
        let rest = format!(", which has the same in the unique index {index} of {collection}: {details}");
        // The details are last, and would be lost if the name were truncated on its way to the caller.
        self.error(shortened(holder, MAX_NAME_BYTES.saturating_sub(rest.len())) + &rest)
    }

    fn error(self, name: String) -> Error {
        Error::AlreadyExists { kind: kind::DOCUMENT, name, duplicate: Some(Box::new(self)) }
    }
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
        let status =
            tonic::Status::from(duplicate.clone().index_error("email_1", &"i".repeat(crate::limits::KEY_BYTES)));
        assert_eq!(Error::from(status).duplicate(), Some(duplicate));
    }

    proptest! {
        #[test]
        fn no_text_of_a_user_changes_the_details(id in MISLEADING, index in MISLEADING, value in MISLEADING) {
            let fields = vec!["z".to_owned(), "a.b".into()];
            let known = Duplicate { collection: "shop.users".into(), fields, values: vec![Value::from(value).to_string(), "1.5".into()] };
            let unknown = Duplicate { values: vec![], ..known.clone() };
            let by_id = Duplicate { fields: vec![ID.into()], values: vec![Value::from(id.as_str()).to_string()], ..known.clone() };
            let received = |error: Error| Error::from(tonic::Status::from(error)).duplicate();
            prop_assert_eq!(received(known.clone().index_error(&index, &id)), Some(known));
            prop_assert_eq!(received(unknown.clone().index_error(&index, &id)), Some(unknown));
            prop_assert_eq!(received(Duplicate::id_error("shop.users", &id)), Some(by_id));
        }
    }
}
