//! The console's side of OpenID Connect: the authorisation code flow with PKCE (RFC 7636).
//!
//! [`RelyingParty::start`] makes the URL at which the user logs in, and [`RelyingParty::finish`] exchanges the
//! provider's code for an ID token. Nothing is kept in between: the browser holds the verifier under the `state`, and
//! the nonce is derived from the verifier. So a code, and the token for it, are usable only by the browser that started
//! the login.
//!
//! Access tokens and refresh tokens are not used. A login lasts as long as its ID token.

use std::{path::Path, sync::Arc};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http::header::{ACCEPT, CONTENT_TYPE};
use meshstore_api::error::{Cause, Error, Fault, Result};
use reqwest::{RequestBuilder, Url};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{
    Security,
    jwt::{Issuer, blocking, client, read_body, root_cause},
    reload::read,
    tokens::hash_of,
};
use crate::config::Oidc;

/// Max login requests that wait for the provider. Their callers are not authenticated yet.
const MAX_WAITING: usize = 16;
/// Max characters of a provider's error that are returned to the caller.
const MAX_ERROR_CHARS: usize = 500;
/// Largest file with a client secret, in bytes.
const SECRET_BYTES: u64 = 64 << 10;

/// The console as a client of its provider.
pub struct RelyingParty {
    config: Oidc,
    issuer: Arc<Issuer>,
    waiting: Semaphore,
}

/// A login that has been started.
#[non_exhaustive]
pub struct AuthorizationRequest {
    /// The URL to which the browser is redirected.
    pub url: String,
    /// Identifies the login, and comes back in the response.
    pub state: String,
    /// The secret that [`RelyingParty::finish`] needs.
    pub verifier: String,
}

/// The parameters with which the provider sends the browser back.
#[derive(Deserialize)]
pub struct AuthorizationResponse {
    /// The `state` of the request; empty if there is none.
    #[serde(default)]
    pub state: String,
    code: Option<String>,
    iss: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

#[derive(Default, Deserialize)]
struct TokenResponse {
    id_token: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

impl RelyingParty {
    /// Does not call the provider. Errors: `security` does not know the issuer; the client secret cannot be read.
    pub fn new(config: &Oidc, security: &Security) -> Result<Self, Fault> {
        let unknown = || Fault::new(format!("no [[auth.jwt]] has the console's issuer {}", config.issuer));
        let issuer = security.issuer(&config.issuer).ok_or_else(unknown)?;
        if let Some(file) = &config.client_secret_file {
            read_secret(file).map_err(Fault::new)?;
        }
        Ok(Self { config: config.clone(), issuer: Arc::clone(issuer), waiting: Semaphore::new(MAX_WAITING) })
    }

    /// The URL of the provider.
    pub fn issuer(&self) -> &str {
        &self.config.issuer
    }

    /// Starts a login that ends at `redirect_uri`. Errors: `Unavailable` if the provider cannot be discovered.
    pub async fn start(&self, redirect_uri: &str) -> Result<AuthorizationRequest> {
        let _permit = self.permit()?;
        let discovery = self.issuer.discovery().await?;
        let mut url = self.endpoint("authorization_endpoint", discovery.authorization_endpoint.as_deref())?;
        let state = random_text()?;
        let verifier = random_text()?;
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.config.client_id)
            .append_pair("redirect_uri", redirect_uri)
            .append_pair("scope", &self.config.scopes.join(" "))
            .append_pair("state", &state)
            .append_pair("nonce", &nonce(&verifier))
            .append_pair("code_challenge", &sha256(&verifier))
            .append_pair("code_challenge_method", "S256");
        Ok(AuthorizationRequest { url: url.into(), state, verifier })
    }

    /// The verified ID token for a response. `verifier` and `redirect_uri` are those of the request with the same `state`.
    ///
    /// Errors: `Unauthenticated`, with the provider's reason if it gives one; `Unavailable`.
    pub async fn finish(&self, response: &AuthorizationResponse, verifier: &str, redirect_uri: &str) -> Result<String> {
        let _permit = self.permit()?;
        let discovery = self.issuer.discovery().await?;
        // RFC 9207: the code of another provider must not be sent to this one.
        let is_from_issuer = match &response.iss {
            Some(issuer) => issuer == self.issuer(),
            None => !discovery.authorization_response_iss_parameter_supported,
        };
        if !is_from_issuer {
            return Err(Error::Unauthenticated(format!("the response does not name {} as its issuer", self.issuer())));
        }
        if let Some(error) = &response.error {
            return Err(self.refusal(error, response.error_description.as_deref()));
        }
        let code = response.code.as_ref().ok_or_else(|| Error::Unauthenticated("the response has no code".into()))?;
        let form = token_form(&self.config, code, verifier, redirect_uri);
        let endpoint = self.endpoint("token_endpoint", discovery.token_endpoint.as_deref())?;
        let token = self.exchange(endpoint, form).await?;
        check_id_token(&self.issuer.verified_claims(&token).await?, &self.config.client_id, verifier)?;
        Ok(token)
    }

    /// Posts the form with a code, and returns the ID token.
    async fn exchange(&self, endpoint: Url, form: String) -> Result<String> {
        let failed = |reason: String| unavailable(format!("{} gives no token: {reason}", self.issuer()));
        let config = self.config.clone();
        let issuer = Arc::clone(&self.issuer);
        let request = blocking(move || token_request(&config, &issuer, endpoint)).await.map_err(|reason| {
            // The cause names files, which must not be revealed to an unknown caller.
            tracing::warn!("cannot ask the console's provider for a token: {reason}");
            unavailable(format!("this node cannot ask {} for a token; its log says why", self.issuer()))
        })?;
        let response = request.body(form).send().await.map_err(|error| failed(root_cause(&error)))?;
        let status = response.status();
        let body = read_body(response).await.map_err(failed)?;
        let response: TokenResponse = serde_json::from_slice(&body).unwrap_or_default();
        if let Some(error) = &response.error {
            return Err(self.refusal(error, response.error_description.as_deref()));
        }
        response.id_token.ok_or_else(|| failed(format!("its response ({status}) has no id_token")))
    }

    fn permit(&self) -> Result<SemaphorePermit<'_>> {
        let busy = |_| unavailable(format!("{MAX_WAITING} logins already wait for {}; try again", self.issuer()));
        self.waiting.try_acquire().map_err(busy)
    }

    fn endpoint(&self, name: &str, discovered: Option<&str>) -> Result<Url> {
        let missing =
            || unavailable(format!("{} offers no login: its discovery document has no {name}", self.issuer()));
        discovered.and_then(|url| url.parse().ok()).ok_or_else(missing)
    }

    fn refusal(&self, error: &str, description: Option<&str>) -> Error {
        let reason = description.map_or_else(|| error.to_owned(), |description| format!("{error}: {description}"));
        let reason: String = reason.chars().take(MAX_ERROR_CHARS).collect();
        Error::Unauthenticated(format!("{} refuses the login: {reason}", self.issuer()))
    }
}

/// Checks what OpenID Connect requires of an ID token beyond the checks of every JWT: it is for this client, and for this login.
fn check_id_token(claims: &Map<String, Value>, client_id: &str, verifier: &str) -> Result<()> {
    let audiences = match claims.get("aud") {
        Some(Value::Array(audiences)) => audiences.as_slice(),
        Some(single) => std::slice::from_ref(single),
        None => &[],
    };
    // A token for several audiences must say to which of them it was issued.
    let is_authorized_party = claims.get("azp").map_or(audiences.len() == 1, |party| party == client_id);
    if !is_authorized_party || !audiences.iter().any(|audience| audience == client_id) {
        return Err(Error::Unauthenticated(format!("the ID token was not issued to the client {client_id:?}")));
    }
    if claims.get("nonce").is_none_or(|actual| *actual != nonce(verifier)) {
        return Err(Error::Unauthenticated("the ID token lacks the nonce of this login; log in again".into()));
    }
    Ok(())
}

/// The form body of a token request. It includes `client_id` only for a public client (RFC 6749, 4.1.3): a client with
/// a secret is identified in the header, and some providers refuse both at once.
fn token_form(config: &Oidc, code: &str, verifier: &str, redirect_uri: &str) -> String {
    form_urlencoded::Serializer::new(String::new())
        .append_pair("grant_type", "authorization_code")
        .extend_pairs(config.client_secret_file.is_none().then_some(("client_id", &config.client_id)))
        .append_pair("code", code)
        .append_pair("code_verifier", verifier)
        .append_pair("redirect_uri", redirect_uri)
        .finish()
}

/// Builds a token request, without its form body. A client with a secret authenticates by `client_secret_basic`, which
/// every provider must accept. The file is read each time, so that the secret can be rotated.
fn token_request(config: &Oidc, issuer: &Issuer, endpoint: Url) -> Result<RequestBuilder, String> {
    let request = client(&issuer.config, endpoint.as_str())?
        .post(endpoint)
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .header(ACCEPT, "application/json");
    let Some(file) = &config.client_secret_file else { return Ok(request) };
    let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
    Ok(request.basic_auth(encode(&config.client_id), Some(encode(&read_secret(file)?))))
}

fn read_secret(file: &Path) -> Result<String, String> {
    match read("client_secret_file", file, SECRET_BYTES)?.trim() {
        "" => Err(format!("the client_secret_file {} is empty", file.display())),
        secret => Ok(secret.to_owned()),
    }
}

/// 256 random bits.
fn random_text() -> Result<String> {
    let mut random = [0; 32];
    SystemRandom::new().fill(&mut random).map_err(|_| unavailable("the system provides no random bytes".into()))?;
    Ok(URL_SAFE_NO_PAD.encode(random))
}

fn nonce(verifier: &str) -> String {
    sha256(&format!("nonce {verifier}"))
}

fn sha256(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(hash_of(text))
}

fn unavailable(reason: String) -> Error {
    Error::unavailable(Cause::Other, reason)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_public_client_is_named_in_the_form() {
        let public = Oidc { issuer: "i".into(), client_id: "console".into(), client_secret_file: None, scopes: vec![] };
        let confidential = Oidc { client_secret_file: Some("secret".into()), ..public.clone() };
        assert!(token_form(&public, "c", "v", "r").contains("&client_id=console&"));
        assert!(!token_form(&confidential, "c", "v", "r").contains("client_id"));
    }

    #[test]
    fn an_id_token_is_for_this_client_and_this_login() {
        let check = |claims: Value| check_id_token(claims.as_object().unwrap(), "console", "verifier");
        let expected_nonce = nonce("verifier");
        check(json!({ "aud": "console", "nonce": expected_nonce })).unwrap();
        check(json!({ "aud": ["api", "console"], "azp": "console", "nonce": expected_nonce })).unwrap();
        for (claims, reason) in [
            (json!({ "aud": "api", "nonce": expected_nonce }), "not issued to"),
            (json!({ "aud": ["api", "console"], "nonce": expected_nonce }), "not issued to"),
            (json!({ "aud": ["api"], "nonce": expected_nonce }), "not issued to"),
            (json!({ "aud": ["api", "console"], "azp": "api", "nonce": expected_nonce }), "not issued to"),
            (json!({ "aud": "console", "nonce": nonce("another") }), "nonce"),
            (json!({ "aud": "console" }), "nonce"),
        ] {
            assert!(check(claims.clone()).unwrap_err().to_string().contains(reason), "{claims}");
        }
    }
}
