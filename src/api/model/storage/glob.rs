//! Glob patterns for keys: `*` matches any number of characters, `\*` an asterisk, and `\\` a backslash.

use crate::{Error, Result, limits};

/// A parsed pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Glob {
    /// The texts between the asterisks. There is at least one.
    parts: Vec<String>,
}

/// The pattern that matches all keys with this prefix.
pub fn pattern_of_prefix(prefix: &str) -> String {
    format!("{}*", prefix.replace('\\', "\\\\").replace('*', "\\*"))
}

/// The pattern itself if it has a wildcard, or else the pattern for all keys that begin with it. Errors: `InvalidArgument`.
pub fn pattern_or_prefix(text: &str) -> Result<String> {
    Ok(match Glob::parse(text)?.parts.as_slice() {
        [prefix] => pattern_of_prefix(prefix),
        _ => text.into(),
    })
}

impl Glob {
    /// Parses a pattern. An empty one matches every key. Errors: `InvalidArgument`.
    pub fn parse(pattern: &str) -> Result<Self> {
        // Every byte of a key may be escaped.
        let max_bytes = 2 * limits::KEY_BYTES;
        if pattern.len() > max_bytes {
            return Err(Error::invalid(
                "pattern",
                "",
                format!("must be at most {max_bytes} bytes long, is {}", pattern.len()),
            ));
        }
        if pattern.is_empty() {
            // Parsed like `*`.
            return Ok(Self { parts: vec![String::new(), String::new()] });
        }
        let mut parts = Vec::new();
        let mut part = String::new();
        let mut characters = pattern.chars();
        while let Some(character) = characters.next() {
            match character {
                '*' => parts.push(std::mem::take(&mut part)),
                '\\' => match characters.next() {
                    Some(escaped @ ('*' | '\\')) => part.push(escaped),
                    _ => return Err(Error::invalid("pattern", pattern, "a backslash must stand before * or \\")),
                },
                other => part.push(other),
            }
        }
        parts.push(part);
        Ok(Self { parts })
    }

    /// The common prefix of all keys that match.
    pub fn prefix(&self) -> &str {
        self.parts.first().map_or("", String::as_str)
    }

    /// Whether a key matches.
    pub fn matches(&self, key: &str) -> bool {
        let [first, middle @ .., last] = self.parts.as_slice() else {
            return self.parts.first().is_some_and(|whole| whole == key);
        };
        let Some(mut rest) = key.strip_prefix(first.as_str()) else { return false };
        for part in middle {
            let Some(at) = rest.find(part.as_str()) else { return false };
            rest = rest.get(at + part.len()..).unwrap_or_default();
        }
        rest.ends_with(last.as_str())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn matches(pattern: &str, key: &str) -> bool {
        Glob::parse(pattern).unwrap().matches(key)
    }

    #[test]
    fn a_text_without_a_wildcard_is_a_prefix() {
        for (text, pattern) in [("user:", "user:*"), ("", ""), ("a*c", "a*c"), (r"a\*", r"a\**"), (r"a\\", r"a\\*")] {
            assert_eq!(pattern_or_prefix(text).unwrap(), pattern);
        }
        assert!(pattern_or_prefix(r"a\").is_err());
    }

    #[test]
    fn a_star_matches_any_substring() {
        for (pattern, key) in [
            ("", "a"),
            ("*", ""),
            ("a", "a"),
            ("a*", "a"),
            ("a*", "abc"),
            ("*c", "abc"),
            ("*b*", "abc"),
            ("a*c", "ac"),
            ("a*b*c", "a1b2bc"),
            ("**", "x"),
            ("\\*", "*"),
            ("a\\\\*", "a\\b"),
            ("ü*", "üb"),
        ] {
            assert!(matches(pattern, key), "{pattern} {key}");
        }
        for (pattern, key) in [
            ("a", "ab"),
            ("a", ""),
            ("a*c", "abcd"),
            ("aa*aa", "aaa"),
            ("*b*", "ac"),
            ("\\*", "a"),
            ("A", "a"),
            ("%", "a"),
        ] {
            assert!(!matches(pattern, key), "{pattern} {key}");
        }
        assert_eq!(Glob::parse("user:*:x").unwrap().prefix(), "user:");
        assert!(matches(&pattern_of_prefix("a*\\"), "a*\\b") && !matches(&pattern_of_prefix("a*\\"), "ab\\"));
    }

    #[test]
    fn an_invalid_pattern_is_refused() {
        for pattern in ["\\", "a\\b", "*\\"] {
            assert!(matches!(Glob::parse(pattern), Err(Error::InvalidArgument { .. })), "{pattern}");
        }
        assert!(Glob::parse(&"a".repeat(2 * limits::KEY_BYTES + 1)).is_err());
    }

    /// A reference implementation that tries all possibilities.
    fn naive(pattern: &[char], key: &[char]) -> bool {
        match pattern {
            [] => key.is_empty(),
            ['*', rest @ ..] => (0..=key.len()).any(|at| naive(rest, &key[at..])),
            [first, rest @ ..] => key.first() == Some(first) && naive(rest, &key[1..]),
        }
    }

    proptest! {
        #[test]
        fn it_matches_what_a_naive_one_does(pattern in "[ab*]{1,8}", key in "[ab]{0,10}") {
            let characters = |text: &str| text.chars().collect::<Vec<_>>();
            prop_assert_eq!(matches(&pattern, &key), naive(&characters(&pattern), &characters(&key)));
        }
    }
}
