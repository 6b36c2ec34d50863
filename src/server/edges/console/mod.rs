//! The console: the web page at a node's HTTP address, and the proxy from that page to the API.
//!
//! The page is built from `console/` at the root of the repository, and is embedded in the binary ([`files`]). It calls
//! the API over the Connect protocol. Its calls pass the same checks as any client's, as the principal whose token is
//! in the browser's cookie ([`login`]), so it has only its user's permissions. This module adds the protections that a
//! browser needs ([`sites`]): other sites cannot frame the page (clickjacking), send calls through it (CSRF), or reach
//! it under a host name of their own (DNS rebinding).
//!
//! The page has no parsers of its own for CSV and mongosh's notation: the node converts them ([`notation`]).
//!
//! The page fails over to another member when its node dies. So the consoles of one cluster trust each other's origins.

mod cookies;
mod files;
mod login;
mod notation;
mod sites;

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    extract::Request,
    response::{IntoResponse as _, Response},
};
use http::{
    HeaderMap, HeaderValue, Method, StatusCode,
    header::{AUTHORIZATION, CACHE_CONTROL, COOKIE, ORIGIN},
};
use meshstore_api::{Error, Result, error::Fault, model::Principal};
use meshstore_node::Node;
use meshstore_platform::{
    config::Config,
    net::{Connection, Proof},
    security::Security,
};
use serde_json::json;
use tonic::body::Body;
use tower::ServiceExt as _;

use self::{login::Login, notation::Conversion, sites::Sites};
use super::{
    Api,
    web::{browser_refusal, read_to_end, refusal},
};
use crate::{middleware::load_limits::LoadLimits, protocol::methods};

/// The header in which the page sends the CSRF token.
const REQUEST_TOKEN: &str = "x-request-token";
/// How often the list of consoles is synced with the membership. Each refresh also retries new members that have not
/// responded.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The console of a node.
pub(crate) struct Console {
    /// Why this node serves no console, if it does not.
    disabled_reason: Option<&'static str>,
    node_id: u64,
    cluster: String,
    read_only: bool,
    /// The CSRF token. Only pages of an allowed origin can read it.
    request_token: String,
    sites: Sites,
    /// `None` if the node does not authenticate callers.
    login: Option<Login>,
    api: Api,
    load_limits: Arc<LoadLimits>,
    /// The supervisor, if `meshstore dev` has started this node. The page calls it directly, with a key that no node has.
    supervisor_url: Option<String>,
}

impl Console {
    /// Creates the console. `secret` becomes the CSRF token, and must be unguessable.
    ///
    /// Errors: the client secret of `[console.oidc]` cannot be read.
    pub(crate) fn new(
        config: &Config,
        api: Api,
        load_limits: Arc<LoadLimits>,
        security: Option<Arc<Security>>,
        secret: u128,
        supervisor_url: Option<String>,
    ) -> Result<Self, Fault> {
        if let Some(url) = config.console_url(&config.node) {
            tracing::info!(%url, "serving the console");
        }
        Ok(Self {
            disabled_reason: config.console_is_off(&config.node),
            node_id: config.node.id,
            cluster: config.cluster.name.clone(),
            read_only: config.console.read_only,
            request_token: format!("{secret:032x}"),
            sites: Sites::new(config),
            login: security.map(|security| Login::new(config, security)).transpose()?,
            api,
            load_limits,
            supervisor_url,
        })
    }

    /// Keeps the list of consoles current: discovers members that are not in the configuration, and drops removed ones.
    pub(crate) async fn follow_members(self: Arc<Self>, node: Node) {
        while self.disabled_reason.is_none() {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            self.sites.replace(node.consoles(self.sites.consoles()).await);
        }
    }

    /// Adds the CORS headers that let a page of this origin read a response, if it is the console of a member.
    pub(crate) fn add_cors_headers(&self, origin: HeaderValue, response_headers: &mut HeaderMap) {
        self.sites.add_cors_headers(origin, response_headers);
    }

    /// Handles a request that came over `connection`.
    pub(crate) async fn handle(&self, request: Request, connection: Connection) -> Response {
        if let Some(reason) = self.disabled_reason {
            return (StatusCode::NOT_FOUND, format!("this node serves no console: {reason}\n")).into_response();
        }
        let origin = request.headers().get(ORIGIN).cloned();
        let result = match self.sites.admit(request.headers()) {
            Ok(members) => self.route(request, connection, &members).await.map(|mut response| {
                let allowed_urls = members.iter().map(|(_, url)| url).chain(&self.supervisor_url);
                sites::add_security_headers(allowed_urls, response.headers_mut());
                response
            }),
            Err(error) => Err(error),
        };
        let mut response = result.unwrap_or_else(|error| refusal(None, &error.into()).into_response());
        response.headers_mut().entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
        response.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
        if let Some(origin) = origin {
            self.add_cors_headers(origin, response.headers_mut());
        }
        response
    }

    async fn route(&self, request: Request, connection: Connection, members: &[(u64, String)]) -> Result<Response> {
        let path = request.uri().path();
        let headers = request.headers();
        match *request.method() {
            Method::OPTIONS => return Ok(sites::preflight(headers)),
            Method::GET | Method::HEAD if path == "/console/node" => return Ok(self.node_info(headers, members).await),
            Method::GET | Method::HEAD => return Ok(files::handle(path, headers)),
            Method::POST => {}
            _ => return Ok(StatusCode::METHOD_NOT_ALLOWED.into_response()),
        }
        let is_accepted =
            |token: &HeaderValue| *token == self.request_token || self.sites.is_own_page_behind_proxy(headers);
        if !headers.get(REQUEST_TOKEN).is_some_and(is_accepted) {
            return Err(Error::PermissionDenied(format!(
                "the request lacks the current {REQUEST_TOKEN} of this console: reload the page. Programs call the client address"
            )));
        }
        match (path, &self.login) {
            ("/console/login", Some(login)) => login.log_in(request).await,
            ("/console/logout", Some(login)) => login.log_out(request).await,
            ("/console/oidc/start", Some(login)) => login.start_at_provider(request).await,
            ("/console/oidc/finish", Some(login)) => login.finish_at_provider(request).await,
            ("/console/mongosh", _) => self.convert(Conversion::Mongosh, request).await,
            ("/console/import", _) => self.convert(Conversion::Import, request).await,
            ("/console/export", _) => self.convert(Conversion::Export, request).await,
            _ => self.proxy_to_api(request, connection).await,
        }
    }

    /// Runs a conversion. It touches no stored data, so it needs a login, but neither a permission nor a quorum.
    async fn convert(&self, conversion: Conversion, request: Request) -> Result<Response> {
        let request = request.map(|body| read_to_end(Body::new(body)));
        let principal = match &self.login {
            Some(login) => login.user(request.headers()).await?,
            None => Some(Principal::Anonymous),
        };
        let principal = principal.ok_or_else(|| Error::Unauthenticated("log in to the console first".into()))?;
        let response = conversion.handle(request, principal, &self.load_limits).await;
        Ok(response.unwrap_or_else(|status| refusal(None, &status)).into_response())
    }

    /// The node and login information that the page needs before its first call.
    async fn node_info(&self, headers: &HeaderMap, members: &[(u64, String)]) -> Response {
        let consoles = members.iter().map(|(id, url)| json!({ "nodeId": id.to_string(), "url": url }));
        let user = match &self.login {
            Some(login) => login.user(headers).await,
            None => Ok(None),
        };
        let is_login_undecided = matches!(user, Err(Error::Unavailable { .. }));
        let (principal, login_refusal) = match user {
            Ok(principal) => (principal.as_ref().map(ToString::to_string), None),
            Err(error) => (None, Some(error.to_string())),
        };
        Json(json!({
            "nodeId": self.node_id.to_string(),
            "cluster": self.cluster,
            "readOnly": self.read_only,
            "authenticates": self.login.is_some(),
            "principal": principal,
            "loginRefusal": login_refusal,
            "isLoginUndecided": is_login_undecided,
            "issuer": self.login.as_ref().and_then(Login::issuer),
            "requestToken": self.request_token,
            "supervisorUrl": self.supervisor_url,
            "consoles": consoles.collect::<Vec<_>>(),
        }))
        .into_response()
    }

    async fn proxy_to_api(&self, mut request: Request, connection: Connection) -> Result<Response> {
        if meshstore_etcd::wire::is_etcd(request.uri().path()) {
            return Err(browser_refusal());
        }
        if self.read_only && !is_read_only(request.uri().path()) {
            return Err(Error::PermissionDenied("this console is read-only; see [console] in cluster.toml".into()));
        }
        let headers = request.headers_mut();
        let authorization = self.login.as_ref().and_then(|login| login.authorization(headers));
        for consumed_header in [ORIGIN, COOKIE, AUTHORIZATION] {
            headers.remove(consumed_header);
        }
        headers.extend(authorization.map(|value| (AUTHORIZATION, value)));
        // Authenticate by token only: a browser sends its client certificate even if the user has not logged in. If
        // tokens are in use, the connection either has TLS or is local to the machine (`Config::console_is_off`).
        request.extensions_mut().insert(Connection { proof: Proof::Encrypted, ..connection });
        let Ok(response) = self.api.clone().oneshot(request.map(Body::new)).await;
        Ok(response.into_response())
    }
}

/// Whether a read-only console allows this method. Leader-only methods are treated as writes, since every write goes to
/// the leader. A multiplexed stream is refused because it may carry any call.
fn is_read_only(path: &str) -> bool {
    match path {
        "/meshstore.v1.Cluster/ListMembers" | "/meshstore.v1.Mailbox/ListActivity" => true,
        "/meshstore.v1.Calls/Multiplex" => false,
        _ => methods::method(path).is_some_and(|method| !method.is_leaders),
    }
}
