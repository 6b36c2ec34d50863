//! Which host names and origins may reach the console, and the headers that make the browser enforce this (CORS, CSP).
//!
//! A foreign site can make its own name resolve to a node's address, and its page then has the console's origin (DNS rebinding).
//! So `Host` must be a name of this node, or an IP address, which no site can claim. Ports are not compared, so that tunnels work.
//! A request with an `Origin` must come from this console, or from that of another member.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Mutex, PoisonError},
};

use axum::response::{IntoResponse as _, Response};
use http::{
    HeaderMap, HeaderValue, StatusCode,
    header::{
        ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_ORIGIN,
        ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS, CONTENT_SECURITY_POLICY, HOST, ORIGIN, REFERRER_POLICY,
        VARY, X_FRAME_OPTIONS,
    },
    uri::Authority,
};
use meshstore_api::{Error, Result};
use meshstore_platform::config::Config;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'; connect-src 'self'";

/// The URL of each member's console; `None` if it serves none.
type Consoles = BTreeMap<u64, Option<String>>;

pub(super) struct Sites {
    /// The host names of this node.
    names: Vec<String>,
    consoles: Mutex<Consoles>,
}

impl Sites {
    pub(super) fn new(config: &Config) -> Self {
        let own = &config.node;
        let names = [own.http.host(), own.client.host(), own.peer.host(), "localhost"].map(String::from);
        let consoles = config.cluster.nodes.iter().chain([own]).map(|node| (node.id, config.console_url(node)));
        Self { names: [&names[..], &config.console.hosts].concat(), consoles: Mutex::new(consoles.collect()) }
    }

    pub(super) fn consoles(&self) -> Consoles {
        self.consoles.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn replace(&self, consoles: Consoles) {
        *self.consoles.lock().unwrap_or_else(PoisonError::into_inner) = consoles;
    }

    /// Checks `Host` and `Origin`. Returns the URLs at which the page reaches the members' consoles. Errors: `PermissionDenied`.
    pub(super) fn admit(&self, headers: &HeaderMap) -> Result<Vec<(u64, String)>> {
        let host_header = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let host =
            host_header.parse::<Authority>().map(|parsed| parsed.host().to_ascii_lowercase()).unwrap_or_default();
        if host.trim_matches(['[', ']']).parse::<IpAddr>().is_err() && !self.names.contains(&host) {
            return Err(Error::PermissionDenied(format!(
                "{host:?} is not a name of this node; if it is, add it to `hosts` under [console] in cluster.toml"
            )));
        }
        let is_own = |origin: &HeaderValue| {
            ["http", "https"].iter().any(|scheme| *origin == format!("{scheme}://{host_header}"))
        };
        if let Some(origin) = headers.get(ORIGIN).filter(|origin| !is_own(origin) && !self.is_member_origin(origin)) {
            return Err(Error::PermissionDenied(format!("pages of the origin {origin:?} may not call the console")));
        }
        // To a browser `localhost` and `127.0.0.1` are different sites, and it sends no cookie from one to the other.
        let for_this_host = |url: String| if host == "localhost" { with_localhost(&url) } else { url };
        Ok(self.consoles().into_iter().filter_map(|(id, url)| Some((id, for_this_host(url?)))).collect())
    }

    /// Lets a page of this origin read a response, if it is the console of a member.
    pub(super) fn add_cors_headers(&self, origin: HeaderValue, response_headers: &mut HeaderMap) {
        response_headers.append(VARY, ORIGIN.into());
        if self.is_member_origin(&origin) {
            response_headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            response_headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
    }

    /// Whether the browser attests that the console's own page sent the request, from an origin that is not a member's.
    /// A load balancer at that origin may pick a different node for each request, so the page cannot know whose CSRF
    /// token to send. No script can set these headers.
    pub(super) fn is_own_page_behind_proxy(&self, headers: &HeaderMap) -> bool {
        headers.get("sec-fetch-site").is_some_and(|site| site == "same-origin")
            && headers.get(ORIGIN).is_some_and(|origin| !self.is_member_origin(origin))
    }

    fn is_member_origin(&self, origin: &HeaderValue) -> bool {
        let mut urls = self.consoles().into_values().flatten();
        urls.any(|url| *origin == as_origin(&url) || *origin == as_origin(&with_localhost(&url)))
    }
}

fn with_localhost(url: &str) -> String {
    url.replacen("//127.0.0.1:", "//localhost:", 1)
}

/// The URL as a browser sends it in `Origin`: without the scheme's default port.
fn as_origin(url: &str) -> &str {
    url.strip_suffix(if url.starts_with("https:") { ":443" } else { ":80" }).unwrap_or(url)
}

/// The response to a CORS preflight request from another member's page.
pub(super) fn preflight(request: &HeaderMap) -> Response {
    let mut headers = HeaderMap::from_iter([(ACCESS_CONTROL_MAX_AGE, HeaderValue::from(600))]);
    for names in request.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.append(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    (StatusCode::NO_CONTENT, headers).into_response()
}

/// Adds the headers that restrict the page to its own script and to the URLs that it may call, and that forbid framing
/// it.
pub(super) fn add_security_headers<'a>(callable: impl Iterator<Item = &'a String>, response_headers: &mut HeaderMap) {
    // A policy cannot name an IPv6 address, only its port.
    let source = |url: &String| match (url.split_once('['), url.rsplit_once(']')) {
        (Some((scheme, _)), Some((_, port))) => format!(" {scheme}*{port}"),
        _ => format!(" {url}"),
    };
    let policy = HeaderValue::try_from(POLICY.to_owned() + &callable.map(source).collect::<String>());
    response_headers.insert(CONTENT_SECURITY_POLICY, policy.unwrap_or(HeaderValue::from_static(POLICY)));
    response_headers.insert(X_FRAME_OPTIONS, HeaderValue::from_static("DENY"));
    response_headers.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    response_headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
}
