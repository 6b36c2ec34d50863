//! Turns errors of the TOML parser into messages for the author of the file.

use meshstore_api::model::{json::plain_as_written, lookalike};

/// Describes why `text` failed to parse. The caller adds file and line.
pub(crate) fn describe_error(text: &str, error: &toml::de::Error) -> String {
    let Some(span) = error.span() else { return plain_as_written(error.message(), "") };
    let message = plain_as_written(error.message(), text.get(span.clone()).unwrap_or_default());
    let before = text.get(..span.start).unwrap_or_default();
    let line = text.lines().nth(before.matches('\n').count()).unwrap_or_default();
    let without_comment = line.split('#').next().unwrap_or_default();
    match without_comment.chars().find_map(lookalike::described) {
        Some(character) => format!("{message}; this line has {character}"),
        None => message,
    }
}
