//! Checks the kind of a caller, the first check of every call: is it authenticated, and, for a peer call, a node?
//!
//! This is not the RBAC check. What a caller may do with stored data is decided in `server/execution/permissions.rs`, by the
//! rules of [`meshstore_api::model::policy`].

use std::fmt;

use meshstore_api::model::{Principal, document::Permission, policy::Surface};

/// The access that a call needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Any known caller.
    Known,
    /// A rule with this permission for the resource that the request names.
    Of(Permission, Surface),
    /// This permission for each resource that the request names.
    Each(Permission),
    /// Only for calls between nodes.
    Peer,
}

/// The reason for a refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denied(String);

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Checks that `principal` is authenticated, and a node if the call is for peers. Permissions are not checked. To be used
/// only on nodes that authenticate callers. Errors: the reason for a refusal.
pub fn decide(principal: &Principal, access: Access) -> Result<(), Denied> {
    match access {
        _ if !principal.is_known() => {
            Err(Denied("this node serves only known callers: use a token or a certificate".into()))
        }
        Access::Peer if !matches!(principal, Principal::Node(_)) => {
            Err(Denied(format!("{principal} is not a node: only nodes may make this call")))
        }
        Access::Known | Access::Of(..) | Access::Each(_) | Access::Peer => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_must_be_authenticated_and_only_nodes_may_make_peer_calls() {
        let service = Principal::Service("billing".into());
        let person = Principal::Person("ada".into());
        for access in [Access::Known, Access::Of(Permission::Admin, Surface::Cluster), Access::Peer] {
            assert!(decide(&Principal::Anonymous, access).is_err());
            assert_eq!(decide(&Principal::Node(1), access), Ok(()));
            for client in [&service, &person] {
                assert_eq!(decide(client, access).is_ok(), access != Access::Peer);
            }
        }
    }
}
