//! Which web pages may call a node (CORS).
//!
//! A browser sends `Origin` with every POST. If `cluster.toml` does not list that origin, the request is rejected.
//! Omitting the CORS headers would only hide the response from the page, and the request could still change data.
//!
//! Same-origin requests are not exempt: with DNS rebinding, an attacker points their own host name at the node, and
//! their page's requests then look same-origin.

use http::{
    HeaderMap, HeaderValue, Response, StatusCode,
    header::{
        ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
        ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS, ORIGIN, VARY,
    },
};
use meshstore_api::{Error, Result};
use tonic::body::Body;

/// How long a browser may cache a preflight response, in seconds.
const PREFLIGHT_MAX_AGE_S: u32 = 600;
/// The headers of a response that a page may read. gRPC-Web sends errors in them.
const EXPOSED: &str = "grpc-status, grpc-message, grpc-status-details-bin, retry-after";

/// The allowed origins: `origins` under `[cors]` in `cluster.toml`.
pub struct Origins(pub Vec<String>);

/// The `Origin` header of a request that passed [`Origins::admit`].
pub(super) struct AllowedOrigin(HeaderValue);

impl Origins {
    /// Checks a request's `Origin` header. Returns `None` if there is none, as with clients other than browsers.
    /// Errors: `PermissionDenied` if the origin is not allowed.
    pub(super) fn admit(&self, headers: &HeaderMap) -> Result<Option<AllowedOrigin>> {
        let Some(origin) = headers.get(ORIGIN) else { return Ok(None) };
        if self.0.iter().any(|allowed| origin == allowed) {
            return Ok(Some(AllowedOrigin(origin.clone())));
        }
        Err(Error::PermissionDenied(format!(
            "pages of the origin {origin:?} may not call this node; add it to `origins` under [cors] in cluster.toml"
        )))
    }
}

impl AllowedOrigin {
    /// The response to a CORS preflight request.
    pub(super) fn preflight(&self, request: &HeaderMap) -> Response<Body> {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NO_CONTENT;
        let headers = response.headers_mut();
        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST"));
        headers.insert(ACCESS_CONTROL_MAX_AGE, PREFLIGHT_MAX_AGE_S.into());
        for names in request.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
            headers.append(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
        }
        response
    }

    /// Adds the CORS headers that let the page read the response.
    pub(super) fn allow(self, headers: &mut HeaderMap) {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, self.0);
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED));
        headers.append(VARY, ORIGIN.into());
    }
}
