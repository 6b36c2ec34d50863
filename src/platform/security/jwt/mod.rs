//! JSON Web Tokens of other issuers, such as Kubernetes or a company's identity provider.
//!
//! A token's `iss` selects a configured [`Issuer`], and only that one's keys and rules apply to it. Verified tokens are cached
//! until they expire or the keys change, so that a call costs a hash and no signature check.
//!
//! Signatures are verified by `ring`. The crate `jsonwebtoken` would pull in a second cryptography library.

mod fetch;
mod issuer;
mod keys;
mod rules;
mod token;

use std::{path::PathBuf, sync::Arc};

use futures_util::future::join_all;
use http::HeaderMap;
use meshstore_api::{
    Error, Result,
    model::{Principal, identity::Identity},
    proto::v1::IssuerReport,
};
use quick_cache::sync::Cache;

pub(crate) use self::fetch::check_url;
pub(super) use self::fetch::{blocking, client, read_body, root_cause};
pub use self::{fetch::Discovery, issuer::Issuer, keys::Algorithm};
use self::{keys::KeySet, token::Jwt};
use super::{
    Security, bearer_token, quoted,
    tokens::{Hash, hash_of},
};
use crate::{Clock, config::JwtIssuer};

/// Longest token, in bytes. All headers of a call must fit into 16 KiB.
pub const TOKEN_BYTES: usize = 12 << 10;
/// How many verified tokens are cached.
const MAX_VERIFIED: usize = 4_096;

/// Whether a text begins like a JWT, with a JSON object in base64, and has several parts.
pub fn is_jwt(text: &str) -> bool {
    (text.starts_with("ey") || text.starts_with("ew")) && text.contains('.')
}

/// A role that the configuration gives to a group in the tokens of an issuer.
pub struct GroupRole<'a> {
    /// The claim `iss` of the tokens.
    pub issuer: &'a str,
    /// The group, as the tokens name it.
    pub group: &'a str,
    /// The name of the role.
    pub role: &'a str,
}

/// All issuers of a node.
pub(super) struct Issuers {
    all: Vec<Arc<Issuer>>,
    verified: Cache<Hash, Verified>,
}

#[derive(Clone)]
struct Verified {
    identity: Arc<Identity>,
    issuer: Arc<Issuer>,
    /// The issuer's keys at the time of verification.
    keys: Arc<KeySet>,
}

impl Issuers {
    pub(super) fn open(configs: &[JwtIssuer], clock: &Arc<dyn Clock>) -> Result<Self, String> {
        let open = |config: &JwtIssuer| {
            Issuer::open(config, clock)
                .map(Arc::new)
                .map_err(|reason| format!("the issuer {} cannot be used: {reason}", config.issuer))
        };
        Ok(Self { all: configs.iter().map(open).collect::<Result<_, _>>()?, verified: Cache::new(MAX_VERIFIED) })
    }

    /// Errors: `Unauthenticated`; `Unavailable` if the key is unknown and the issuer cannot be reached.
    pub(super) fn identify(&self, text: &str, now_ms: u64) -> Result<Arc<Identity>> {
        if let Some(identity) = self.cached(text, now_ms) {
            return Ok(identity);
        }
        let token = Jwt::parse(text).map_err(Error::Unauthenticated)?;
        if token.issuer().is_empty() {
            let reason = "the token names no issuer (iss), and must: for JWT-SVIDs, set jwt_issuer in the SPIRE server";
            return Err(Error::Unauthenticated(reason.into()));
        }
        let issuer = self.find(token.issuer()).cloned().ok_or_else(|| {
            Error::Unauthenticated(format!(
                "the token's issuer {} is not configured under [[auth.jwt]]",
                quoted(token.issuer())
            ))
        })?;
        let keys = issuer.keys.load_full();
        issuer.verify(&token, &keys)?;
        let identity = Arc::new(rules::identity(&token, &issuer.config).map_err(Error::Unauthenticated)?);
        self.verified.insert(hash_of(text), Verified { identity: Arc::clone(&identity), issuer, keys });
        Ok(identity)
    }

    pub(super) fn report(&self) -> Vec<IssuerReport> {
        self.all.iter().map(|issuer| issuer.report()).collect()
    }

    fn cached(&self, text: &str, now_ms: u64) -> Option<Arc<Identity>> {
        let Verified { identity, issuer, keys } = self.verified.get(&hash_of(text))?;
        (identity.expires_at_ms > Some(now_ms) && Arc::ptr_eq(&keys, &issuer.keys.load())).then_some(identity)
    }

    fn find(&self, name: &str) -> Option<&Arc<Issuer>> {
        self.all.iter().find(|issuer| issuer.config.issuer == name)
    }
}

impl Security {
    /// A configured issuer, by the claim `iss` of its tokens.
    pub fn issuer(&self, issuer: &str) -> Option<&Arc<Issuer>> {
        self.issuers.find(issuer)
    }

    /// The issuers whose keys could not be fetched at the last attempt.
    pub fn unreachable_issuers(&self) -> Vec<String> {
        let unreachable = self.issuers.all.iter().filter(|issuer| issuer.problem().is_some());
        unreachable.map(|issuer| issuer.config.issuer.clone()).collect()
    }

    /// The roles that a principal can get through the groups in a token: the group roles of every issuer whose rules
    /// can yield this principal.
    pub fn group_roles(&self, principal: &Principal) -> Vec<GroupRole<'_>> {
        let principal = principal.to_string();
        let mut all = Vec::new();
        for JwtIssuer { issuer, rules, roles, .. } in self.issuers.all.iter().map(|issuer| &issuer.config) {
            if rules.iter().any(|rule| rule.mapping.can_yield(&principal)) {
                for (group, roles) in roles {
                    all.extend(roles.iter().map(|role| GroupRole { issuer, group, role }));
                }
            }
        }
        all
    }

    /// If a call's token matches no known key of its issuer, waits until the keys have been fetched again. To be called
    /// before [`Self::identify`], which never waits.
    pub async fn fetch_missing_key(&self, headers: &HeaderMap) {
        let is_new = |text: &&str| is_jwt(text) && self.issuers.cached(text, self.clock.wall_ms()).is_none();
        if let Some(text) = bearer_token(headers).filter(is_new)
            && let Ok(token) = Jwt::parse(text)
            && let Some(issuer) = self.issuer(token.issuer()).filter(|issuer| issuer.lacks_key_of(&token))
        {
            Box::pin(issuer.await_fetch()).await;
        }
    }

    /// Fetches the keys of all issuers once. [`Self::report`] has the outcome.
    pub async fn fetch_keys(&self) {
        join_all(self.issuers.all.iter().map(|issuer| issuer.refresh(None))).await;
    }

    /// Reads the keys that are saved in the node's data directory, and returns the task that keeps them current.
    pub fn follow_issuers(self: Arc<Self>, data_dir: PathBuf) -> impl Future<Output = ()> {
        for issuer in &self.issuers.all {
            issuer.restore_keys(&data_dir);
        }
        async move {
            join_all(self.issuers.all.iter().map(|issuer| issuer.keep_keys_current(&data_dir, &self.new_tokens))).await;
        }
    }
}
