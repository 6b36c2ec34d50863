//! Records in the audit trail which external identities map to a principal.
//!
//! The entry of a call has only the principal, which several SPIFFE IDs or subjects of tokens may share. So each node records the
//! identities that call it, once an hour. A renewed token counts as the same identity; otherwise a caller could flood the trail.

use std::{
    collections::HashSet,
    hash::BuildHasher as _,
    sync::{Mutex, PoisonError},
};

use meshstore_api::model::{
    audit::Entry,
    identity::{Identity, Method, Roles},
};
use meshstore_domain::audit::truncate;
use meshstore_node::Node;
use serde::Serialize;

use crate::execution::audit::Trail;

const HOUR_MS: u64 = 3_600_000;
/// How many identities are remembered. If there are more in one hour, some are recorded again.
const MAX_RECORDED: usize = 100_000;

pub(crate) struct IdentityAudit {
    node: Node,
    trail: Trail,
    recorded: Mutex<Recorded>,
}

/// The hashes of the identities that were recorded in one hour of the clock.
#[derive(Default)]
struct Recorded {
    hour: u64,
    hashes: HashSet<u64>,
}

/// The content of an audit entry's `filter` field. A long filter is truncated, so the subject comes first.
#[derive(Hash, Serialize)]
struct Origin<'a> {
    subject: &'a str,
    issuer: &'a str,
    method: &'static str,
    roles: &'a Roles,
}

impl IdentityAudit {
    pub(crate) fn new(node: Node, trail: Trail) -> Self {
        Self { node, trail, recorded: Mutex::default() }
    }

    pub(super) fn record(&self, identity: &Identity) {
        if !matches!(identity.method, Method::Spiffe | Method::Jwt) {
            return;
        }
        let at_ms = self.node.wall_ms();
        let is_new = self.recorded.lock().unwrap_or_else(PoisonError::into_inner).insert(identity, at_ms);
        if is_new {
            self.trail.add(Entry {
                at_ms,
                principal: identity.principal.to_string(),
                operation: "authenticate".into(),
                filter: truncate(&serde_json::to_string(&Origin::of(identity)).unwrap_or_default()),
                ..Entry::default()
            });
        }
    }
}

impl Recorded {
    /// Returns whether the identity is new in this hour.
    fn insert(&mut self, identity: &Identity, at_ms: u64) -> bool {
        let hour = at_ms / HOUR_MS;
        if hour != self.hour || self.hashes.len() >= MAX_RECORDED {
            *self = Self { hour, ..Self::default() };
        }
        // The hasher has a random key, so no caller can choose a name whose hash collides with another's.
        self.hashes.insert(self.hashes.hasher().hash_one((&identity.principal, Origin::of(identity))))
    }
}

impl<'a> Origin<'a> {
    fn of(Identity { subject, issuer, method, roles, .. }: &'a Identity) -> Self {
        Self { subject, issuer, method: method.name(), roles }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_new_once_an_hour_whatever_its_expiry() {
        let mut recorded = Recorded::default();
        let mut identity = Identity::new("person/admin".parse().unwrap(), Method::Jwt, Some(1));
        assert!(recorded.insert(&identity, 0));
        identity.expires_at_ms = Some(2);
        assert!(!recorded.insert(&identity, HOUR_MS - 1));
        assert!(recorded.insert(&identity, HOUR_MS));
        identity.subject = "another".into();
        assert!(recorded.insert(&identity, HOUR_MS));
    }
}
