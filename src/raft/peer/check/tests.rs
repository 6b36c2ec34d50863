//! Callers of every kind, right and wrong.

use std::{collections::BTreeMap, convert::Infallible};

use meshstore_platform::net::Certified;
use tonic::{Code, body::Body};
use tower::ServiceExt;

use super::*;

struct Known(BTreeMap<NodeId, u128>, BTreeMap<NodeId, u128>);

impl Standing for Known {
    fn is_empty(&self) -> bool {
        false
    }

    fn members(&self) -> BTreeMap<NodeId, u128> {
        self.0.clone()
    }

    fn removed(&self) -> BTreeMap<NodeId, u128> {
        self.1.clone()
    }

    fn is_process_of(&self, _: Caller, process: Process) -> bool {
        process == Process(0)
    }

    fn find_process(&self, _: Caller, process: Process) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move { (process == Process(7)).then_some(()).ok_or_else(|| "a copy".to_owned()) })
    }
}

const CLUSTER_ID: u128 = 0xC;

async fn call(cluster: Option<u128>, path: &str, headers: HeaderMap) -> Result<Option<Caller>, Status> {
    call_over(Proof::Plain, cluster, path, headers).await
}

async fn call_over(
    proof: Proof,
    cluster: Option<u128>,
    path: &str,
    headers: HeaderMap,
) -> Result<Option<Caller>, Status> {
    let standing = Known(BTreeMap::from([(1, 0xD1), (2, 0xD2)]), BTreeMap::from([(7, 0xD7)]));
    let layer = IdentityLayer::new(Identity::new(2, 0xD2, cluster), Arc::new(standing));
    let service = layer.layer(tower::service_fn(|request: Request<Body>| async move {
        let mut response = Response::new(Body::empty());
        response.extensions_mut().insert(request.extensions().get::<Caller>().copied());
        Ok::<_, Infallible>(response)
    }));
    let mut request = Request::builder().uri(format!("http://node{path}")).body(Body::empty()).unwrap();
    *request.headers_mut() = headers;
    request.extensions_mut().insert(Connection { proof, ..Connection::default() });
    let response = service.oneshot(request).await.unwrap();
    match Status::from_header_map(response.headers()) {
        Some(status) => Err(status),
        None => Ok(*response.extensions().get::<Option<Caller>>().unwrap()),
    }
}

fn says(from: (NodeId, u128), cluster: Option<u128>, to: NodeId, directory: Option<u128>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    Identity::new(from.0, from.1, cluster).introduce(to, directory).put(&mut headers);
    headers
}

fn right() -> HeaderMap {
    says((1, 0xD1), Some(CLUSTER_ID), 2, Some(0xD2))
}

#[tokio::test]
async fn the_right_peer_gets_in() {
    let caller = call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Append", right()).await.unwrap();
    assert_eq!(caller, Some(Caller { node: 1, directory: 0xD1 }));
    // A node that this one has not heard of yet.
    let headers = says((9, 0xD9), Some(CLUSTER_ID), 2, Some(0xD2));
    assert!(call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Vote", headers).await.is_ok());
}

#[tokio::test]
async fn everyone_else_is_told_why_not() {
    let me = "this is node 2 of cluster 0000000000000000000000000000000c with directory \
              000000000000000000000000000000d2";
    let cases = [
        (says((1, 0xD1), Some(0xE), 2, Some(0xD2)), me),
        (says((1, 0xD1), None, 2, Some(0xD2)), "node 2 of no cluster"),
        (says((1, 0xD1), Some(CLUSTER_ID), 3, Some(0xD2)), "wanted node 3 of cluster"),
        (says((1, 0xD1), Some(CLUSTER_ID), 2, Some(0xD3)), "directory 000000000000000000000000000000d3"),
        (says((1, 0xD1), Some(CLUSTER_ID), 2, None), "with any directory"),
        (
            says((1, 0xDD), Some(CLUSTER_ID), 2, Some(0xD2)),
            "node 1's directory here is 000000000000000000000000000000d1, the caller has \
             000000000000000000000000000000dd: its data directory was wiped or replaced; bring it back under a \
             new node id",
        ),
        (says((2, 0xD2), Some(CLUSTER_ID), 2, Some(0xD2)), "called itself"),
        (says((2, 0xDD), Some(CLUSTER_ID), 2, Some(0xD2)), "two nodes are configured with one id"),
    ];
    for (headers, expected) in cases {
        for path in ["/meshstore.v1.Peer/Append", "/meshstore.v1.Mesh/PutState"] {
            let status = call(Some(CLUSTER_ID), path, headers.clone()).await.unwrap_err();
            assert!(status.message().contains(expected), "{status}");
            assert!(matches!(status.code(), Code::FailedPrecondition | Code::PermissionDenied), "{status}");
        }
    }
}

#[tokio::test]
async fn a_caller_that_names_no_node_is_refused() {
    let refused = async |path| call(Some(CLUSTER_ID), path, HeaderMap::new()).await.unwrap_err();
    let peer = refused("/meshstore.v1.Peer/Append").await;
    assert!(peer.code() == Code::PermissionDenied && peer.message().contains("x-meshstore-from is missing"), "{peer}");
    let client = refused("/meshstore.v1.Mesh/PutState").await;
    assert!(client.code() == Code::InvalidArgument && client.message().contains("client address"), "{client}");
}

#[tokio::test]
async fn the_certificate_is_of_the_node_that_the_caller_says_it_is() {
    let of = |name: &str| Proof::Certified(Arc::new(Certified { name: name.into(), until_ms: 0 }));
    let identify = "/meshstore.v1.Peer/Identify";
    let append = "/meshstore.v1.Peer/Append";
    assert!(call_over(of("node/1"), Some(CLUSTER_ID), append, right()).await.unwrap().is_some());
    assert!(call_over(of("node/3"), None, identify, HeaderMap::new()).await.is_ok());
    for (proof, path, expected) in [
        (of("node/3"), append, "says that it is node 1, but its certificate is for node 3"),
        (of("service/billing"), append, "the caller's certificate is for service/billing"),
        (of("service/billing"), identify, "the caller's certificate is for service/billing"),
        (of(""), identify, "the caller's certificate is for"),
        (Proof::Encrypted, append, "the caller's certificate is for nobody"),
        (Proof::Encrypted, identify, "the caller's certificate is for nobody"),
    ] {
        let status = call_over(proof, Some(CLUSTER_ID), path, right()).await.unwrap_err();
        assert_eq!(status.code(), Code::PermissionDenied);
        assert!(status.message().contains(expected), "{status}");
    }
}

#[tokio::test]
async fn who_was_removed_stays_out_and_who_is_new_may_ask() {
    let removed = says((7, 0xD7), Some(CLUSTER_ID), 2, Some(0xD2));
    for path in ["/meshstore.v1.Peer/PreVote", "/meshstore.v1.Peer/Join", "/meshstore.v1.Mesh/PutState"] {
        let status = call(Some(CLUSTER_ID), path, removed.clone()).await.unwrap_err();
        assert!(status.message().contains("node 7 was removed from this cluster"), "{status}");
    }
    // A node of no cluster may ask to join, and nothing else; one of another may not even that.
    let new = says((9, 0xD9), None, 2, Some(0xD2));
    assert!(call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Join", new.clone()).await.is_ok());
    assert!(call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Append", new).await.is_err());
    let stranger = says((9, 0xD9), Some(0xE), 2, Some(0xD2));
    assert!(call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Join", stranger).await.is_err());
    let elsewhere = says((9, 0xD9), None, 2, Some(0xD3));
    assert!(call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Join", elsewhere).await.is_err());
}

#[tokio::test]
async fn malformed_and_doubled_claims_are_refused() {
    for name in [CLUSTER, FROM, FROM_DIRECTORY, TO, TO_DIRECTORY] {
        let mut headers = right();
        headers.insert(name.clone(), "-1".parse().unwrap());
        let status = call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Vote", headers).await.unwrap_err();
        assert!(status.message().contains(&format!("{name} is malformed")), "{status}");
        let mut headers = right();
        let value = headers[&name].clone();
        headers.append(name.clone(), value);
        let status = call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Vote", headers).await.unwrap_err();
        assert!(status.message().contains(&format!("{name} is given twice")), "{status}");
    }
}

#[tokio::test]
async fn a_node_of_no_cluster_answers_only_what_founds_one() {
    assert_eq!(call(None, "/meshstore.v1.Peer/Identify", HeaderMap::new()).await.unwrap(), None);
    let founder = says((1, 0xD1), None, 2, Some(0xD2));
    assert!(call(None, "/meshstore.v1.Peer/Adopt", founder.clone()).await.is_ok());
    // An adoption is meant for the very directory that was identified.
    let other = says((1, 0xD1), None, 2, Some(0xD3));
    assert!(call(None, "/meshstore.v1.Peer/Adopt", other).await.is_err());
    for headers in [founder, right()] {
        let status = call(None, "/meshstore.v1.Peer/Append", headers).await.unwrap_err();
        assert!(status.message().contains("this is node 2, which has not joined a cluster"), "{status}");
    }
}

#[tokio::test]
async fn of_two_processes_with_one_directory_one_gets_in() {
    let of = |process: u64| {
        let mut headers = right();
        headers.insert(FROM_PROCESS, process.into());
        headers
    };
    for path in ["/meshstore.v1.Peer/Vote", "/meshstore.v1.Mesh/PutState"] {
        assert!(call(Some(CLUSTER_ID), path, of(7)).await.unwrap().is_some());
        let status = call(Some(CLUSTER_ID), path, of(8)).await.unwrap_err();
        assert_eq!((status.code(), status.message()), (Code::FailedPrecondition, "a copy"));
    }
    // Whoever looks for its place may ask.
    assert!(call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Join", of(8)).await.is_ok());
}
