//! The console's cookies: the logged-in user's token, and the secret of a login in progress at a provider.
//!
//! Scripts cannot read them, and other sites cannot make the browser send them. Behind a proxy the console may share
//! its host with other applications. Only the page knows the path at which the browser sees it, so the page supplies
//! that path, and the cookies are restricted to it.

use http::{
    HeaderMap,
    header::{COOKIE, ORIGIN},
};
use meshstore_api::{Error, Result};
use meshstore_platform::{config::Config, security::jwt::TOKEN_BYTES};
use xxhash_rust::xxh3::xxh3_64;

/// Browsers drop a cookie of more than 4,096 bytes, so a token with many groups is split into parts of this size.
const PART_BYTES: usize = 3_600;
const MAX_PARTS: usize = TOKEN_BYTES.div_ceil(PART_BYTES);
/// How long a user may take to log in at the identity provider.
pub(super) const PENDING_LOGIN_MINUTES: u64 = 15;

/// Reads cookies from requests, and makes the values of `Set-Cookie`.
pub(super) struct Cookies {
    /// The base name of the cookies. Browsers share cookies among the ports of a host, so it is derived from the
    /// cluster's name.
    name: String,
    is_secure: bool,
}

/// The cookie attributes that determine where the browser sends a cookie.
pub(super) struct Scope {
    attributes: String,
}

impl Cookies {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            name: format!("meshstore-{:016x}", xxh3_64(config.cluster.name.as_bytes())),
            is_secure: config.tls.as_ref().is_some_and(|tls| tls.http),
        }
    }

    /// The scope for the page at `path` that sent a request with these headers. Errors: `InvalidArgument`.
    pub(super) fn scope(&self, headers: &HeaderMap, path: &str) -> Result<Scope> {
        if !path.starts_with('/') || !path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b';') {
            return Err(Error::invalid("path", path, "must be the path of a URL, without a semicolon"));
        }
        // A proxy may serve the page over TLS although this node does not.
        let is_https = headers.get(ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https://"));
        let secure = if self.is_secure || is_https { "; Secure" } else { "" };
        Ok(Scope { attributes: format!("Path={path}; HttpOnly; SameSite=Strict{secure}") })
    }

    pub(super) fn token(&self, headers: &HeaderMap) -> Option<String> {
        let token: String = self.part_names().map_while(|name| find(headers, &name)).collect();
        (!token.is_empty()).then_some(token)
    }

    /// The `Set-Cookie` values that store a token. They also delete the extra parts of an earlier, longer token. The
    /// cookies outlast the token, so that the page can say why a login has ended.
    pub(super) fn set_token(&self, scope: &Scope, token: &str) -> Vec<String> {
        let mut parts = token.as_bytes().chunks(PART_BYTES).map(String::from_utf8_lossy);
        let set_or_delete = |name: String| match parts.next() {
            Some(part) => scope.set(&name, &part),
            None => scope.delete(&name),
        };
        self.part_names().map(set_or_delete).collect()
    }

    pub(super) fn delete_token(&self, scope: &Scope) -> Vec<String> {
        self.part_names().map(|name| scope.delete(&name)).collect()
    }

    /// The PKCE verifier of the login with this `state`, if this browser has started it.
    pub(super) fn verifier<'a>(&self, headers: &'a HeaderMap, state: &str) -> Option<&'a str> {
        find(headers, &self.verifier_name(state))
    }

    pub(super) fn set_verifier(&self, scope: &Scope, state: &str, verifier: &str) -> String {
        format!("{}; Max-Age={}", scope.set(&self.verifier_name(state), verifier), PENDING_LOGIN_MINUTES * 60)
    }

    pub(super) fn delete_verifier(&self, scope: &Scope, state: &str) -> String {
        scope.delete(&self.verifier_name(state))
    }

    fn part_names(&self) -> impl Iterator<Item = String> {
        (0..MAX_PARTS).map(|part| if part == 0 { self.name.clone() } else { format!("{}-{part}", self.name) })
    }

    /// Each login has a cookie of its own, since several tabs may be logging in at the provider at once.
    fn verifier_name(&self, state: &str) -> String {
        format!("{}-login-{state}", self.name)
    }
}

impl Scope {
    fn set(&self, name: &str, value: &str) -> String {
        format!("{name}={value}; {}", self.attributes)
    }

    fn delete(&self, name: &str) -> String {
        self.set(name, "") + "; Max-Age=0"
    }
}

fn find<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    // Other servers of the host may have set cookies that are not UTF-8.
    let cookies = headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut cookies = cookies.filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().split_once('='));
    cookies.find_map(|(found, value)| (found == name).then_some(value))
}
