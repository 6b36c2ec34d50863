//! A listener's per-connection state, and the limit on the responses that it buffers for an unauthenticated caller.
//!
//! Such responses (refusals, health, metrics, the console's files) pass no step that limits calls. So they are counted here,
//! until the HTTP library has dropped their bytes.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
};

use bytes::Bytes;
use http::{
    Response, StatusCode,
    header::{CONTENT_LENGTH, RETRY_AFTER},
};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use meshstore_api::limits;
use meshstore_platform::net::{Connection, Proof, unread::Unread};
use tonic::body::Body;

/// Numbers the connections of all listeners.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1);

/// A connection of a listener. An extension of its requests.
#[derive(Clone)]
pub(crate) struct Link(Arc<Shared>);

struct Shared {
    number: u64,
    is_authenticated: AtomicBool,
    unread: Arc<Unread>,
    /// Bytes of responses to an unauthenticated caller that were not sent yet.
    unsent_bytes: AtomicUsize,
}

impl Link {
    pub(crate) fn new(connection: &Connection) -> Self {
        Self(Arc::new(Shared {
            number: NEXT_NUMBER.fetch_add(1, Relaxed),
            is_authenticated: AtomicBool::new(matches!(connection.proof, Proof::Certified(_))),
            unread: Arc::clone(&connection.unread),
            unsent_bytes: AtomicUsize::new(0),
        }))
    }

    /// The connection's number, unique within this process.
    pub(crate) fn number(&self) -> u64 {
        self.0.number
    }

    /// Records that a call on this connection was authenticated.
    pub(crate) fn mark_authenticated(&self) {
        self.0.is_authenticated.store(true, Relaxed);
    }

    pub(crate) fn is_authenticated(&self) -> bool {
        self.0.is_authenticated.load(Relaxed)
    }

    /// The response to send: this one, or an empty refusal if an unauthenticated caller has left too much unread.
    pub(crate) fn limit(self, mut response: Response<Body>) -> Response<Body> {
        if self.is_authenticated() || response.body().is_end_stream() {
            return response;
        }
        if self.0.unsent_bytes.load(Relaxed) > limits::STRANGER_BYTES {
            let mut refusal = Response::new(Body::empty());
            *refusal.status_mut() = StatusCode::TOO_MANY_REQUESTS;
            refusal.headers_mut().insert(RETRY_AFTER, 1.into());
            return refusal;
        }
        // The wrapped body no longer knows its length.
        if let Some(length) = response.body().size_hint().exact() {
            response.headers_mut().entry(CONTENT_LENGTH).or_insert(length.into());
        }
        let count = move |data| Bytes::from_owner(Unsent::new(data, Arc::clone(&self.0)));
        response.map(|body| Body::new(body.map_frame(move |frame| frame.map_data(&count))))
    }
}

/// Bytes that count as unsent until they are dropped.
struct Unsent {
    data: Bytes,
    link: Arc<Shared>,
    /// Its number in [`Unread`].
    piece: u64,
}

impl Unsent {
    fn new(data: Bytes, link: Arc<Shared>) -> Self {
        link.unsent_bytes.fetch_add(data.len(), Relaxed);
        Self { data, piece: link.unread.handed(), link }
    }
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.link.unsent_bytes.fetch_sub(self.data.len(), Relaxed);
        self.link.unread.taken(self.piece);
    }
}
