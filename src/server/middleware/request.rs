//! A call as the middleware and the handlers see it, whichever edge it came through: a [`Head`] and a message.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Extensions, HeaderMap, HeaderValue, Method, Uri, Version, header};
use meshstore_api::{
    Result,
    model::{
        Principal,
        identity::Identity,
        trace::{TRACEPARENT, TRACESTATE, TraceParent},
    },
};
use meshstore_platform::net::{Connection, Proof, unread::Unread};
use tokio::time::Instant;
use tonic::{Code, Status, body::Body};

use super::{
    authenticate::Credentials,
    authorise::AccessCheck,
    call_metrics::SlowQuery,
    drop_answers::HangUp,
    forward::{Forwarded, ForwardedConnection, ForwardedRoles},
    load_limits::{Memory, link::Link},
    transaction::TransactionRef,
};
use crate::{
    execution::{audit::PendingEntry, permissions::Grantee},
    protocol::{
        GRPC,
        rpc::Rpc,
        timeout::{self, Timeout, time_allowed},
        unary::{self, Framed},
    },
};

/// A node responds this long before the caller's deadline, or a tenth of the timeout if that is less. The node's error
/// says what the call was waiting for; a transport timeout would not.
const DEADLINE_MARGIN: Duration = Duration::from_millis(20);

/// A decoded request.
pub struct Request<T> {
    pub(crate) head: Box<Head>,
    pub(crate) message: T,
}

impl<T> Request<T> {
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Request<U> {
        Request { head: self.head, message: convert(self.message) }
    }
}

/// Everything about a call except its message. The edge creates it, and each step of the middleware adds its results.
#[derive(Clone)]
pub(crate) struct Head {
    pub(crate) rpc: &'static Rpc,
    /// The path, if it is not that of `rpc`.
    other_path: Option<String>,
    /// The headers that have no field of their own here. Those that have one may also be present, but are ignored.
    pub(crate) headers: HeaderMap,
    pub(crate) timeout: Timeout,
    /// `None` if the caller has sent no valid `traceparent`, until the call is given one.
    pub(crate) trace: Option<TraceParent>,
    pub(crate) origin: Origin,
    /// Whether the response may exceed the size limit of a gRPC message, since the handler and the edge limit it themselves.
    pub(crate) is_response_unlimited: bool,
    /// Whether the edge can send an etcd range response in chunks.
    pub(crate) accepts_chunks: bool,
    /// Whether it is part of a batch, which has been counted against the caller's quota.
    pub(crate) is_batched: bool,

    /// `None` if the caller may do everything.
    pub(crate) access_check: Option<AccessCheck>,
    pub(crate) memory: Memory,
    pub(crate) transaction: Option<TransactionRef>,
    pub(crate) slow_query: Option<SlowQuery>,
    pub(crate) audit_entry: Option<PendingEntry>,
}

/// The caller of a call, and its connection.
#[derive(Clone, Default)]
pub(crate) struct Origin {
    /// `None` for a forwarded call, which shares its connection with other callers.
    pub(crate) connection: Option<Connection>,
    pub(crate) link: Option<Link>,
    /// For a forwarded call, the caller's connection to the node that received it.
    pub(crate) forwarded_connection: Option<ForwardedConnection>,
    pub(crate) hang_up: Option<HangUp>,
    /// The caller's identity, as verified by the node that received the call: this node, or the one that forwarded it.
    /// `None` if the caller is anonymous.
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) credentials: Option<Credentials>,
    /// Whether the edge has authenticated the caller already.
    pub(crate) is_authenticated: bool,
}

impl Origin {
    /// Builds the origin from the request extensions, which come from the listener and, on the peer listener, from the
    /// forwarding node.
    pub(crate) fn of(extensions: &Extensions) -> Self {
        let link = extensions.get().cloned();
        let Some(Forwarded { principal }) = extensions.get().cloned() else {
            return Self {
                connection: extensions.get().cloned(),
                link,
                hang_up: extensions.get().cloned(),
                ..Self::default()
            };
        };
        let mut identity = Identity::anonymous();
        identity.principal = principal;
        identity.roles = extensions.get().cloned().map(|ForwardedRoles(roles)| roles).unwrap_or_default();
        Self {
            link,
            forwarded_connection: extensions.get().copied(),
            identity: Some(Arc::new(identity)),
            ..Self::default()
        }
    }

    pub(crate) fn principal(&self) -> &Principal {
        self.identity.as_ref().map_or(&Principal::Anonymous, |identity| &identity.principal)
    }

    /// A number for the caller's connection, which stands in for its name when the log is shared out. 0 if it has a name.
    pub(crate) fn anonymous_connection(&self) -> u64 {
        match (self.principal(), self.forwarded_connection) {
            (Principal::Anonymous, Some(ForwardedConnection(number))) => number,
            (Principal::Anonymous, None) => self.link.as_ref().map_or(0, Link::number),
            _ => 0,
        }
    }

    pub(crate) fn proof(&self) -> &Proof {
        self.connection.as_ref().map_or(&Proof::Plain, |connection| &connection.proof)
    }

    /// The responses that wait to be read on the caller's connection.
    pub(crate) fn unread(&self) -> Arc<Unread> {
        self.connection.as_ref().map(|connection| Arc::clone(&connection.unread)).unwrap_or_default()
    }

    /// The caller, with the roles of its groups.
    pub(crate) fn grantee(&self) -> Grantee {
        let roles = self.identity.as_ref().map(|identity| identity.roles.clone()).unwrap_or_default();
        Grantee { principal: self.principal().clone(), roles }
    }
}

impl Head {
    /// A call that begins now, without headers.
    pub(crate) fn new(path: &str, origin: Origin) -> Box<Self> {
        let rpc = Rpc::of(path);
        Box::new(Self {
            rpc,
            other_path: (rpc.path.len() != path.len()).then(|| path.to_owned()),
            headers: HeaderMap::new(),
            timeout: Timeout::new(None),
            trace: None,
            origin,
            is_response_unlimited: false,
            accepts_chunks: false,
            is_batched: false,
            access_check: None,
            memory: Memory::default(),
            transaction: None,
            slow_query: None,
            audit_entry: None,
        })
    }

    /// The head of a gRPC request.
    pub(crate) fn from_http(request: http::request::Parts) -> Box<Self> {
        let mut head = Self::new(request.uri.path(), Origin::of(&request.extensions));
        head.is_response_unlimited = head.rpc.is_etcd;
        head.timeout.allowed = timeout::of(&request.headers);
        head.trace = trace_of(&request.headers);
        head.headers = request.headers;
        head
    }

    /// Converts the call to a gRPC request, with the remaining time as its timeout.
    pub(crate) fn to_http(&self, body: Body) -> http::Request<Body> {
        let mut request = http::Request::new(body);
        *request.method_mut() = Method::POST;
        *request.version_mut() = Version::HTTP_2;
        // The edges admit only valid paths.
        *request.uri_mut() = Uri::try_from(self.path()).unwrap_or_default();
        let headers = request.headers_mut();
        headers.clone_from(&self.headers);
        headers.entry(header::CONTENT_TYPE).or_insert(GRPC);
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        self.timeout.put_remaining(headers);
        if let Some(Ok(trace)) = self.trace.map(|trace| HeaderValue::try_from(trace.to_string())) {
            headers.insert(TRACEPARENT, trace);
        }
        request
    }

    /// For example `/meshstore.v1.Mesh/PutState`.
    pub(crate) fn path(&self) -> &str {
        self.other_path.as_deref().unwrap_or(&self.rpc.path)
    }

    pub(crate) fn principal(&self) -> &Principal {
        self.origin.principal()
    }

    /// When the handler must respond: the caller's deadline minus a margin, or the default timeout from now, capped at
    /// the node's maximum timeout. Errors: `InvalidArgument` if the timeout header is malformed.
    pub(crate) fn deadline(&self) -> Result<Instant> {
        let timeout = match self.timeout.allowed {
            Some(_) => self.timeout,
            None => Timeout::new(Some(time_allowed(&self.headers)?)),
        };
        Ok(timeout.deadline() - DEADLINE_MARGIN.min(timeout.duration() / 10))
    }

    /// Starts a trace with an id from `new_id`, unless the caller has started one.
    pub(crate) fn ensure_trace(&mut self, new_id: impl FnOnce() -> u128) {
        if self.trace.is_none() {
            self.trace = Some(TraceParent::without_span(new_id()));
            self.headers.remove(const { header::HeaderName::from_static(TRACESTATE) });
        }
    }
}

/// The header `traceparent`, if there is exactly one and it is valid.
pub(crate) fn trace_of(headers: &HeaderMap) -> Option<TraceParent> {
    let mut provided = headers.get_all(const { header::HeaderName::from_static(TRACEPARENT) }).iter();
    let only = provided.next().filter(|_| provided.next().is_none())?;
    TraceParent::parse(only.as_bytes())
}

/// The messages of a call, still encoded.
pub(crate) enum Payload {
    /// The message of a unary call.
    Message(Bytes),
    /// The gRPC body of a streaming call, or of a unary one whose message is missing or compressed.
    Stream(Body),
}

impl Payload {
    pub(crate) fn into_body(self) -> Body {
        match self {
            Self::Message(message) => Framed::copy_of(&message).into_request_body(),
            Self::Stream(body) => body,
        }
    }
}

/// A response that has not failed so far.
pub(crate) enum Reply {
    /// From a unary handler of this node.
    Message(Framed),
    /// From a streaming handler or from another node. Its status follows in the trailers.
    Stream(Box<http::Response<Body>>),
}

impl Reply {
    /// Errors: the status of a response that failed immediately, and so carries its status in the headers.
    pub(crate) fn from_http(response: http::Response<Body>) -> Result<Self, Status> {
        match Status::from_header_map(response.headers()) {
            Some(status) if status.code() != Code::Ok => Err(status),
            _ => Ok(Self::Stream(Box::new(response))),
        }
    }

    /// The only message. Errors: the status in the trailers; there are several messages.
    pub(crate) async fn into_message(self) -> Result<Framed, Status> {
        match self {
            Self::Message(message) => Ok(message),
            Self::Stream(response) => Box::pin(unary::read_response(response.into_body())).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use meshstore_api::{Error, limits};

    use super::*;

    fn head(headers: &[(&'static str, &'static str)], extensions: Extensions) -> Box<Head> {
        let mut request = http::Request::new(()).into_parts().0;
        request.extensions = extensions;
        for (name, value) in headers {
            request.headers.append(*name, HeaderValue::from_static(value));
        }
        Head::from_http(request)
    }

    #[tokio::test(start_paused = true)]
    async fn the_deadline_is_a_little_before_the_callers() {
        let deadline = |timeout| head(&[(timeout::TIMEOUT, timeout)], Extensions::new()).deadline();
        let in_ms = |timeout| (deadline(timeout).unwrap() - Instant::now()).as_millis();
        assert_eq!(in_ms("2S"), 1_980);
        assert_eq!(in_ms("100m"), 90);
        assert_eq!(in_ms("5000u"), 4);
        assert_eq!(in_ms("0n"), 0);
        assert_eq!(in_ms("99999999H"), u128::from(limits::DEADLINE_MAX_MS) - 20);
        assert!(matches!(deadline("soon"), Err(Error::InvalidArgument { .. })));
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_default_timeout_begins_after_the_request_has_arrived() {
        let with_timeout = head(&[(timeout::TIMEOUT, "2S")], Extensions::new());
        let without = head(&[], Extensions::new());
        tokio::time::advance(Duration::from_millis(300)).await;
        let in_ms = |head: &Head| (head.deadline().unwrap() - Instant::now()).as_millis();
        assert_eq!(in_ms(&with_timeout), 1_680);
        assert_eq!(in_ms(&without), u128::from(limits::DEADLINE_DEFAULT_MS) - 20);
        assert_eq!(with_timeout.to_http(Body::empty()).headers()[timeout::TIMEOUT], "1700m");
    }

    #[test]
    fn a_call_keeps_a_valid_trace_and_otherwise_gets_one() {
        const PROVIDED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        const GENERATED: &str = "00-00000000000000000000000000000007-0000000000000007-00";
        for (provided, expected) in [
            (vec![PROVIDED], PROVIDED),
            (vec![], GENERATED),
            (vec!["nonsense"], GENERATED),
            (vec![PROVIDED, PROVIDED], GENERATED),
        ] {
            let headers: Vec<_> =
                provided.iter().map(|value| (TRACEPARENT, *value)).chain([(TRACESTATE, "a=b")]).collect();
            let mut head = head(&headers, Extensions::new());
            head.ensure_trace(|| 7);
            let forwarded = head.to_http(Body::empty());
            assert_eq!(Vec::from_iter(forwarded.headers().get_all(TRACEPARENT)), [expected], "{provided:?}");
            assert_eq!(forwarded.headers().contains_key(TRACESTATE), expected == PROVIDED);
        }
    }

    #[test]
    fn a_forwarded_call_has_its_callers_principal_and_not_that_of_the_node() {
        let mut extensions = Extensions::new();
        extensions.insert(Principal::Node(1));
        assert_eq!(head(&[], extensions.clone()).principal().to_string(), "anonymous");
        extensions.insert(Forwarded { principal: Principal::Service("billing".into()) });
        assert_eq!(head(&[], extensions).principal().to_string(), "service/billing");
    }
}
