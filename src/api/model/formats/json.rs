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
    let mut read = serde_json::Deserializer::from_str(json);
    let parsed = serde_path_to_error::deserialize(&mut read).map_err(|error| {
        let place = error.path().to_string();
        let place = if place == "." { String::new() } else { format!("{place}: ") };
        Error::invalid(field, "", format!("is malformed: {place}{}", told_in(json, error.inner())))
    })?;
    read.end()
        .map_err(|error| Error::invalid(field, "", format!("must be one JSON value: {}", told_in(json, &error))))?;
    Ok(parsed)
}

/// An error message for the author of the JSON `text`. It contains line and column only for syntax errors: other errors name the
/// member.
pub fn told_in(text: &str, error: &serde_json::Error) -> String {
    match without_place(text, error) {
        said if error.is_data() || error.line() == 0 => said,
        said => format!("{said} at line {} column {}", error.line(), error.column()),
    }
}

/// Like [`told_in`], for a text within a file: the line of the mistake within the text, from 1, and a message with the column.
pub fn told_of_line_in(text: &str, error: &serde_json::Error) -> (u64, String) {
    let column = if error.column() > 0 { format!(" (column {})", error.column()) } else { String::new() };
    (error.line().max(1) as u64, format!("{}{column}", without_place(text, error)))
}

/// Like [`told_in`], if the text is not at hand. The message cannot name what the parser found.
pub fn told(error: &serde_json::Error) -> String {
    told_in("", error)
}

/// Like [`told_of_line_in`], if the text is not at hand.
pub fn told_of_line(error: &serde_json::Error) -> (u64, String) {
    told_of_line_in("", error)
}

/// If a text is JSON up to a `NaN` or `Infinity`, as Python writes them, or up to a `//` comment: the message for that. A YAML
/// parser would take these for strings.
pub fn almost_json(text: &str) -> Option<String> {
    let error = serde_json::from_str::<IgnoredAny>(text).err()?;
    let is_stray = matches!(token_at(text, &error), "NaN" | "Infinity" | "-Infinity" | "//");
    (is_stray && text.trim_start().starts_with(['{', '[', '/'])).then(|| told_in(text, &error))
}

fn without_place(text: &str, error: &serde_json::Error) -> String {
    let token = token_at(text, error);
    if let Some(found) = stray(token).filter(|_| error.is_syntax()) {
        return format!("found {found}");
    }
    let said = error.to_string();
    let place = format!(" at line {} column {}", error.line(), error.column());
    plain_as_written(said.strip_suffix(&place).unwrap_or(&said), token)
}

/// The word, number or other character at which the parser stopped.
fn token_at<'t>(text: &'t str, error: &serde_json::Error) -> &'t str {
    let line = text.split('\n').nth(error.line().saturating_sub(1)).unwrap_or_default();
    // Columns count bytes, from 1.
    let Some((before, from)) = line.split_at_checked(error.column().saturating_sub(1)) else { return "" };
    let is_of_word = |char: char| char.is_ascii_alphanumeric() || "+-.".contains(char);
    let token = match from.chars().next() {
        _ if from.starts_with("//") || from.starts_with("/*") => from.get(..2),
        Some(char) if !is_of_word(char) => from.get(..char.len_utf8()),
        _ => {
            line.get(before.trim_end_matches(is_of_word).len()..line.len() - from.trim_start_matches(is_of_word).len())
        }
    };
    token.unwrap_or_default()
}

/// Describes a token that people and programs put into JSON although it has no such thing.
fn stray(token: &str) -> Option<String> {
    match token.trim_start_matches(['-', '+']).to_lowercase().as_str() {
        "nan" | "inf" | "infinity" => Some(format!("{token} (JSON has no such number: write null, or a string)")),
        "//" | "/*" | "#" => Some("a comment (JSON has none: remove it)".into()),
        _ => token.chars().next().and_then(lookalike::described),
    }
}

/// Like [`plain`], and shows a number with the digits that were `written`: the parser has made 1.1 of 1.10.
pub fn plain_as_written(said: &str, written: &str) -> String {
    const FLOAT: &str = "invalid type: floating point `";
    match said.strip_prefix(FLOAT).and_then(|rest| rest.split_once('`')) {
        Some((_, rest)) if written.parse::<f64>().is_ok() => plain(&format!("{FLOAT}{written}`{rest}")),
        _ => plain(said),
    }
}

/// Translates a message of serde into plain language: users do not know `u32`, maps and variants.
pub fn plain(said: &str) -> String {
    match said {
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
    if let Some((word, choices)) = said.strip_prefix("unknown variant ").and_then(|rest| rest.split_once(", expected "))
    {
        return format!("{word} is unknown, expected {choices}");
    }
    let wrong = ["invalid type: ", "invalid value: "].into_iter().find_map(|kind| said.strip_prefix(kind));
    let Some((given, wanted)) = wrong.and_then(|wrong| wrong.rsplit_once(", expected ")) else { return said.into() };
    let kinds =
        [("string ", "the string "), ("integer ", "the number "), ("floating point ", "the number "), ("boolean ", "")];
    let is = match given {
        "map" => "an object".into(),
        "sequence" => "a list".into(),
        "null" | "unit value" => "null".into(),
        given => match kinds.iter().find_map(|(kind, name)| Some((name, given.strip_prefix(kind)?))) {
            Some((name, value)) => format!("{name}{}", value.replace('`', "")),
            None => given.into(),
        },
    };
    let must = match wanted {
        "u8" => "a whole number from 0 to 255",
        "u16" => "a whole number from 0 to 65535",
        "u32" | "u64" | "usize" => "a whole number, 0 or more",
        "i8" | "i16" | "i32" | "i64" | "isize" => "a whole number",
        "f32" | "f64" => "a number",
        "a string" | "a borrowed string" | "string" => "a string",
        "a boolean" => "true or false",
        "a sequence" => "a list",
        "a map" | "map" => "an object",
        wanted if wanted.starts_with("struct ") => "an object",
        wanted if wanted.starts_with("enum ") || wanted == "string or map" => "a name, or an object with one",
        wanted => wanted,
    };
    let quoted = is.strip_prefix("the string ").unwrap_or_default().trim_matches('"');
    let fits_unquoted = match must {
        "true or false" => quoted.parse::<bool>().is_ok(),
        "a number" => quoted.parse::<serde_json::Number>().is_ok(),
        must => must.starts_with("a whole number") && quoted.parse::<i128>().is_ok(),
    };
    let quotes = match must {
        "a string" if is.starts_with("the number ") || is == "true" || is == "false" => ": write it in quotes",
        _ if fits_unquoted => ": write it without quotes",
        _ => "",
    };
    format!("must be {must}, is {is}{quotes}")
}

/// Serializes an item as JSON. Errors: `Unexpected` if JSON cannot represent the type.
pub fn written(item: &impl Serialize) -> Result<String> {
    serde_json::to_string(item).map_err(|error| Error::Unexpected(error.to_string()))
}

/// Puts a JSON text on one line. This is safe, because strings contain line breaks only in the escaped form `\n`.
pub fn one_line(text: &str) -> String {
    text.replace(['\n', '\r'], " ")
}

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
            let told = parsed::<Example>("example", text).unwrap_err().to_string();
            assert!(told.contains(why), "{text}: {told}");
        }
    }
}
