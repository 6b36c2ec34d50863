//! Conversion between JSON and Rust types, with error messages for those who wrote the JSON.

use serde::{
    Serialize,
    de::{DeserializeOwned, IgnoredAny},
};

use crate::{Error, Result, model::lookalike};

/// Parses JSON. An empty text counts as an empty object. Errors: `InvalidArgument` with `field`, which names the place in the
/// JSON.
pub fn parsed<T: DeserializeOwned>(field: &str, json: &str) -> Result<T> {
    let json = if json.trim().is_empty() { "{}" } else { json };
    let mut deserializer = serde_json::Deserializer::from_str(json);
    let parsed = serde_path_to_error::deserialize(&mut deserializer).map_err(|error| {
        let location = error.path().to_string();
        let location = if location == "." { String::new() } else { format!("{location}: ") };
        Error::invalid(field, "", format!("is malformed: {location}{}", describe_error_in(json, error.inner())))
    })?;
    deserializer.end().map_err(|error| {
        Error::invalid(field, "", format!("must be one JSON value: {}", describe_error_in(json, &error)))
    })?;
    Ok(parsed)
}

/// An error message for the author of the JSON `text`. It contains line and column only for syntax errors: other errors name the
/// member.
pub fn describe_error_in(text: &str, error: &serde_json::Error) -> String {
    match without_location(text, error) {
        message if error.is_data() || error.line() == 0 => message,
        message => format!("{message} at line {} column {}", error.line(), error.column()),
    }
}

/// Like [`describe_error_in`], for a text within a file: the line of the mistake within the text, from 1, and a message with the column.
pub fn locate_error_in(text: &str, error: &serde_json::Error) -> (u64, String) {
    let column = if error.column() > 0 { format!(" (column {})", error.column()) } else { String::new() };
    (error.line().max(1) as u64, format!("{}{column}", without_location(text, error)))
}

/// Like [`describe_error_in`], if the text is not at hand. The message cannot name what the parser found.
pub fn describe_error(error: &serde_json::Error) -> String {
    describe_error_in("", error)
}

/// Like [`locate_error_in`], if the text is not at hand.
pub fn locate_error(error: &serde_json::Error) -> (u64, String) {
    locate_error_in("", error)
}

/// If a text is JSON up to a `NaN` or `Infinity`, as Python writes them, or up to a `//` comment: the message for that. A YAML
/// parser would take these for strings.
pub fn almost_json(text: &str) -> Option<String> {
    let error = serde_json::from_str::<IgnoredAny>(text).err()?;
    let is_stray = matches!(token_at(text, &error), "NaN" | "Infinity" | "-Infinity" | "//");
    (is_stray && text.trim_start().starts_with(['{', '[', '/'])).then(|| describe_error_in(text, &error))
}

fn without_location(text: &str, error: &serde_json::Error) -> String {
    let token = token_at(text, error);
    if let Some(found) = describe_stray_token(token).filter(|_| error.is_syntax()) {
        return format!("found {found}");
    }
    let message = error.to_string();
    let location = format!(" at line {} column {}", error.line(), error.column());
    plain_as_written(message.strip_suffix(&location).unwrap_or(&message), token)
}

/// The word, number or other character at which the parser stopped.
fn token_at<'t>(text: &'t str, error: &serde_json::Error) -> &'t str {
    let line = text.split('\n').nth(error.line().saturating_sub(1)).unwrap_or_default();
    // Columns count bytes, from 1.
    let Some((before, from)) = line.split_at_checked(error.column().saturating_sub(1)) else { return "" };
    let is_word_char = |char: char| char.is_ascii_alphanumeric() || "+-.".contains(char);
    let token = match from.chars().next() {
        _ if from.starts_with("//") || from.starts_with("/*") => from.get(..2),
        Some(char) if !is_word_char(char) => from.get(..char.len_utf8()),
        _ => line
            .get(before.trim_end_matches(is_word_char).len()..line.len() - from.trim_start_matches(is_word_char).len()),
    };
    token.unwrap_or_default()
}

/// Describes a token that people and programs put into JSON although it has no such thing.
fn describe_stray_token(token: &str) -> Option<String> {
    match token.trim_start_matches(['-', '+']).to_lowercase().as_str() {
        "nan" | "inf" | "infinity" => Some(format!("{token} (JSON has no such number: write null, or a string)")),
        "//" | "/*" | "#" => Some("a comment (JSON has none: remove it)".into()),
        _ => token.chars().next().and_then(lookalike::described),
    }
}

/// Like [`plain`], and shows a number with the digits that were `written`: the parser has made 1.1 of 1.10.
pub fn plain_as_written(message: &str, written: &str) -> String {
    const FLOAT: &str = "invalid type: floating point `";
    match message.strip_prefix(FLOAT).and_then(|rest| rest.split_once('`')) {
        Some((_, rest)) if written.parse::<f64>().is_ok() => plain(&format!("{FLOAT}{written}`{rest}")),
        _ => plain(message),
    }
}

/// Translates a message of serde into plain language: users do not know `u32`, maps and variants.
pub fn plain(message: &str) -> String {
    match message {
        "key must be a string" => {
            return "expected the name of a member in double quotes (in Python use json.dumps, not str; remove a comma \
                    before a })"
                .into();
        }
        "expected value" => {
            return "expected a value: a string in double quotes, a number, true, false, null, an object or a list"
                .into();
        }
        _ => {}
    }
    if let Some((word, choices)) =
        message.strip_prefix("unknown variant ").and_then(|rest| rest.split_once(", expected "))
    {
        return format!("{word} is unknown, expected {choices}");
    }
    let wrong = ["invalid type: ", "invalid value: "].into_iter().find_map(|kind| message.strip_prefix(kind));
    let Some((given, expected)) = wrong.and_then(|wrong| wrong.rsplit_once(", expected ")) else {
        return message.into();
    };
    let kinds =
        [("string ", "the string "), ("integer ", "the number "), ("floating point ", "the number "), ("boolean ", "")];
    let actual = match given {
        "map" => "an object".into(),
        "sequence" => "a list".into(),
        "null" | "unit value" => "null".into(),
        given => match kinds.iter().find_map(|(kind, name)| Some((name, given.strip_prefix(kind)?))) {
            Some((name, value)) => format!("{name}{}", value.replace('`', "")),
            None => given.into(),
        },
    };
    let requirement = match expected {
        "u8" => "a whole number from 0 to 255",
        "u16" => "a whole number from 0 to 65535",
        "u32" | "u64" | "usize" => "a whole number, 0 or more",
        "i8" | "i16" | "i32" | "i64" | "isize" => "a whole number",
        "f32" | "f64" => "a number",
        "a string" | "a borrowed string" | "string" => "a string",
        "a boolean" => "true or false",
        "a sequence" => "a list",
        "a map" | "map" => "an object",
        expected if expected.starts_with("struct ") => "an object",
        expected if expected.starts_with("enum ") || expected == "string or map" => "a name, or an object with one",
        expected => expected,
    };
    let quoted = actual.strip_prefix("the string ").unwrap_or_default().trim_matches('"');
    let fits_unquoted = match requirement {
        "true or false" => quoted.parse::<bool>().is_ok(),
        "a number" => quoted.parse::<serde_json::Number>().is_ok(),
        requirement => requirement.starts_with("a whole number") && quoted.parse::<i128>().is_ok(),
    };
    let quotes = match requirement {
        "a string" if actual.starts_with("the number ") || actual == "true" || actual == "false" => {
            ": write it in quotes"
        }
        _ if fits_unquoted => ": write it without quotes",
        _ => "",
    };
    format!("must be {requirement}, is {actual}{quotes}")
}

/// Serializes an item as JSON. Errors: `Unexpected` if JSON cannot represent the type.
pub fn written(item: &impl Serialize) -> Result<String> {
    serde_json::to_string(item).map_err(|error| Error::Unexpected(error.to_string()))
}

/// Puts a JSON text on one line. This is safe, because strings contain line breaks only in the escaped form `\n`.
pub fn one_line(text: &str) -> String {
    text.replace(['\n', '\r'], " ")
}

#[doc(hidden)] // Released name.
pub use self::{
    describe_error as told, describe_error_in as told_in, locate_error as told_of_line,
    locate_error_in as told_of_line_in,
};

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    #[expect(dead_code, reason = "what is read is wrong")]
    struct Example {
        port: Option<u16>,
        cost: Option<f64>,
        name: Option<String>,
        tags: Option<Vec<Kind>>,
        open: Option<bool>,
    }

    #[derive(Debug, serde::Deserialize)]
    #[serde(rename_all = "snake_case")]
    enum Kind {
        Big,
    }

    #[test]
    fn what_is_wrong_is_told_without_words_of_programs() {
        for (text, why) in [
            (r#"{"port": "x"}"#, "port: must be a whole number from 0 to 65535, is the string \"x\""),
            (r#"{"port": 70000}"#, "port: must be a whole number from 0 to 65535, is the number 70000"),
            (r#"{"cost": true}"#, "cost: must be a number, is true"),
            (r#"{"name": 1.5}"#, "name: must be a string, is the number 1.5: write it in quotes"),
            (r#"{"name": 1.10}"#, "name: must be a string, is the number 1.10: write it in quotes"),
            (r#"{"name": -1e3, "port": 1}"#, "is the number -1e3: "),
            (r#"{"port": "9443"}"#, "is the string \"9443\": write it without quotes"),
            (r#"{"open": "true"}"#, "write it without quotes"),
            ("{\n\"cost\": NaN}", "found NaN (JSON has no such number: write null, or a string) at line 2 column 9"),
            (r#"{"cost": -Infinity}"#, "found -Infinity ("),
            (r#"{"cost": nan}"#, "found nan ("),
            (
                "{\"name\": \"é\",\u{a0}\"port\": 1}",
                "found a no-break space (U+00A0: replace it with a plain space) at",
            ),
            ("{\"port\": 1\u{a0}}", "found a no-break space"),
            ("{}\u{200b}", "found an invisible character (U+200B: remove it)"),
            ("{“port”: 1}", "found a typographic quote (“: "),
            ("{\n// why\n}", "found a comment"),
            ("{\"name\": \"a\u{a0}NaN\",}", "trailing comma"),
            (r#"{"name": []}"#, "name: must be a string, is a list"),
            (r#"{"tags": {}}"#, "tags: must be a list, is an object"),
            (r#"{"tags": ["red"]}"#, "tags[0]: `red` is unknown, expected `big`"),
            (r#"{"open": null, "nam": 1}"#, "nam: unknown field `nam`, expected one of"),
            ("[1, 2, 3, 4, 5, 6]", "is malformed: "),
            ("{\"port\"", "EOF while parsing an object at line 1 column 7"),
            (
                "{'port': 1}",
                "in double quotes (in Python use json.dumps, not str; remove a comma before a }) at line 1 column 2",
            ),
            ("{\"open\": True}", "true, false, null"),
        ] {
            let message = parsed::<Example>("example", text).unwrap_err().to_string();
            assert!(message.contains(why), "{text}: {message}");
        }
    }
}
