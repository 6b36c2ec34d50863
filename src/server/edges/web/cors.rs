//! Which web pages may call a node (CORS).
//!
//! A browser sends `Origin` with every POST. A request with an origin that `cluster.toml` does not name is refused, not merely
//! hidden from the page, so that it changes nothing. That includes the node's own origin: a foreign page has it once its name is
//! made to resolve to the node's address (DNS rebinding).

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

/// The origins whose pages may call.
pub struct Origins(pub Vec<String>);

/// The origin of a page that may call.
pub(super) struct Page(HeaderValue);

impl Origins {
    /// The page that a request comes from; `None` if it does not come from a browser. Errors: `PermissionDenied`.
    pub(super) fn admit(&self, headers: &HeaderMap) -> Result<Option<Page>> {
        let Some(origin) = headers.get(ORIGIN) else { return Ok(None) };
        if self.0.iter().any(|allowed| origin == allowed) {
            return Ok(Some(Page(origin.clone())));
        }
        Err(Error::PermissionDenied(format!(
            "pages of the origin {origin:?} may not call this node; add it to `origins` under [cors] in cluster.toml"
        )))
    }
}

impl Page {
    /// The response to a CORS preflight request.
    pub(super) fn preflight(&self, request: &HeaderMap) -> Response<Body> {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NO_CONTENT;
        let headers = response.headers_mut();
        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST"));
        headers.insert(ACCESS_CONTROL_MAX_AGE, PREFLIGHT_MAX_AGE_S.into());
        if let Some(names) = request.get(ACCESS_CONTROL_REQUEST_HEADERS) {
            headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
        }
        response
    }

    /// Lets the page read a response with these headers.
    pub(super) fn allow(self, headers: &mut HeaderMap) {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, self.0);
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED));
        headers.append(VARY, ORIGIN.into());
    }
}
