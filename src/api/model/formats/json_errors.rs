//! Rewrites the errors of serde and `serde_json` for the author of a JSON text, who knows no Rust types.
//!
//! A message names the offending token and, where it can, the correction. The functions are public through [`json`](super::json).

use serde::de::IgnoredAny;

use crate::model::lookalike;

/// Describes a parse error for the author of the JSON `text`. Only syntax errors include a line and column: other
/// errors name the member.
pub fn describe_error_in(text: &str, error: &serde_json::Error) -> String {
    match message_without_position(text, error) {
        message if error.is_data() || error.line() == 0 => message,
        message => format!("{message} at line {} column {}", error.line(), error.column()),
    }
}

/// Like [`describe_error_in`], for a text that is part of a file. Returns the line of the error within `text` (from 1), to which
/// the caller adds its offset, and a message that has only the column.
pub fn locate_error_in(text: &str, error: &serde_json::Error) -> (u64, String) {
    let column = if error.column() > 0 { format!(" (column {})", error.column()) } else { String::new() };
    (error.line().max(1) as u64, format!("{}{column}", message_without_position(text, error)))
}

/// Like [`describe_error_in`], for a caller that no longer has the text. The message cannot quote the offending token.
pub fn describe_error(error: &serde_json::Error) -> String {
    describe_error_in("", error)
}

/// Like [`locate_error_in`], for a caller that no longer has the text.
pub fn locate_error(error: &serde_json::Error) -> (u64, String) {
    locate_error_in("", error)
}

/// Returns an error message if `text` begins like JSON, and its first syntax error is a `NaN` or `Infinity` (as Python writes them)
/// or a `//` comment. `None` for any other text, valid or not.
///
/// Call it before parsing a text as YAML, which would silently read these tokens as strings.
pub fn almost_json(text: &str) -> Option<String> {
    let error = serde_json::from_str::<IgnoredAny>(text).err()?;
    let is_stray = matches!(token_at(text, &error), "NaN" | "Infinity" | "-Infinity" | "//");
    (is_stray && text.trim_start().starts_with(['{', '[', '/'])).then(|| describe_error_in(text, &error))
}

/// The reworded message of an error, without the "at line L column C" that `serde_json` appends.
fn message_without_position(text: &str, error: &serde_json::Error) -> String {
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
    let Some((before, rest)) = line.split_at_checked(error.column().saturating_sub(1)) else { return "" };
    let is_word_char = |char: char| char.is_ascii_alphanumeric() || "+-.".contains(char);
    let token = match rest.chars().next() {
        _ if rest.starts_with("//") || rest.starts_with("/*") => rest.get(..2),
        Some(char) if !is_word_char(char) => rest.get(..char.len_utf8()),
        _ => line
            .get(before.trim_end_matches(is_word_char).len()..line.len() - rest.trim_start_matches(is_word_char).len()),
    };
    token.unwrap_or_default()
}

/// Names a common token that is invalid in JSON (NaN, infinity, a comment, a [`lookalike`] character), and says how to correct
/// it. `None` for any other token.
fn describe_stray_token(token: &str) -> Option<String> {
    match token.trim_start_matches(['-', '+']).to_lowercase().as_str() {
        "nan" | "inf" | "infinity" => Some(format!("{token} (JSON has no such number: write null, or a string)")),
        "//" | "/*" | "#" => Some("a comment (JSON has none: remove it)".into()),
        _ => token.chars().next().and_then(lookalike::described),
    }
}

/// Like [`plain`], but quotes an offending float by its source token `written`. serde's message has the parsed value, such as
/// `1.1` for `1.10`.
pub fn plain_as_written(message: &str, written: &str) -> String {
    const FLOAT: &str = "invalid type: floating point `";
    match message.strip_prefix(FLOAT).and_then(|rest| rest.split_once('`')) {
        Some((_, rest)) if written.parse::<f64>().is_ok() => plain(&format!("{FLOAT}{written}`{rest}")),
        _ => plain(message),
    }
}

/// Rewrites an error message of serde in the terms of JSON: `invalid type: map, expected a sequence` becomes `must be a list, is
/// an object`. A message of an unknown form is returned unchanged.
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
    let mismatch = ["invalid type: ", "invalid value: "].into_iter().find_map(|kind| message.strip_prefix(kind));
    let Some((found, expected)) = mismatch.and_then(|mismatch| mismatch.rsplit_once(", expected ")) else {
        return message.into();
    };
    let kinds =
        [("string ", "the string "), ("integer ", "the number "), ("floating point ", "the number "), ("boolean ", "")];
    let actual = match found {
        "map" => "an object".into(),
        "sequence" => "a list".into(),
        "null" | "unit value" => "null".into(),
        found => match kinds.iter().find_map(|(kind, name)| Some((name, found.strip_prefix(kind)?))) {
            Some((name, value)) => format!("{name}{}", value.replace('`', "")),
            None => found.into(),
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
    let quoting_advice = match requirement {
        "a string" if actual.starts_with("the number ") || actual == "true" || actual == "false" => {
            ": write it in quotes"
        }
        _ if fits_unquoted => ": write it without quotes",
        _ => "",
    };
    format!("must be {requirement}, is {actual}{quoting_advice}")
}
