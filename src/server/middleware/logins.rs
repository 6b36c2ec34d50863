//! Verifies the [tokens of users](meshstore_platform::security::login) against the replicated state.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use meshstore_api::{Error, Result, model::Principal};
use meshstore_domain::policy::users;
use meshstore_node::Node;
use meshstore_platform::security::login::{Claims, LoginToken};

/// How many verified tokens are cached. Verifying a signature costs more than most calls.
const MAX_VERIFIED: usize = 10_000;

pub(crate) struct Logins {
    node: Node,
    token_ttl_ms: Option<u64>,
    verified: Mutex<HashMap<String, Verified>>,
}

#[derive(Clone)]
struct Verified {
    claims: Claims,
    security_revision: u64,
}

impl Logins {
    pub(crate) fn new(node: Node, token_ttl_ms: Option<u64>) -> Self {
        Self { node, token_ttl_ms, verified: Mutex::default() }
    }

    /// Whether a cluster without TLS checks tokens.
    pub(super) fn are_required(&self) -> Result<bool> {
        users::is_login_required(&self.node.local_view()?)
    }

    /// The user of a token. `is_recheck` means that a call in progress is being rechecked; as in etcd, such a call
    /// outlives the token's TTL. Errors: `Unauthenticated`; `Unavailable`.
    pub(super) fn authenticate(&self, token: &str, is_recheck: bool) -> Result<Principal> {
        let invalid = || Error::Unauthenticated("the token is unknown here, or its password was changed".into());
        let Claims { user, issued_at_ms, .. } = self.verify(token)?.ok_or_else(invalid)?;
        if !is_recheck
            && self.token_ttl_ms.is_some_and(|ttl_ms| self.node.wall_ms().saturating_sub(issued_at_ms) > ttl_ms)
        {
            return Err(Error::Unauthenticated("the token has expired; log in again".into()));
        }
        Ok(Principal::Service(user))
    }

    fn verify(&self, text: &str) -> Result<Option<Claims>> {
        let security_revision = self.node.security_revision();
        if let Some(cached) = self.verified().get(text).filter(|cached| cached.security_revision == security_revision) {
            return Ok(Some(cached.claims.clone()));
        }
        let Some(token) = LoginToken::parse(text) else { return Ok(None) };
        let password = users::find(&self.node.local_view()?, &token.claims.user)?.and_then(|user| user.password);
        if !password.is_some_and(|password| token.is_signed_by(&password.public_key)) {
            return Ok(None);
        }
        let mut verified = self.verified();
        if verified.len() >= MAX_VERIFIED {
            verified.clear();
        }
        verified.insert(text.into(), Verified { claims: token.claims.clone(), security_revision });
        Ok(Some(token.claims))
    }

    fn verified(&self) -> MutexGuard<'_, HashMap<String, Verified>> {
        self.verified.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
