//! IDs are strings, so a numeric ID is converted to one. The user gets a note, since this changes the sort order.

use crate::syntax::{members, pattern};

/// The note for a document whose ID is a number, in JSON or Extended JSON.
pub fn note_numeric(document: &str) -> Option<String> {
    let numeric = pattern!(r#""_id"\s*:\s*([-0-9]|\{\s*"\$number)"#);
    let members = numeric.is_match(document).then(|| members(document)).flatten()?;
    let (_, id) = members.into_iter().find(|(name, _)| name == "_id")?;
    let number = pattern!(r#"^(?:\{\s*"\$number[A-Za-z]+"\s*:\s*")?(-?[0-9][-+.0-9eE]*)"#).captures(id)?.get(1)?;
    Some(note(number.as_str()))
}

pub(crate) fn note(number: &str) -> String {
    format!(
        "the ID {} is stored as text, and IDs sort as text (10 before 9); to sort by the number, keep it in another field, too",
        meshstore_api::model::text::cell(number)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_numeric_top_level_id_gets_a_note() {
        for document in [r#"{"_id":-12}"#, r#"{"a":{"_id":1}, "_id" : {"$numberLong": "-12"}}"#] {
            assert_eq!(note_numeric(document), Some(note("-12")), "{document}");
        }
        for document in [r#"{"_id":"12"}"#, r#"{"a":{"_id":12}}"#, r#"{"a":{"_id":12},"_id":"x"}"#, r#"{"_id":12"#] {
            assert_eq!(note_numeric(document), None, "{document}");
        }
    }
}
