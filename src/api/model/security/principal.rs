//! Principals: the identities of callers.
//!
//! The text of a principal (`service/billing`) is stored in proposals and sessions, passed from node to node, and is the name
//! in a certificate after `meshstore://`. So names contain only characters that are valid in all of these places.
//!
//! Services, persons and nodes are separate kinds, since they have different rights: a service owns collections, a person
//! approves requests, and neither may impersonate a node.

use std::{fmt, str::FromStr};

/// The maximum length of a name, in bytes.
const NAME_BYTES: usize = 128;
/// The prefix of the token that a user gets for a password. Like the password, it may be sent without TLS.
pub const LOGIN_TOKEN_PREFIX: &str = "msl_";

const ANONYMOUS: &str = "anonymous";

/// The identity of a caller, from its certificate or token.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Principal {
    /// Not authenticated: the node runs without TLS.
    Anonymous,
    /// A service, which is a program.
    Service(String),
    /// A person.
    Person(String),
    /// A node of the cluster.
    Node(u64),
}

impl Principal {
    /// Whether the caller was authenticated.
    pub fn is_known(&self) -> bool {
        *self != Self::Anonymous
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous => f.write_str(ANONYMOUS),
            Self::Service(name) => write!(f, "service/{name}"),
            Self::Person(name) => write!(f, "person/{name}"),
            Self::Node(id) => write!(f, "node/{id}"),
        }
    }
}

impl FromStr for Principal {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == ANONYMOUS {
            return Ok(Self::Anonymous);
        }
        let malformed = || format!("\"{text}\" is not a principal: write service/NAME, person/NAME or node/ID");
        let (kind, name) = text.split_once('/').ok_or_else(malformed)?;
        match kind {
            "service" => Ok(Self::Service(parse_name(name)?)),
            "person" => Ok(Self::Person(parse_name(name)?)),
            // Only the canonical form is accepted, without leading zeros or a sign, so that each node has a single text.
            "node" => match name.parse::<u64>() {
                Ok(id) if id > 0 && id.to_string() == name => Ok(Self::Node(id)),
                _ => Err(format!("\"{name}\" is not a node id: use a number, 1 or more")),
            },
            _ => Err(malformed()),
        }
    }
}

fn parse_name(name: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-' | b'@');
    if name.is_empty() || name.len() > NAME_BYTES || !name.bytes().all(is_allowed) {
        return Err(format!(
            "the name \"{}\" must be 1 to {NAME_BYTES} letters, digits, and . _ - @",
            name.chars().take(80).collect::<String>().escape_debug()
        ));
    }
    Ok(name.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_round_trips_through_text() {
        for text in ["anonymous", "service/billing", "person/ada@example.org", "node/1", "node/18446744073709551615"] {
            assert_eq!(text.parse::<Principal>().unwrap().to_string(), text);
        }
        let too_long = format!("service/{}", "x".repeat(NAME_BYTES + 1));
        for invalid in [
            "",
            "billing",
            "service/",
            "service/a b",
            "service/a/b",
            "person/ä",
            "person/a\n",
            "node/",
            "node/0",
            "node/+1",
            "node/01",
            "root/x",
            "Anonymous",
            &too_long,
        ] {
            assert!(invalid.parse::<Principal>().is_err(), "{invalid}");
        }
    }
}
