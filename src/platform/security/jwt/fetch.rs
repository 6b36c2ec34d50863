//! Requests to an issuer: over HTTPS unless it is on this machine, without redirects, and bounded in time and size.

use std::{error::Error, net::IpAddr, time::Duration};

use reqwest::{Certificate, Client, Response, StatusCode, Url, redirect::Policy};
use serde::Deserialize;

use crate::{
    config::{JwtIssuer, KeySource},
    security::{quoted, reload::read},
};

/// Time limit of a request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// Largest response or file, in bytes.
pub(super) const MAX_BYTES: u64 = 1 << 20;

/// An issuer's OpenID Connect discovery document.
#[derive(Debug, Deserialize)]
pub struct Discovery {
    issuer: String,
    pub(super) jwks_uri: String,
    /// Where browsers log in.
    pub authorization_endpoint: Option<String>,
    /// Where codes are exchanged for tokens.
    pub token_endpoint: Option<String>,
    /// Whether the issuer adds `iss` to the redirect after a login (RFC 9207).
    #[serde(default)]
    pub authorization_response_iss_parameter_supported: bool,
}

/// Parses a URL from which keys or tokens may be fetched. Errors: the URL is malformed, contains credentials, or is
/// neither HTTPS nor HTTP to a loopback address.
pub(crate) fn check_url(text: &str) -> Result<Url, String> {
    match Url::parse(text) {
        Ok(url) if url.password().is_some() || !url.username().is_empty() => {
            Err("the URL of an issuer must not contain a user or a password".into())
        }
        Ok(url) if url.scheme() == "https" || (url.scheme() == "http" && is_loopback(&url)) => Ok(url),
        _ => Err(format!("{} must be a URL with https://, or with http:// and a loopback address", quoted(text))),
    }
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// A client for the server of `url`, with the current content of the issuer's `ca`.
pub(in crate::security) fn client(config: &JwtIssuer, url: &str) -> Result<Client, String> {
    let url = check_url(url)?;
    meshstore_api::tls::install_provider();
    let mut builder = Client::builder().timeout(TIMEOUT).redirect(Policy::none()).user_agent("meshstore");
    // For plain HTTP this avoids loading the system's CAs, so the machine need not have any.
    if config.ca.is_some() || url.scheme() == "http" {
        builder = builder.tls_certs_only(ca_certificates(config)?);
    }
    if is_loopback(&url) {
        builder = builder.no_proxy();
    }
    builder.build().map_err(|error| root_cause(&error))
}

pub(super) fn ca_certificates(config: &JwtIssuer) -> Result<Vec<Certificate>, String> {
    let Some(path) = &config.ca else { return Ok(Vec::new()) };
    let certificates = Certificate::from_pem_bundle(read("ca", path, MAX_BYTES)?.as_bytes()).ok();
    certificates.filter(|all| !all.is_empty()).ok_or_else(|| format!("there is no certificate in {}", path.display()))
}

pub(super) fn bearer_token(config: &JwtIssuer) -> Result<Option<String>, String> {
    config.token_file.as_ref().map(|path| Ok(read("token_file", path, MAX_BYTES)?.trim().into())).transpose()
}

pub(super) async fn discover(config: &JwtIssuer) -> Result<Discovery, String> {
    let url = format!("{}/.well-known/openid-configuration", config.issuer.trim_end_matches('/'));
    let discovery: Discovery = serde_json::from_slice(&get(config, &url).await?)
        .map_err(|_| format!("{url} is not a discovery document, which is JSON with issuer and jwks_uri"))?;
    if discovery.issuer != config.issuer {
        return Err(format!("{url} is that of the issuer {}: write exactly that as issuer", quoted(&discovery.issuer)));
    }
    let keys = (config.keys == KeySource::Discovery).then_some(&discovery.jwks_uri);
    let is_safe = |endpoint: &String| {
        check_url(endpoint).is_ok_and(|endpoint| endpoint.scheme() == "https" || url.starts_with("http:"))
    };
    if let Some(keys) = keys.filter(|keys| !is_safe(keys)) {
        return Err(format!("{url} names keys at {}, which must be a URL with https://", quoted(keys)));
    }
    // Other unsafe endpoints are dropped without an error: issuers without a login have placeholders there.
    Ok(Discovery {
        authorization_endpoint: discovery.authorization_endpoint.filter(is_safe),
        token_endpoint: discovery.token_endpoint.filter(is_safe),
        ..discovery
    })
}

pub(super) async fn get(config: &JwtIssuer, url: &str) -> Result<Vec<u8>, String> {
    let prepare = {
        let config = config.clone();
        let url = url.to_owned();
        move || {
            let request = client(&config, &url)?.get(url);
            Ok(match bearer_token(&config)? {
                Some(token) => request.bearer_auth(token),
                None => request,
            })
        }
    };
    let response = blocking(prepare).await?.send().await.map_err(|error| format!("{url}: {}", root_cause(&error)))?;
    match response.status() {
        StatusCode::OK => read_body(response).await.map_err(|reason| format!("{url}: {reason}")),
        status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
            Err(format!("{url} returned {status}: token_file must have a token that may read it"))
        }
        status => Err(format!("{url} returned {status}")),
    }
}

/// Reads a response of an issuer. Errors: it is too long, or was cut off.
pub(in crate::security) async fn read_body(mut response: Response) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| root_cause(&error))? {
        body.extend_from_slice(&chunk);
        if body.len() as u64 > MAX_BYTES {
            return Err(format!("the response is longer than {MAX_BYTES} bytes"));
        }
    }
    Ok(body)
}

/// Runs file I/O, which may block for a long time, on another thread.
pub(in crate::security) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

pub(in crate::security) fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
