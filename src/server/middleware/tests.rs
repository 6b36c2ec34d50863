//! Tests of the middleware as a whole, with a handler that does nothing.

use meshstore_api::proto::v1::PutStateRequest;
use prost::Message as _;
use tonic::Code;

use super::{request::Origin, testing::PUT, *};
use crate::middleware::load_limits::frames::Frame;

fn middleware(calls_per_principal: usize) -> Arc<Middleware> {
    let (handlers, _) = testing::handlers(0);
    Arc::new(Middleware::plain(LoadLimits::new(calls_per_principal), handlers))
}

fn head() -> Box<Head> {
    Head::new(PUT, Origin::default())
}

#[tokio::test]
async fn a_call_counts_against_the_limits_before_it_is_polled() {
    let middleware = middleware(1);
    let request = Bytes::from(PutStateRequest { value: vec![7; 1 << 20].into(), ..Default::default() }.encode_to_vec());
    let admitted = middleware.call(head(), request.clone());
    assert!(middleware.load_limits.reserved_bytes() >= request.len());
    let refused = middleware.call(head(), request.clone());
    assert!(admitted.await.is_ok());
    assert!(request.is_unique(), "the refused call holds its request");
    assert_eq!(refused.await.err().map(|status| status.code()), Some(Code::ResourceExhausted));
    assert_eq!((middleware.load_limits.calls(), middleware.load_limits.reserved_bytes()), (0, 0));
}

#[tokio::test]
async fn a_unary_request_needs_one_plain_message() {
    let middleware = middleware(1);
    let frame = |flags| Body::new(http_body_util::Full::new(Frame { flags, message: Bytes::new() }.encoded()));
    let refusal = async |head, body| middleware.serve(head, body).await.err().map(|status| status.code());
    assert_eq!(refusal(head(), frame(0)).await, None);
    assert_eq!(refusal(head(), Body::empty()).await, Some(Code::Internal));
    assert_eq!(refusal(head(), frame(1)).await, Some(Code::Internal));
    let mut gzipped = head();
    gzipped.headers.insert("grpc-encoding", "gzip".parse().unwrap());
    assert_eq!(refusal(gzipped, frame(1)).await, Some(Code::Unimplemented));
}
