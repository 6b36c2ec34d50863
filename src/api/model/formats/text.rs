//! Prepares texts for display: truncates long ones, escapes control characters, and quotes for a shell.

use std::{borrow::Cow, ffi::OsStr};

/// Marks the end of a truncated text.
const MARK: &str = "…";
/// Longest value that a table shows, in characters.
const MAX_CELL_CHARS: usize = 80;

/// Truncates a text to at most `limit` bytes, including the mark.
pub fn shortened(text: &str, limit: usize) -> String {
    if text.len() <= limit {
        return text.into();
    }
    let end = text.floor_char_boundary(limit.saturating_sub(MARK.len()));
    format!("{}{MARK}", text.get(..end).unwrap_or_default())
}

/// Whether a character controls a terminal, or changes the direction of the text after it.
pub fn is_control(char: char) -> bool {
    char.is_control() || matches!(char, '\u{202A}'..='\u{202E}' | '\u{2066}'..='\u{2069}')
}

/// The text with its control characters escaped, so that it cannot control the terminal.
pub fn visible(text: &str) -> Cow<'_, str> {
    let needs_escape = |char: char| is_control(char) && char != '\n' && char != '\t';
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(
        text.chars()
            .map(|char| if needs_escape(char) { char.escape_default().to_string() } else { char.into() })
            .collect(),
    )
}

/// A name or a path as one word of a suggested command.
pub fn shell_quote(word: impl AsRef<OsStr>) -> String {
    let word = word.as_ref().to_string_lossy();
    // Quoting fails only for a zero byte, and those are allowed.
    shlex::Quoter::new().allow_nul(true).quote(&word).map(Cow::into_owned).unwrap_or_default()
}

/// The text as one line, shortened to fit into a table.
pub fn cell(text: &str) -> String {
    let mut line: String =
        text.chars().map(|char| if char.is_whitespace() { ' ' } else { char }).take(MAX_CELL_CHARS + 1).collect();
    if line.chars().count() > MAX_CELL_CHARS {
        line.pop();
        line.push('…');
    }
    line
}
