//! The syntax of subjects, which is that of NATS.

use meshstore_api::{Error, Result, limits};

use crate::check::check_name;

pub(super) const SEPARATOR: char = '.';
/// Matches any one token.
pub(super) const ANY_TOKEN: &str = "*";
/// Matches one or more tokens at the end.
pub(super) const ANY_REST: &str = ">";

/// Checks the subject of a publication. Errors: `InvalidArgument`.
pub(in crate::mesh::mailbox) fn check(field: &str, subject: &str) -> Result<()> {
    if subject.contains(['*', '>']) {
        return Err(Error::invalid(field, subject, "must not contain * or >: wildcards are for subscriptions"));
    }
    check_pattern(field, subject)
}

/// Checks the subject of a subscription, which may have wildcards. Errors: `InvalidArgument`.
pub(super) fn check_pattern(field: &str, pattern: &str) -> Result<()> {
    check_name(field, pattern, limits::ID_BYTES)?;
    let tokens: Vec<&str> = pattern.split(SEPARATOR).collect();
    let is_partly_wildcard = |token: &&str| token.len() > 1 && token.contains(['*', '>']);
    let rule = if tokens.len() > limits::SUBJECT_TOKENS {
        format!("must have at most {} tokens", limits::SUBJECT_TOKENS)
    } else if tokens.contains(&"") {
        "must not have an empty token: separate tokens by single dots".into()
    } else if pattern.contains(|character: char| character.is_whitespace() || character.is_control()) {
        "must not contain white space or control characters".into()
    } else if tokens.iter().any(is_partly_wildcard) {
        "may have * and > only as whole tokens, as in orders.*".into()
    } else if tokens.iter().rev().skip(1).any(|token| *token == ANY_REST) {
        "may have > only as its last token".into()
    } else {
        return Ok(());
    };
    Err(Error::invalid(field, pattern, rule))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_and_patterns_are_checked() {
        for good in ["a", "orders.eu.17", "größe.ü", "a-b_c/d"] {
            assert_eq!((check("s", good), check_pattern("s", good)), (Ok(()), Ok(())));
        }
        for pattern in ["*", ">", "a.*.c", "a.>", "*.*.>"] {
            assert!(check("s", pattern).is_err() && check_pattern("s", pattern).is_ok(), "{pattern}");
        }
        let too_deep = ["a"; limits::SUBJECT_TOKENS + 1].join(".");
        for bad in ["", ".", "a.", ".a", "a..b", "a b", "a\0", "a*", "a.b>", ">.a", &too_deep, &"a".repeat(256)] {
            assert!(check("s", bad).is_err() && check_pattern("s", bad).is_err(), "{bad:?}");
        }
    }
}
