//! JSON values: checked, then stored exactly as they were sent, white space included.
//!
//! They are never parsed and re-serialized: that would round integers above 2^53, reorder members and drop duplicates.

use std::{collections::BTreeMap, fmt};

use meshstore_api::{Error, Result, model::json::describe_error_in};
use serde::{
    Deserialize, Deserializer,
    de::{IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use super::check::{check_length, check_size};

/// Deepest nesting of arrays and objects. Parsers of all common languages accept this much.
pub const DEPTH: usize = 64;

/// Checks that a text is exactly one JSON value within the limits. Errors: `InvalidArgument` naming `field`.
pub fn check(field: &str, text: &str) -> Result<()> {
    check_size(field, text.len())?;
    check_depth(field, text)?;
    match serde_json::from_str::<IgnoredAny>(text) {
        Ok(_) => Ok(()),
        Err(error) => {
            Err(Error::invalid(field, "", format!("must be one JSON value: {}", describe_error_in(text, &error))))
        }
    }
}

/// Checks that common JSON parsers can read a text. The grammar allows unpaired surrogates and numbers beyond the range of a
/// double, but most parsers refuse them, and with them the whole message around them. Errors: `InvalidArgument` naming `field`.
pub fn check_readable(field: &str, text: &str) -> Result<()> {
    match serde_json::from_str::<Readable>(text) {
        Ok(_) => Ok(()),
        Err(error) => Err(Error::invalid(field, "", format!("must be JSON that all programs can read: {error}"))),
    }
}

/// Deserializes any value as a typical client would, decoding its numbers and strings, and discards it.
struct Readable;

impl<'de> Deserialize<'de> for Readable {
    fn deserialize<D: Deserializer<'de>>(value: D) -> Result<Self, D::Error> {
        value.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for Readable {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self, A::Error> {
        while elements.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self, A::Error> {
        while members.next_entry::<Self, Self>()?.is_some() {}
        Ok(self)
    }
}

/// Checks that a JSON text is not nested too deeply. Errors: `InvalidArgument` naming `field`.
pub fn check_depth(field: &str, text: &str) -> Result<()> {
    if depth(text) > DEPTH {
        return Err(Error::invalid(field, "", format!("must not be nested deeper than {DEPTH} levels")));
    }
    Ok(())
}

/// Checks that a text is one JSON object of at most `max` bytes. Errors: `InvalidArgument` naming `field`.
pub fn check_object(field: &str, text: &str, max: usize) -> Result<()> {
    check_length(field, text.len(), max)?;
    check(field, text)?;
    members(field, text).map(drop)
}

/// Merges two JSON objects: the members of `new`, and those of `old` that `new` lacks. Each member's text is kept as it was sent.
/// Both texts must have been checked. Errors: `InvalidArgument` naming `field`.
pub fn merge(field: &str, old: &str, new: &str) -> Result<String> {
    let mut merged = members(field, old)?;
    merged.extend(members(field, new)?);
    serde_json::to_string(&merged).map_err(|error| Error::invalid(field, "", format!("cannot be merged: {error}")))
}

fn members<'a>(field: &str, text: &'a str) -> Result<BTreeMap<String, &'a RawValue>> {
    serde_json::from_str(text).map_err(|error| {
        Error::invalid(field, "", format!("must be a JSON object: {}", describe_error_in(text, &error)))
    })
}

/// The deepest nesting of brackets outside of strings; exact for valid JSON.
fn depth(text: &str) -> usize {
    let mut depth = 0usize;
    let mut deepest = 0;
    let mut in_string = false;
    let mut escaped = false;
    for byte in text.bytes() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if in_string => escaped = true,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            b'[' | b'{' => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

/// Whether two JSON texts are equal apart from white space between tokens.
pub fn is_same(one: &str, other: &str) -> bool {
    one == other || without_whitespace(one).eq(without_whitespace(other))
}

fn without_whitespace(text: &str) -> impl Iterator<Item = u8> + '_ {
    let mut quoted = false;
    let mut escaped = false;
    text.bytes().filter(move |byte| {
        if quoted {
            quoted = escaped || *byte != b'"';
            escaped = !escaped && *byte == b'\\';
            return true;
        }
        quoted = *byte == b'"';
        !byte.is_ascii_whitespace()
    })
}

#[cfg(test)]
mod tests {
    use meshstore_api::limits;

    use super::*;

    #[test]
    fn whitespace_outside_strings_is_ignored() {
        assert!(is_same(r#"{"a": [1, 2],"b" : "x y"}"#, r#"{"a":[1,2],"b":"x y"}"#));
        assert!(!is_same(r#"{"a":"x y"}"#, r#"{"a":"xy"}"#));
        assert!(!is_same(r#"{"a":"\" ","b":1}"#, r#"{"a":"\"","b":1}"#));
        assert!(is_same(r#"{"a":"\\", "b":1}"#, r#"{"a":"\\","b":1}"#));
    }

    #[test]
    fn objects_are_merged_by_member_and_values_keep_their_text() {
        let merged = merge("m", r#"{"b": 1.0, "a": {"x": 9007199254740993}, "c":null}"#, r#"{"b":[ ],"d":""}"#);
        assert_eq!(merged.unwrap(), r#"{"a":{"x": 9007199254740993},"b":[ ],"c":null,"d":""}"#);
        for no_object in ["[]", "1", "null", "\"{}\"", "{", "{}{}"] {
            assert!(check_object("m", no_object, 100).is_err(), "{no_object}");
        }
        assert!(check_object("m", "{}", 2).is_ok() && check_object("m", "{ }", 2).is_err());
    }

    /// Fails with serde_json 1.0.157, which is why `Cargo.lock` has an earlier version.
    #[test]
    fn an_object_with_the_member_name_that_serde_json_reserves_can_be_changed() {
        let merged = merge("m", r#"{"o":{"$serde_json::private::RawValue":"1"}}"#, r#"{"b":2}"#);
        assert_eq!(merged.unwrap(), r#"{"b":2,"o":{"$serde_json::private::RawValue":"1"}}"#);
    }

    fn rule(text: &str) -> Option<String> {
        match check("value_json", text) {
            Ok(()) => None,
            Err(Error::InvalidArgument { field, rule, .. }) if field == "value_json" => Some(rule),
            Err(other) => panic!("{other}"),
        }
    }

    #[test]
    fn a_single_json_value_is_accepted() {
        let huge = "123456789012345678901234567890";
        for text in [
            "null",
            " true\n",
            "0",
            "-0.5e+10",
            huge,
            "1e999",
            r#""""#,
            r#""\ud83d\ude00\n""#,
            "[]",
            "{}",
            r#"{"a":1,"a":2,  "b":[{},null]}"#,
            r#"{"]]]":"[[[\"[[["}"#,
        ] {
            assert_eq!(rule(text), None, "{text}");
        }
    }

    #[test]
    fn anything_but_a_single_json_value_is_refused() {
        for text in [
            "",
            " ",
            "nul",
            "NaN",
            "Infinity",
            "01",
            "1.",
            ".5",
            "+1",
            "0x10",
            "'a'",
            "\"a",
            "\"\t\"",
            r#""\x""#,
            "[1,]",
            "{\"a\":1,}",
            "{a:1}",
            "{1:2}",
            "[",
            "]",
            "{}{}",
            "1 2",
            "[1] x",
            "\u{feff}{}",
            "// c\n1",
            "\0",
        ] {
            assert!(rule(text).is_some_and(|rule| rule.starts_with("must be one JSON value")), "{text:?}");
        }
    }

    #[test]
    fn unportable_json_is_reported() {
        for text in
            [r#"{"a":[1e308,-0.5,9007199254740993,null,true,"\ud83d\ude00"]}"#, "123456789012345678901234567890"]
        {
            assert_eq!(check_readable("d", text), Ok(()), "{text}");
        }
        for text in [r#"{"a":"\ud800"}"#, r#"{"a":"\udc00x"}"#, r#"{"a":[{"\ud800":1}]}"#, r#"{"n":1e400}"#, "[-1e309]"]
        {
            assert_eq!(check("d", text), Ok(()), "{text}");
            let message = check_readable("d", text).unwrap_err().to_string();
            assert!(message.starts_with("invalid d: must be JSON that all programs can read: "), "{message}");
        }
    }

    #[test]
    fn depth_and_size_are_bounded() {
        let nested = |levels: usize| "[{\"a\":".repeat(levels / 2) + "1" + &"}]".repeat(levels / 2);
        assert_eq!(rule(&nested(DEPTH)), None);
        assert!(rule(&nested(DEPTH + 2)).unwrap().contains("nested"));
        // A million brackets are refused without recursion.
        assert!(rule(&"[".repeat(limits::VALUE_BYTES)).unwrap().contains("nested"));
        let sized = |bytes: usize| format!("\"{}\"", "x".repeat(bytes - 2));
        assert_eq!(rule(&sized(limits::VALUE_BYTES)), None);
        assert!(rule(&sized(limits::VALUE_BYTES + 1)).unwrap().contains("bytes long"));
    }
}
