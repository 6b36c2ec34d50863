//! Ids of open transactions.
//!
//! An id contains the node that keeps the transaction and the term in which it was the leader. So a later leader recognises the
//! transaction as lost without ever having heard of it. The rest is random, so that nobody can guess an id.

use std::{fmt, str::FromStr};

use meshstore_api::Error;

/// The id of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id {
    /// The node that hosts the transaction.
    pub(super) node: u64,
    /// The term in which that node was the leader when the transaction began.
    pub(super) term: u64,
    pub(super) number: u128,
}

/// The prefix of every id.
const PREFIX: &str = "tx";

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}-{}-{}-{:032x}", self.node, self.term, self.number)
    }
}

impl FromStr for Id {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let parse = || {
            let (node, rest) = text.strip_prefix(PREFIX)?.strip_prefix('-')?.split_once('-')?;
            let (term, number) = rest.split_once('-')?;
            let number = u128::from_str_radix(number, 16).ok()?;
            Some(Self { node: node.parse().ok()?, term: term.parse().ok()?, number })
        };
        // Only the exact text that was given out is accepted, so that a transaction has one id.
        parse()
            .filter(|id| id.to_string() == text)
            .ok_or_else(|| invalid(text, "is not an id that BeginTransaction returned"))
    }
}

/// The error for an id that is malformed, or whose transaction has ended.
pub(super) fn invalid(id: &str, reason: &str) -> Error {
    Error::invalid("transaction", id, format!("Invalid transaction id: it {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_parses_only_in_its_canonical_form() {
        let id = Id { node: 3, term: 17, number: 0xAB << 100 };
        let text = id.to_string();
        assert_eq!(text, "tx-3-17-00000ab0000000000000000000000000");
        assert_eq!(text.parse(), Ok(id));
        let bad = ["", "tx", "tx-1", "tx-1-2", "tx-1-2-3", "3-17-00000ab0000000000000000000000000", "tx--1-2-0", "ß"];
        for text in
            bad.into_iter().chain([text.to_uppercase().as_str(), &format!("{text}0"), &text.replace("-3-", "-03-")])
        {
            let Err(Error::InvalidArgument { field, rule, .. }) = text.parse::<Id>() else { panic!("{text}") };
            assert_eq!((field.as_str(), rule.starts_with("Invalid transaction id")), ("transaction", true));
        }
    }
}
