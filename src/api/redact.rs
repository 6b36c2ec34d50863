//! Redacts data for a node's log. Erasure does not cover logs, so they must contain no user keys, ids or values.

use std::fmt;

use crate::{
    Error,
    model::{
        key::{PREFIX_BYTES, scope_of},
        outcome::Outcome,
    },
};

/// The scope of a stored key, and the length of the rest.
pub fn key(key: &[u8]) -> String {
    let bytes = key.len().saturating_sub(PREFIX_BYTES);
    scope_of(key).map_or_else(|| "(a key without a scope)".into(), |scope| format!("{scope}:({bytes} bytes)"))
}

/// The full message of an error about the cluster. For other errors, which may quote data, only the variant name.
pub fn error(error: &Error) -> String {
    match error {
        Error::Unavailable { .. } | Error::Unknown(_) | Error::DeadlineExceeded { .. } | Error::ViewTooOld { .. } => {
            error.to_string()
        }
        _ => variant(error),
    }
}

/// The kind of an outcome, or of its refusal.
pub fn outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Refused { refusal, .. } => variant(refusal),
        _ => variant(outcome),
    }
}

fn variant(value: &impl fmt::Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ScopeId, outcome::Refusal};

    #[test]
    fn redaction_leaves_only_kinds_and_sizes() {
        let scope = ScopeId::new(0x41, 1_024);
        let personal = scope.key(b"ada@example.org");
        assert_eq!(key(personal.as_bytes()), format!("{scope}:(15 bytes)"));
        assert_eq!(error(&Error::invalid("mail", "ada@example.org", "must be short")), "InvalidArgument");
        assert_eq!(outcome(&Outcome::Refused { revision: 1, refusal: Refusal::NotWritable(personal) }), "NotWritable");
    }
}
