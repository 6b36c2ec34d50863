//! Logging in: the node checks a token, and has the browser keep it in a cookie that scripts cannot read.
//!
//! The node keeps nothing. Each call is authenticated by its token like any other, so a revoked token ends a login at once, and a
//! restart of the node does not.

use std::sync::Arc;

use axum::{
    body::to_bytes,
    extract::Request,
    response::{IntoResponse as _, Response},
};
use http::{
    HeaderMap, HeaderValue, StatusCode,
    header::{AUTHORIZATION, COOKIE, SET_COOKIE},
};
use meshstore_api::{Error, Result, model::Principal};
use meshstore_platform::{config::Config, net::Proof, security::Security};
use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64;

/// Longest request to log in, in bytes.
const REQUEST_BYTES: usize = 4_096;

pub(super) struct Login {
    security: Arc<Security>,
    has_tokens: bool,
    /// Browsers share cookies among the ports of a host, so clusters of different names have different ones.
    cookie: String,
    is_secure: bool,
}

#[derive(Deserialize)]
struct Given {
    token: String,
}

impl Login {
    pub(super) fn new(config: &Config, security: Arc<Security>) -> Self {
        Self {
            security,
            has_tokens: config.tls.as_ref().is_some_and(|tls| tls.tokens.is_some()),
            cookie: format!("meshstore-{:016x}", xxh3_64(config.cluster.name.as_bytes())),
            is_secure: config.tls.as_ref().is_some_and(|tls| tls.http),
        }
    }

    /// Errors: `InvalidArgument`; `Unauthenticated`.
    pub(super) async fn log_in(&self, request: Request) -> Result<Response> {
        if !self.has_tokens {
            return Err(Error::Unauthenticated("this cluster has no tokens; add [auth] to cluster.toml".into()));
        }
        let body = to_bytes(request.into_body(), REQUEST_BYTES).await.unwrap_or_default();
        let Given { token } = serde_json::from_slice(&body)
            .map_err(|_| Error::invalid("request", "", "must be JSON with a short string \"token\""))?;
        let authorization = bearer(&token)
            .ok_or_else(|| Error::Unauthenticated("a token consists of letters, digits, _ and -".into()))?;
        self.authenticate(authorization)?;
        Ok(self.set_cookie(&token, ""))
    }

    pub(super) fn log_out(&self) -> Response {
        self.set_cookie("", "; Max-Age=0")
    }

    /// The `authorization` header for the token in a request's cookie.
    pub(super) fn authorization(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        // Other servers of the host may have set cookies that are not UTF-8.
        let cookies = headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let mut cookies = cookies.filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().split_once('='));
        bearer(cookies.find(|(name, _)| *name == self.cookie)?.1)
    }

    /// The name of who is logged in.
    pub(super) fn principal(&self, headers: &HeaderMap) -> Option<String> {
        Some(self.authenticate(self.authorization(headers)?).ok()?.to_string())
    }

    fn authenticate(&self, authorization: HeaderValue) -> Result<Principal> {
        self.security.authenticate(&Proof::Encrypted, &HeaderMap::from_iter([(AUTHORIZATION, authorization)]))
    }

    fn set_cookie(&self, token: &str, lifetime: &str) -> Response {
        let secure = if self.is_secure { "; Secure" } else { "" };
        let cookie = format!("{}={token}; Path=/; HttpOnly; SameSite=Strict{secure}{lifetime}", self.cookie);
        (StatusCode::NO_CONTENT, [(SET_COOKIE, cookie)]).into_response()
    }
}

/// `None` if the text has characters that no token has, and that could end a cookie.
fn bearer(token: &str) -> Option<HeaderValue> {
    let is_plain = token.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'));
    HeaderValue::try_from(format!("Bearer {token}")).ok().filter(|_| is_plain)
}
