//! One token: its syntax, its signature and its claims. Nothing here waits or fetches.
//!
//! Of the header only `alg`, `kid`, `typ` and `crit` are read. Keys that a token embeds or points to (`jwk`, `jku`, `x5c`, `x5u`)
//! are ignored.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::Deserialize as _;
use serde_json::{Map, Value};

use super::{Algorithm, TOKEN_BYTES, keys::KeySet};
use crate::{
    config::JwtIssuer,
    security::{quoted, tokens::date},
};

/// How far the issuer's clock may be ahead. Without this a token could be refused right after it was issued.
const CLOCK_SKEW_MS: u64 = 60_000;
/// The types by which issuers mark refresh tokens, which are meant only for the issuer itself.
const REFRESH_TYPES: [&str; 4] = ["refresh", "offline", "refresh+jwt", "rt+jwt"];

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

    /// Checks the header `typ` (RFC 8725, 3.11). An empty `accepted` allows any type except those of refresh tokens.
    pub(super) fn check_type(&self, accepted: &[String]) -> Result<(), String> {
        let actual = self.header.get("typ").and_then(Value::as_str);
        // Keycloak has the type in a claim.
        let mut types = actual.into_iter().chain(self.text("typ")).map(media_subtype);
        if types.any(|name| REFRESH_TYPES.contains(&name.as_str())) {
            return Err("the token is a refresh token: exchange it at its issuer for an access token".into());
        }
        let matches_type = |name: &String| Some(media_subtype(name)) == actual.map(media_subtype);
        if accepted.is_empty() || accepted.iter().any(matches_type) {
            return Ok(());
        }
        let actual = actual.map_or_else(|| "missing".into(), quoted);
        Err(format!("the token's type (typ) is {actual}, but token_type requires {}", accepted.join(" or ")))
    }

    /// Checks algorithm, signature, issuer, times and audience.
    pub(super) fn verify(&self, config: &JwtIssuer, keys: &KeySet, now_ms: u64) -> Result<(), Refusal> {
        let algorithm = self.algorithm(config).map_err(Refusal::Invalid)?;
        // The claims come first, so that an old token is refused as expired, and does not trigger a fetch for its
        // retired key.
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
        let actual = self.header.get("alg").unwrap_or(&Value::Null);
        let name = actual.as_str().unwrap_or("none");
        if name.eq_ignore_ascii_case("none") {
            return Err("the token is not signed (its algorithm is none)".into());
        }
        if self.signature.is_empty() {
            return Err("the token is not signed (its signature is empty)".into());
        }
        if self.header.contains_key("crit") {
            return Err("the token has critical extensions (crit), and none is supported".into());
        }
        let algorithm = Algorithm::deserialize(actual).ok().filter(|algorithm| config.algorithms.contains(algorithm));
        algorithm.ok_or_else(|| {
            format!(
                "the token's algorithm {} is not accepted: have its issuer sign with one of {:?}",
                quoted(name),
                config.algorithms
            )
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
        if !config.audiences.iter().any(|accepted| audiences.contains(accepted)) {
            let accepted = config.audiences.join(" or ");
            return Err(format!(
                "the token is not for the audience {accepted}, but for {}",
                quoted(&audiences.join(", "))
            ));
        }
        Ok(())
    }

    /// A claim by its name, or by a JSON pointer.
    pub(super) fn claim(&self, name: &str) -> Option<&Value> {
        let Some(pointer) = name.strip_prefix('/') else { return self.claims.get(name) };
        let (first, rest) = pointer.split_at(pointer.find('/').unwrap_or(pointer.len()));
        self.claims.get(&first.replace("~1", "/").replace("~0", "~"))?.pointer(rest)
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.claim(name)?.as_str()
    }

    /// A claim that is a string or a list of strings.
    pub(super) fn texts(&self, name: &str) -> Vec<String> {
        match self.claim(name) {
            Some(Value::Array(items)) => items.iter().filter_map(Value::as_str).map(Into::into).collect(),
            Some(Value::String(text)) => vec![text.clone()],
            _ => Vec::new(),
        }
    }

    pub(super) fn time_ms(&self, name: &str) -> Result<Option<u64>, String> {
        let Some(claim) = self.claim(name) else { return Ok(None) };
        let seconds = claim.as_f64().ok_or_else(|| format!("the token's {name} must be a number of seconds"))?;
        Ok(Some((seconds * 1_000.0) as u64))
    }
}

/// Normalizes a media type. Media types are case-insensitive, and `typ` may leave out `application/` (RFC 7515, 4.1.9).
fn media_subtype(name: &str) -> String {
    name.to_ascii_lowercase().trim_start_matches("application/").into()
}
