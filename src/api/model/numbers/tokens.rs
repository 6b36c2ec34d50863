//! Splits JSON text into tokens, so that numbers can be found without parsing them, and digits in strings are left alone.
//!
//! Nothing is validated: the tokens of any text concatenate to that text, and syntax errors are left to its parser.

/// Splits `text` into its first token and the rest. A token is a string with its quotes, a number, or any other single character.
/// A string that is not closed extends to the end.
#[inline]
pub fn split_token(text: &str) -> (&str, &str) {
    let length = match text.chars().next() {
        Some('"') => string_length(text),
        Some('-' | '0'..='9') => number_length(text),
        other => other.map_or(0, char::len_utf8),
    };
    text.split_at(length)
}

fn string_length(text: &str) -> usize {
    let mut escaped = false;
    let content = text.bytes().skip(1).position(|byte| {
        let closes = byte == b'"' && !escaped;
        escaped = byte == b'\\' && !escaped;
        closes
    });
    content.map_or(text.len(), |length| length + 2)
}

fn number_length(text: &str) -> usize {
    text.bytes().take_while(|byte| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E')).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_a_string_a_number_or_a_character() {
        for (token, rest) in [("-1.50E+3", ",1"), (r#""1\"2\\""#, ":3"), ("\"open 1", ""), ("é", "1"), ("", "")] {
            assert_eq!(split_token(&format!("{token}{rest}")), (token, rest));
        }
    }
}
