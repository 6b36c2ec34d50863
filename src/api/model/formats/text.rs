//! Truncates long texts.

/// Marks the end of a truncated text.
const MARK: &str = "…";

/// Truncates a text to at most `limit` bytes, including the mark.
pub fn shortened(text: &str, limit: usize) -> String {
    if text.len() <= limit {
        return text.into();
    }
    let end = text.floor_char_boundary(limit.saturating_sub(MARK.len()));
    format!("{}{MARK}", text.get(..end).unwrap_or_default())
}
