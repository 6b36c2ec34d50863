//! One token: its syntax, its signature, its claims, and the identity that they yield. Nothing here waits or fetches.
//!
//! Of the header only `alg`, `kid` and `crit` are read. Keys that a token brings or points to (`jwk`, `jku`, `x5c`, `x5u`) mean
//! nothing.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use meshstore_api::model::identity::{Identity, Method};
use serde::Deserialize as _;
use serde_json::{Map, Value};

use super::{Algorithm, TOKEN_BYTES, keys::KeySet};
use crate::{
    config::{ClaimRule, JwtIssuer},
    security::{quoted, tokens::date},
};

/// How far the issuer's clock may be ahead. Without this a token could be refused right after it was issued.
const CLOCK_SKEW_MS: u64 = 60_000;

/// Why a token is refused.
pub(super) enum Refusal {
    /// No known key has its key id.
    UnknownKey,
    WrongSignature,
    /// A reason that newer keys would not change.
    Invalid(String),
}

/// A token that is not verified yet.
pub(super) struct Jwt<'a> {
    header: Map<String, Value>,
    pub(super) claims: Map<String, Value>,
    signed: &'a str,
    signature: Vec<u8>,
}

impl<'a> Jwt<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self, String> {
        if text.len() > TOKEN_BYTES {
            return Err(format!(
                "the token is longer than {TOKEN_BYTES} bytes: have its issuer put fewer groups into it"
            ));
        }
        Self::decode(text).ok_or_else(|| {
            "the token is malformed: a JWT is a header, claims and a signature in base64url, with dots between them"
                .into()
        })
    }

    fn decode(text: &'a str) -> Option<Self> {
        let object = |part: &str| serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok();
        let (signed, signature) = text.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        Some(Self {
            header: object(header)?,
            claims: object(claims)?,
            signed,
            signature: URL_SAFE_NO_PAD.decode(signature).ok()?,
        })
    }

    pub(super) fn issuer(&self) -> &str {
        self.text("iss").unwrap_or_default()
    }

    pub(super) fn key_id(&self) -> Option<&str> {
        self.header.get("kid")?.as_str()
    }

    /// Checks algorithm, signature, issuer, times and audience.
    pub(super) fn verify(&self, config: &JwtIssuer, keys: &KeySet, now_ms: u64) -> Result<(), Refusal> {
        let algorithm = self.algorithm(config).map_err(Refusal::Invalid)?;
        // The claims come first, so that an old token is told that it has expired, and causes no search for its retired key.
        self.check_claims(config, now_ms).map_err(Refusal::Invalid)?;
        let id = self.key_id();
        let mut candidates =
            keys.0.iter().filter(|key| id.is_none() || key.id.is_none() || key.id.as_deref() == id).peekable();
        if candidates.peek().is_none() {
            return Err(Refusal::UnknownKey);
        }
        if !candidates.any(|key| key.verifies(algorithm, self.signed.as_bytes(), &self.signature)) {
            return Err(Refusal::WrongSignature);
        }
        Ok(())
    }

    fn algorithm(&self, config: &JwtIssuer) -> Result<Algorithm, String> {
        let given = self.header.get("alg").unwrap_or(&Value::Null);
        let name = given.as_str().unwrap_or("none");
        if name.eq_ignore_ascii_case("none") {
            return Err("the token is not signed (its algorithm is none)".into());
        }
        if self.signature.is_empty() {
            return Err("the token is not signed (its signature is empty)".into());
        }
        if self.header.contains_key("crit") {
            return Err("the token has critical extensions (crit), and none is supported".into());
        }
        let algorithm = Algorithm::deserialize(given).ok().filter(|algorithm| config.algorithms.contains(algorithm));
        algorithm.ok_or_else(|| {
            format!("the token's algorithm {} is not accepted, only {:?}", quoted(name), config.algorithms)
        })
    }

    fn check_claims(&self, config: &JwtIssuer, now_ms: u64) -> Result<(), String> {
        if self.issuer() != config.issuer {
            return Err(format!("the token's issuer is {}, not {}", quoted(self.issuer()), config.issuer));
        }
        let expires_at_ms = self.time_ms("exp")?.ok_or("the token has no expiry (exp), and must have one")?;
        if expires_at_ms <= now_ms {
            return Err(format!("the token has expired, on {}", date(expires_at_ms)));
        }
        if let Some(from_ms) = self.time_ms("nbf")?.filter(|from_ms| from_ms.saturating_sub(CLOCK_SKEW_MS) > now_ms) {
            return Err(format!(
                "the token is not valid before {}, and this node's clock says {}",
                date(from_ms),
                date(now_ms)
            ));
        }
        if self.claims.contains_key("events") {
            return Err("the token reports an event, such as a logout, and identifies no caller".into());
        }
        if self.claims.contains_key("cnf") {
            return Err("the token is bound to a key (cnf), which is not supported: ask for a bearer token".into());
        }
        let audiences = self.texts("aud");
        if !config.audiences.iter().any(|ours| audiences.contains(ours)) {
            let ours = config.audiences.join(" or ");
            return Err(format!("the token is not for the audience {ours}, but for {}", quoted(&audiences.join(", "))));
        }
        Ok(())
    }

    /// The identity of a verified token, by the first rule that matches.
    pub(super) fn identity(&self, config: &JwtIssuer) -> Result<Identity, String> {
        for ClaimRule { claim, mapping } in &config.rules {
            let Some(value) = self.text(claim) else { continue };
            let refused = |why: &str| format!("the token's {claim} {} is refused: {why}", quoted(value));
            let Some(principal) = mapping.apply(value).map_err(|why| refused(&why))? else { continue };
            // Many issuers let users enter any address. Some send the flag as text.
            let is_verified = self.claim("email_verified").is_some_and(|flag| flag == true || flag == "true");
            if claim.trim_start_matches('/') == "email" && !is_verified {
                return Err(refused("the issuer has not verified it (email_verified)"));
            }
            let mut identity = Identity::new(principal, Method::Jwt, self.time_ms("exp")?);
            identity.issuer = config.issuer.clone();
            identity.subject = value.into();
            identity.rule = format!("{claim} {mapping}");
            identity.groups = self.texts(&config.groups_claim);
            identity.roles =
                identity.groups.iter().filter_map(|group| config.roles.get(group)).flatten().cloned().collect();
            return Ok(identity);
        }
        let describe = |ClaimRule { claim, .. }: &ClaimRule| {
            format!("{claim} is {}", self.text(claim).map_or_else(|| "missing".into(), quoted))
        };
        let mut seen: Vec<_> = config.rules.iter().map(describe).collect();
        seen.sort();
        seen.dedup();
        Err(format!("no rule of {} matches the token, whose {}", config.issuer, seen.join(" and whose ")))
    }

    /// A claim by its name, or by a JSON pointer.
    fn claim(&self, name: &str) -> Option<&Value> {
        let Some(pointer) = name.strip_prefix('/') else { return self.claims.get(name) };
        let (first, rest) = pointer.split_at(pointer.find('/').unwrap_or(pointer.len()));
        self.claims.get(&first.replace("~1", "/").replace("~0", "~"))?.pointer(rest)
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.claim(name)?.as_str()
    }

    /// A claim that is a string or a list of strings.
    fn texts(&self, name: &str) -> Vec<String> {
        match self.claim(name) {
            Some(Value::Array(all)) => all.iter().filter_map(Value::as_str).map(Into::into).collect(),
            Some(Value::String(one)) => vec![one.clone()],
            _ => Vec::new(),
        }
    }

    fn time_ms(&self, name: &str) -> Result<Option<u64>, String> {
        let Some(claim) = self.claim(name) else { return Ok(None) };
        let seconds = claim.as_f64().ok_or_else(|| format!("the token's {name} must be a number of seconds"))?;
        Ok(Some((seconds * 1_000.0) as u64))
    }
}
