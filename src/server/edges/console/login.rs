//! Logging in: the node checks a token, and has the browser keep it in a cookie that scripts cannot read.
//!
//! The node keeps nothing. Each call is authenticated by its token like any other, so a revoked token ends a login at once, and a
//! restart of the node does not.
//!
//! Behind a proxy the console may share its host with other applications. Only the page knows the path at which the browser sees
//! it, so the page names it, and the cookie is sent to no other.

use std::sync::Arc;

use axum::{
    body::to_bytes,
    extract::Request,
    response::{IntoResponse as _, Response},
};
use http::{
    HeaderMap, HeaderValue, StatusCode,
    header::{AUTHORIZATION, COOKIE, ORIGIN, SET_COOKIE},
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
struct LoginRequest {
    token: String,
}

/// Where the browser is to send the cookie.
#[derive(Default, Deserialize)]
struct CookieScope {
    /// The path of the page; `/` if there is none.
    path: Option<String>,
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

    /// Checks the token in the body, and sets the cookie. Errors: `InvalidArgument`; `Unauthenticated`.
    pub(super) async fn log_in(&self, request: Request) -> Result<Response> {
        if !self.has_tokens {
            return Err(Error::Unauthenticated("this cluster has no tokens; add [auth] to cluster.toml".into()));
        }
        let (head, body) = request.into_parts();
        let body = to_bytes(body, REQUEST_BYTES).await.unwrap_or_default();
        let LoginRequest { token } = serde_json::from_slice(&body)
            .map_err(|_| Error::invalid("request", "", "must be JSON with a short string \"token\""))?;
        let authorization = bearer(&token)
            .ok_or_else(|| Error::Unauthenticated("a token consists of letters, digits, _ and -".into()))?;
        self.authenticate(authorization)?;
        Ok(self.set_cookie(&token, &self.attributes(&head.headers, &body)?))
    }

    /// Deletes the cookie. Errors: `InvalidArgument`.
    pub(super) async fn log_out(&self, request: Request) -> Result<Response> {
        let (head, body) = request.into_parts();
        let body = to_bytes(body, REQUEST_BYTES).await.unwrap_or_default();
        Ok(self.set_cookie("", &(self.attributes(&head.headers, &body)? + "; Max-Age=0")))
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

    /// The attributes of the cookie, for the page that sent a request with these headers and this body.
    fn attributes(&self, headers: &HeaderMap, body: &[u8]) -> Result<String> {
        let CookieScope { path } = serde_json::from_slice(body).unwrap_or_default();
        let path = path.unwrap_or_else(|| "/".into());
        if !path.starts_with('/') || !path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b';') {
            return Err(Error::invalid("path", path, "must be the path of a URL, without a semicolon"));
        }
        // A proxy may serve the page over TLS although this node does not.
        let is_https = headers.get(ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https://"));
        let secure = if self.is_secure || is_https { "; Secure" } else { "" };
        Ok(format!("Path={path}; HttpOnly; SameSite=Strict{secure}"))
    }

    fn set_cookie(&self, token: &str, attributes: &str) -> Response {
        let cookie = format!("{}={token}; {attributes}", self.cookie);
        (StatusCode::NO_CONTENT, [(SET_COOKIE, cookie)]).into_response()
    }
}

/// `None` if the text has characters that no token has, and that could end a cookie.
fn bearer(token: &str) -> Option<HeaderValue> {
    let is_plain = token.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'));
    HeaderValue::try_from(format!("Bearer {token}")).ok().filter(|_| is_plain)
}
