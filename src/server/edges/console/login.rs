//! Logging in: the node checks a token, and has the browser keep it in a cookie that scripts cannot read.
//!
//! The user pastes the token, or gets it from an identity provider. The provider sends the browser back to the page, and the page
//! posts the response here. So the node redirects nobody, and every cookie can be `SameSite=Strict`.
//!
//! The node keeps no login state. Each call is authenticated by its token like any other, so a revoked token ends a login at
//! once, a restart of the node does not, and one node can finish the login that another has started.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    body::to_bytes,
    extract::Request,
    response::{AppendHeaders, IntoResponse as _, Response},
};
use http::{
    HeaderMap, HeaderValue, StatusCode,
    header::{AUTHORIZATION, ORIGIN, SET_COOKIE},
};
use meshstore_api::{
    Error, Result,
    error::{Cause, Fault},
    limits,
    model::Principal,
};
use meshstore_platform::{
    config::{Config, Tls},
    net::Proof,
    security::{
        Security,
        jwt::TOKEN_BYTES,
        oidc::{AuthorizationResponse, RelyingParty},
    },
};
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;

use super::cookies::{Cookies, PENDING_LOGIN_MINUTES, Scope};

/// Longest request to log in, in bytes.
const REQUEST_BYTES: usize = TOKEN_BYTES + 4_096;
/// Timeout for receiving that request.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(limits::SILENCE_MS);
/// How long the page's poll waits for the keys of an issuer. After 6 s the page would consider this node dead.
const POLL_KEY_WAIT: Duration = Duration::from_secs(4);

pub(super) struct Login {
    security: Arc<Security>,
    accepts_tokens: bool,
    cookies: Cookies,
    relying_party: Option<RelyingParty>,
}

/// A request to log in or out.
struct LoginRequest {
    headers: HeaderMap,
    body: LoginBody,
    scope: Scope,
}

#[derive(Default, Deserialize)]
struct LoginBody {
    /// The path of the page; `/` if there is none.
    path: Option<String>,
    /// The token that the user has pasted.
    token: Option<String>,
    /// The authorization response that the provider has put into the page's URL.
    response: Option<AuthorizationResponse>,
}

impl Login {
    /// Errors: the client secret cannot be read.
    pub(super) fn new(config: &Config, security: Arc<Security>) -> Result<Self, Fault> {
        let relying_party = config.console.oidc.as_ref().map(|oidc| RelyingParty::new(oidc, &security));
        Ok(Self {
            security,
            accepts_tokens: config.tls.as_ref().is_some_and(Tls::accepts_tokens),
            cookies: Cookies::new(config),
            relying_party: relying_party.transpose()?,
        })
    }

    /// Checks the token in the body, and sets the cookie. Errors: `InvalidArgument`; `Unauthenticated`; `Unavailable`.
    pub(super) async fn log_in(&self, request: Request) -> Result<Response> {
        if !self.accepts_tokens {
            return Err(Error::Unauthenticated("this cluster has no tokens; add [auth] to cluster.toml".into()));
        }
        let request = self.read(request).await?;
        let token = request.body.token.ok_or_else(|| {
            let rule = format!("must be JSON with a string \"token\" of at most {TOKEN_BYTES} bytes");
            Error::invalid("request", "", rule)
        })?;
        Ok(set_cookies(self.accept(&token, &request.scope).await?))
    }

    /// Returns the URL at which the user logs in. Errors: `InvalidArgument`; `Unauthenticated`; `Unavailable`.
    pub(super) async fn start_at_provider(&self, request: Request) -> Result<Response> {
        let relying_party = self.relying_party()?;
        let request = self.read(request).await?;
        let started = relying_party.start(&request.page_url()?).await?;
        let cookie = self.cookies.set_verifier(&request.scope, &started.state, &started.verifier);
        Ok(([(SET_COOKIE, cookie)], Json(json!({ "url": started.url }))).into_response())
    }

    /// Exchanges the provider's response for a token, and sets the cookie. Errors: as [`Self::start_at_provider`].
    pub(super) async fn finish_at_provider(&self, request: Request) -> Result<Response> {
        let relying_party = self.relying_party()?;
        let request = self.read(request).await?;
        let Some(response) = &request.body.response else {
            return Err(Error::invalid("request", "", "must be JSON with the provider's parameters in \"response\""));
        };
        // Anybody can craft a link with a response. Nothing in it is trusted before this check, not even the text of an
        // error.
        let verifier = self.cookies.verifier(&request.headers, &response.state).ok_or_else(|| {
            Error::Unauthenticated(format!(
                "this login was not started in this browser, or more than {PENDING_LOGIN_MINUTES} minutes ago; log in again"
            ))
        })?;
        let token = relying_party.finish(response, verifier, &request.page_url()?).await?;
        let mut cookies = self.accept(&token, &request.scope).await?;
        cookies.push(self.cookies.delete_verifier(&request.scope, &response.state));
        Ok(set_cookies(cookies))
    }

    /// Deletes the cookie. Errors: `InvalidArgument`.
    pub(super) async fn log_out(&self, request: Request) -> Result<Response> {
        Ok(set_cookies(self.cookies.delete_token(&self.read(request).await?.scope)))
    }

    /// The URL of the provider, if there is one.
    pub(super) fn issuer(&self) -> Option<&str> {
        self.relying_party.as_ref().map(RelyingParty::issuer)
    }

    /// The `authorization` header for the token in a request's cookie.
    pub(super) fn authorization(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        bearer(&self.cookies.token(headers)?)
    }

    /// The logged-in user; `None` without a cookie. Errors: `Unauthenticated`; `Unavailable` if the token cannot be checked now.
    pub(super) async fn user(&self, headers: &HeaderMap) -> Result<Option<Principal>> {
        let Some(authorization) = self.authorization(headers) else { return Ok(None) };
        let headers = HeaderMap::from_iter([(AUTHORIZATION, authorization)]);
        let timed_out = |_| Error::unavailable(Cause::Other, "the token's issuer has not sent its keys yet");
        timeout(POLL_KEY_WAIT, self.security.fetch_missing_key(&headers)).await.map_err(timed_out)?;
        self.security.authenticate(&Proof::Encrypted, &headers).map(Some)
    }

    /// Checks a token as the middleware will, and returns the cookies that keep it.
    async fn accept(&self, token: &str, scope: &Scope) -> Result<Vec<String>> {
        let authorization = bearer(token)
            .ok_or_else(|| Error::Unauthenticated("a token consists of letters, digits, dots, _ and -".into()))?;
        let headers = HeaderMap::from_iter([(AUTHORIZATION, authorization)]);
        self.security.fetch_missing_key(&headers).await;
        self.security.authenticate(&Proof::Encrypted, &headers)?;
        Ok(self.cookies.set_token(scope, token))
    }

    fn relying_party(&self) -> Result<&RelyingParty> {
        self.relying_party.as_ref().ok_or_else(|| {
            Error::Unauthenticated("this node knows no identity provider; add [console.oidc] to cluster.toml".into())
        })
    }

    /// Reads a login request. A body that is too long or malformed is treated as one without fields.
    async fn read(&self, request: Request) -> Result<LoginRequest> {
        let (head, body) = request.into_parts();
        let timed_out =
            |_| Error::invalid("request", "", format!("must arrive within {} s", REQUEST_TIMEOUT.as_secs()));
        let body =
            timeout(REQUEST_TIMEOUT, to_bytes(body, REQUEST_BYTES)).await.map_err(timed_out)?.unwrap_or_default();
        let body: LoginBody = serde_json::from_slice(&body).unwrap_or_default();
        let scope = self.cookies.scope(&head.headers, body.path())?;
        Ok(LoginRequest { headers: head.headers, body, scope })
    }
}

impl LoginRequest {
    /// The URL of the page as the browser sees it, to which the provider sends the user back. `Sites::admit` has checked the
    /// origin, and the provider takes only URLs that are registered with it.
    fn page_url(&self) -> Result<String> {
        let origin = self.headers.get(ORIGIN).and_then(|origin| origin.to_str().ok());
        let origin = origin.ok_or_else(|| Error::invalid("request", "", "must have the page's Origin header"))?;
        Ok(format!("{origin}{}", self.body.path()))
    }
}

impl LoginBody {
    fn path(&self) -> &str {
        self.path.as_deref().unwrap_or("/")
    }
}

fn set_cookies(cookies: Vec<String>) -> Response {
    (StatusCode::NO_CONTENT, AppendHeaders(cookies.into_iter().map(|cookie| (SET_COOKIE, cookie)))).into_response()
}

/// The `authorization` header for a token. `None` if the token has characters that no valid token has, and that could
/// end a cookie.
fn bearer(token: &str) -> Option<HeaderValue> {
    let is_plain = token.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.'));
    HeaderValue::try_from(format!("Bearer {token}")).ok().filter(|_| is_plain)
}
