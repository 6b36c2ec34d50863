//! Characters that come with text copied from a web page, a chat or a word processor, and that look like syntax but are not:
//! no-break spaces, zero-width spaces and typographic quotes.
//!
//! Within a string they are data. Elsewhere they are mistakes that are hard to see, so error messages name them.

/// Whether a character is a non-ASCII space, or has zero width.
pub fn is_odd_space(char: char) -> bool {
    (char.is_whitespace() && !char.is_ascii()) || has_no_width(char)
}

fn has_no_width(char: char) -> bool {
    matches!(char, '\u{200b}' | '\u{2060}' | '\u{feff}')
}

/// Whether a character is a typographic quote.
pub fn is_quote(char: char) -> bool {
    matches!(char, '“' | '”' | '„' | '‘' | '’')
}

/// Describes a lookalike character and how to correct it; `None` for any other character.
pub fn described(char: char) -> Option<String> {
    let code = format!("U+{:04X}", u32::from(char));
    match char {
        '\u{a0}' | '\u{202f}' | '\u{2007}' => Some(format!("a no-break space ({code}: replace it with a plain space)")),
        _ if has_no_width(char) => Some(format!("an invisible character ({code}: remove it)")),
        _ if is_odd_space(char) => Some(format!("a special space ({code}: replace it with a plain space)")),
        _ if is_quote(char) => Some(format!("a typographic quote ({char}: replace it with a straight one)")),
        _ => None,
    }
}

/// Describes the first non-ASCII or zero-width space in a text.
pub fn odd_space_in(text: &str) -> Option<String> {
    text.chars().find(|char| is_odd_space(*char)).and_then(described)
}

/// Replaces non-ASCII spaces with plain ones, and removes zero-width spaces.
pub fn with_plain_spaces(text: &str) -> String {
    text.chars().filter(|char| !has_no_width(*char)).map(|char| if is_odd_space(char) { ' ' } else { char }).collect()
}
