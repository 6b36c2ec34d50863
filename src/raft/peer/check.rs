//! Middleware for the peer listener that checks the caller's identity, and whether the call is meant for this node.
//!
//! It is in front of all services of that listener. So no handler is reached by an outsider, by a node that dialled a
//! wrong address, or by one whose data directory is not the one that the cluster knows. There are exceptions for nodes
//! that belong to no cluster yet: `Identify` needs no identity headers, `Adopt` does not have to name this node's
//! cluster, and neither does `Join` if the caller belongs to no cluster.
//!
//! A process with a copy of a data directory makes the same claims as the original. So each process has a random id,
//! and the members admit only the process that they reach at the node's recorded address. They check once per process,
//! and learn with it whether its binary is too old.

use std::{
    fmt,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::{BoxFuture, Either, ready};
use http::{HeaderMap, HeaderName, Request, Response};
use meshstore_api::{model::Principal, proto::status::at_peer_address};
use meshstore_platform::net::{Connection, Proof};
use tonic::Status;
use tower::{Layer, Service};

use super::NodeInfo;
use crate::{
    network::{
        identity::{CLUSTER, FROM, FROM_DIRECTORY, FROM_PROCESS, Identity, TO, TO_DIRECTORY, from_hex, hex},
        member_addresses::ProcessRefusal,
    },
    types::NodeId,
};

/// The verified calling peer. Added as an extension to every request that passes the identity check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Its node id.
    pub node: NodeId,
    /// Its data directory.
    pub directory: u128,
}

/// The random number of the calling process; 0 if it sends none. An extension alongside [`Caller`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Process(pub u64);

/// Calls that are open to any process with a node's data directory, even to a copy: with these a process finds out whether
/// it is the member, or a node that has lost its state gets it back.
const CALLS_OPEN_TO_ANY_PROCESS: [&str; 4] = [
    "/meshstore.v1.Peer/Adopt",
    "/meshstore.v1.Peer/Join",
    "/meshstore.v1.Peer/FetchSnapshot",
    "/meshstore.v1.Peer/StateHash",
];

/// The tower layer that checks the caller's identity. Apply it to the whole peer listener with
/// `Server::builder().layer(..)`.
#[derive(Clone)]
pub struct IdentityLayer {
    identity: Identity,
    node_info: Arc<dyn NodeInfo>,
}

impl IdentityLayer {
    /// Creates the layer for this node. `node_info` provides the members' data directory ids.
    pub fn new(identity: Identity, node_info: Arc<dyn NodeInfo>) -> Self {
        Self { identity, node_info }
    }

    /// Verifies and returns the caller of a request; `None` for `Identify`, which needs no identity headers (but with
    /// TLS, a node's certificate).
    ///
    /// Errors: `INVALID_ARGUMENT` if it is a client at the wrong port; `PERMISSION_DENIED` if it does not identify itself, or its
    /// certificate is for another node; `FAILED_PRECONDITION` if one of the two nodes is not the one that the other expects.
    fn check(&self, path: &str, headers: &HeaderMap, proof: &Proof) -> Result<Option<(Caller, Process)>, Status> {
        if !path.starts_with("/meshstore.v1.Peer/") && !headers.contains_key(&FROM) {
            return Err(at_peer_address().into());
        }
        let certified = certified_node(proof)?;
        if path == "/meshstore.v1.Peer/Identify" {
            return Ok(None);
        }
        let claim = Claim::read(headers)?;
        if let Some(node) = certified.filter(|node| *node != claim.from.node) {
            return Err(Status::permission_denied(format!(
                "the caller says that it is node {}, but its certificate is for node {node}",
                claim.from.node
            )));
        }
        let founding = path == "/meshstore.v1.Peer/Adopt";
        let joining = path == "/meshstore.v1.Peer/Join" && claim.cluster.is_none();
        self.check_target(&claim, founding || joining)?;
        self.check_caller(&claim)?;
        Ok(Some((claim.from, claim.process)))
    }

    fn check_target(&self, claim: &Claim, any_cluster: bool) -> Result<(), Status> {
        let own_node = self.identity.node();
        let own_directory = self.identity.directory();
        let own_cluster = self.identity.cluster();
        let directory_matches = match claim.to_directory {
            Some(directory) => directory == own_directory,
            None => false,
        };
        // The handler of `Adopt` checks the cluster, which is in the request. A joining node accepts whichever cluster
        // it finds.
        let cluster_matches = any_cluster || (own_cluster.is_some() && claim.cluster == own_cluster);
        if claim.to == own_node && directory_matches && cluster_matches {
            return Ok(());
        }
        if claim.to == own_node && directory_matches && own_cluster.is_none() {
            // A node that joins learns that it is a member a moment later than the others. That is not a mistake in the
            // configuration.
            return Err(Status::unavailable(format!("this is node {}, which has not joined a cluster yet", own_node)));
        }
        Err(Status::failed_precondition(format!(
            "this is {}; the caller, node {}, wanted {}: check the addresses in its cluster.toml, and whether \
             this data directory was replaced",
            NodeLabel { node: own_node, directory: Some(own_directory), cluster: own_cluster },
            claim.from.node,
            NodeLabel { node: claim.to, directory: claim.to_directory, cluster: claim.cluster },
        )))
    }

    fn check_caller(&self, claim: &Claim) -> Result<(), Status> {
        let Caller { node, directory } = claim.from;
        if node == self.identity.node() {
            return Err(Status::failed_precondition(if directory == self.identity.directory() {
                format!("node {node} called itself: its cluster.toml gives its own address to another node")
            } else {
                format!("this is node {node}, but the caller has the same id: two nodes are configured with one id")
            }));
        }
        check_member(&*self.node_info, claim.from)
    }
}

/// Checks that a member has the data directory that the cluster knows, and that the caller was not removed from the cluster.
///
/// Errors: `FAILED_PRECONDITION`.
pub(super) fn check_member(node_info: &dyn NodeInfo, Caller { node, directory }: Caller) -> Result<(), Status> {
    match node_info.directory_of(node) {
        Some(known) if known != directory => Err(Status::failed_precondition(format!(
            "node {node}'s directory here is {}, the caller has {}: its data directory was wiped or replaced; \
             bring it back under a new node id",
            hex(known),
            hex(directory)
        ))),
        None if node_info.is_removed(node, directory) => Err(Status::failed_precondition(format!(
            "node {node} was removed from this cluster, and its id is retired"
        ))),
        // A member that this node has not heard of yet is admitted, too.
        _ => Ok(()),
    }
}

/// The node that the caller's certificate names; `None` if the listener does not use TLS.
fn certified_node(proof: &Proof) -> Result<Option<NodeId>, Status> {
    let name = match proof {
        Proof::Plain => return Ok(None),
        Proof::Encrypted | Proof::Foreign(_) => "nobody",
        Proof::Certified(certified) => match certified.name.parse() {
            Ok(Principal::Node(node)) => return Ok(Some(node)),
            _ => &certified.name,
        },
    };
    Err(Status::permission_denied(format!(
        "this address is for the nodes of one cluster, and the caller's certificate is for {name}: clients call the \
         client address"
    )))
}

/// A node's identity, as error messages show it.
struct NodeLabel {
    node: NodeId,
    directory: Option<u128>,
    cluster: Option<u128>,
}

impl fmt::Display for NodeLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, directory, cluster } = self;
        write!(f, "node {node} of ")?;
        match cluster {
            Some(cluster) => write!(f, "cluster {}", hex(*cluster))?,
            None => write!(f, "no cluster")?,
        }
        match directory {
            Some(directory) => write!(f, " with directory {}", hex(*directory)),
            None => write!(f, " with any directory"),
        }
    }
}

/// The identities that a request's headers claim for the caller and for the intended receiver.
struct Claim {
    cluster: Option<u128>,
    from: Caller,
    process: Process,
    to: NodeId,
    to_directory: Option<u128>,
}

impl Claim {
    fn read(headers: &HeaderMap) -> Result<Self, Status> {
        let number = |text: &str| text.parse::<NodeId>().ok();
        Ok(Self {
            cluster: optional(headers, &CLUSTER, from_hex)?,
            from: Caller {
                node: required(headers, &FROM, number)?,
                directory: required(headers, &FROM_DIRECTORY, from_hex)?,
            },
            process: Process(optional(headers, &FROM_PROCESS, number)?.unwrap_or_default()),
            to: required(headers, &TO, number)?,
            to_directory: optional(headers, &TO_DIRECTORY, from_hex)?,
        })
    }
}

fn required<T>(headers: &HeaderMap, name: &HeaderName, parse: fn(&str) -> Option<T>) -> Result<T, Status> {
    optional(headers, name, parse)?.ok_or_else(|| denied(name, "missing"))
}

fn optional<T>(headers: &HeaderMap, name: &HeaderName, parse: fn(&str) -> Option<T>) -> Result<Option<T>, Status> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(denied(name, "given twice"));
    }
    value.to_str().ok().and_then(parse).map(Some).ok_or_else(|| denied(name, "malformed"))
}

fn denied(name: &HeaderName, problem: &str) -> Status {
    Status::permission_denied(format!("this address is for the nodes of one cluster: {name} is {problem}"))
}

impl<S> Layer<S> for IdentityLayer {
    type Service = CheckIdentity<S>;

    fn layer(&self, inner: S) -> Self::Service {
        CheckIdentity { identity_layer: self.clone(), inner }
    }
}

/// A service wrapped in the identity check.
#[derive(Clone)]
pub struct CheckIdentity<S> {
    identity_layer: IdentityLayer,
    inner: S,
}

impl<S, B, R> Service<Request<B>> for CheckIdentity<S>
where
    S: Service<Request<B>, Response = Response<R>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
    B: Send + 'static,
    R: Default + Send + 'static,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<R>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let proof = request.extensions().get::<Connection>().map_or(&Proof::Plain, |connection| &connection.proof);
        let (caller, process) = match self.identity_layer.check(request.uri().path(), request.headers(), proof) {
            Ok(Some(caller)) => caller,
            Ok(None) => return Either::Left(self.inner.call(request)),
            Err(status) => return Either::Right(Box::pin(ready(Ok(refusal(request.uri().path(), status))))),
        };
        request.extensions_mut().insert(caller);
        request.extensions_mut().insert(process);
        let node_info = &self.identity_layer.node_info;
        if node_info.is_process_of(caller, process) {
            return Either::Left(self.inner.call(request));
        }
        let node_info = Arc::clone(node_info);
        let next = self.inner.clone();
        // The call has to go to the instance that `poll_ready` was called on.
        let mut inner = std::mem::replace(&mut self.inner, next);
        Either::Right(Box::pin(async move {
            match node_info.find_process(caller, process).await {
                Ok(()) => inner.call(request).await,
                Err(ProcessRefusal::Copy(_)) if CALLS_OPEN_TO_ANY_PROCESS.contains(&request.uri().path()) => {
                    inner.call(request).await
                }
                Err(ProcessRefusal::Copy(reason) | ProcessRefusal::Outdated(reason)) => {
                    Ok(refusal(request.uri().path(), Status::failed_precondition(reason)))
                }
            }
        }))
    }
}

fn refusal<R: Default>(path: &str, status: Status) -> Response<R> {
    tracing::debug!(path, %status, "refused a peer's call");
    status.into_http()
}

#[cfg(test)]
mod tests {
    //! Tests with valid and invalid callers of every kind.

    use std::collections::BTreeMap;

    use meshstore_platform::net::Certified;
    use tonic::{Code, body::Body};
    use tower::ServiceExt;

    use super::*;

    struct FixedMembers(BTreeMap<NodeId, u128>, BTreeMap<NodeId, u128>);

    impl NodeInfo for FixedMembers {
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

        fn find_process(&self, _: Caller, Process(process): Process) -> BoxFuture<'_, Result<(), ProcessRefusal>> {
            Box::pin(ready(match process {
                7 => Ok(()),
                OUTDATED_PROCESS => Err(ProcessRefusal::Outdated("too old".into())),
                _ => Err(ProcessRefusal::Copy("a copy".into())),
            }))
        }
    }

    const OUTDATED_PROCESS: u64 = 6;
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
        let standing = FixedMembers(BTreeMap::from([(1, 0xD1), (2, 0xD2)]), BTreeMap::from([(7, 0xD7)]));
        let layer = IdentityLayer::new(Identity::new(2, 0xD2, cluster), Arc::new(standing));
        let service = layer.layer(tower::service_fn(|request: Request<Body>| async move {
            let mut response = Response::new(Body::empty());
            response.extensions_mut().insert(request.extensions().get::<Caller>().copied());
            Ok::<_, !>(response)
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

    fn claim_headers(
        from: NodeId,
        from_directory: u128,
        cluster: Option<u128>,
        to: NodeId,
        directory: Option<u128>,
    ) -> HeaderMap {
        let mut headers = HeaderMap::new();
        Identity::new(from, from_directory, cluster).introduce(to, directory).put(&mut headers);
        headers
    }

    fn valid_headers() -> HeaderMap {
        claim_headers(1, 0xD1, Some(CLUSTER_ID), 2, Some(0xD2))
    }

    #[tokio::test]
    async fn the_expected_peer_is_admitted() {
        let caller = call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Append", valid_headers()).await.unwrap();
        assert_eq!(caller, Some(Caller { node: 1, directory: 0xD1 }));
        // A node that this one has not heard of yet.
        let headers = claim_headers(9, 0xD9, Some(CLUSTER_ID), 2, Some(0xD2));
        assert!(call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Vote", headers).await.is_ok());
    }

    #[tokio::test]
    async fn other_callers_are_refused_with_a_reason() {
        let identity_text = "this is node 2 of cluster 0000000000000000000000000000000c with directory \
              000000000000000000000000000000d2";
        let cases = [
            (claim_headers(1, 0xD1, Some(0xE), 2, Some(0xD2)), identity_text),
            (claim_headers(1, 0xD1, None, 2, Some(0xD2)), "node 2 of no cluster"),
            (claim_headers(1, 0xD1, Some(CLUSTER_ID), 3, Some(0xD2)), "wanted node 3 of cluster"),
            (claim_headers(1, 0xD1, Some(CLUSTER_ID), 2, Some(0xD3)), "directory 000000000000000000000000000000d3"),
            (claim_headers(1, 0xD1, Some(CLUSTER_ID), 2, None), "with any directory"),
            (
                claim_headers(1, 0xDD, Some(CLUSTER_ID), 2, Some(0xD2)),
                "node 1's directory here is 000000000000000000000000000000d1, the caller has \
             000000000000000000000000000000dd: its data directory was wiped or replaced; bring it back under a \
             new node id",
            ),
            (claim_headers(2, 0xD2, Some(CLUSTER_ID), 2, Some(0xD2)), "called itself"),
            (claim_headers(2, 0xDD, Some(CLUSTER_ID), 2, Some(0xD2)), "two nodes are configured with one id"),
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
        assert!(
            peer.code() == Code::PermissionDenied && peer.message().contains("x-meshstore-from is missing"),
            "{peer}"
        );
        let client = refused("/meshstore.v1.Mesh/PutState").await;
        assert!(client.code() == Code::InvalidArgument && client.message().contains("client address"), "{client}");
    }

    #[tokio::test]
    async fn the_certificate_must_match_the_claimed_node() {
        let of = |name: &str| Proof::Certified(Arc::new(Certified { name: name.into(), until_ms: 0 }));
        let identify = "/meshstore.v1.Peer/Identify";
        let append = "/meshstore.v1.Peer/Append";
        assert!(call_over(of("node/1"), Some(CLUSTER_ID), append, valid_headers()).await.unwrap().is_some());
        assert!(call_over(of("node/3"), None, identify, HeaderMap::new()).await.is_ok());
        for (proof, path, expected) in [
            (of("node/3"), append, "says that it is node 1, but its certificate is for node 3"),
            (of("service/billing"), append, "the caller's certificate is for service/billing"),
            (of("service/billing"), identify, "the caller's certificate is for service/billing"),
            (of(""), identify, "the caller's certificate is for"),
            (Proof::Encrypted, append, "the caller's certificate is for nobody"),
            (Proof::Encrypted, identify, "the caller's certificate is for nobody"),
        ] {
            let status = call_over(proof, Some(CLUSTER_ID), path, valid_headers()).await.unwrap_err();
            assert_eq!(status.code(), Code::PermissionDenied);
            assert!(status.message().contains(expected), "{status}");
        }
    }

    #[tokio::test]
    async fn a_removed_node_is_refused_and_a_new_one_may_ask_to_join() {
        let removed = claim_headers(7, 0xD7, Some(CLUSTER_ID), 2, Some(0xD2));
        for path in ["/meshstore.v1.Peer/PreVote", "/meshstore.v1.Peer/Join", "/meshstore.v1.Mesh/PutState"] {
            let status = call(Some(CLUSTER_ID), path, removed.clone()).await.unwrap_err();
            assert!(status.message().contains("node 7 was removed from this cluster"), "{status}");
        }
        // A node without a cluster may call only `Join`; a node of another cluster may not even call that.
        let new = claim_headers(9, 0xD9, None, 2, Some(0xD2));
        assert!(call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Join", new.clone()).await.is_ok());
        assert!(call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Append", new).await.is_err());
        let stranger = claim_headers(9, 0xD9, Some(0xE), 2, Some(0xD2));
        assert!(call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Join", stranger).await.is_err());
        let elsewhere = claim_headers(9, 0xD9, None, 2, Some(0xD3));
        assert!(call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Join", elsewhere).await.is_err());
    }

    #[tokio::test]
    async fn malformed_and_doubled_claims_are_refused() {
        for name in [CLUSTER, FROM, FROM_DIRECTORY, TO, TO_DIRECTORY] {
            let mut headers = valid_headers();
            headers.insert(name.clone(), "-1".parse().unwrap());
            let status = call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Vote", headers).await.unwrap_err();
            assert!(status.message().contains(&format!("{name} is malformed")), "{status}");
            let mut headers = valid_headers();
            let value = headers[&name].clone();
            headers.append(name.clone(), value);
            let status = call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Vote", headers).await.unwrap_err();
            assert!(status.message().contains(&format!("{name} is given twice")), "{status}");
        }
    }

    #[tokio::test]
    async fn a_node_without_a_cluster_serves_only_bootstrap_calls() {
        assert_eq!(call(None, "/meshstore.v1.Peer/Identify", HeaderMap::new()).await.unwrap(), None);
        let founder = claim_headers(1, 0xD1, None, 2, Some(0xD2));
        assert!(call(None, "/meshstore.v1.Peer/Adopt", founder.clone()).await.is_ok());
        // An adoption is meant for the exact directory that was identified.
        let other = claim_headers(1, 0xD1, None, 2, Some(0xD3));
        assert!(call(None, "/meshstore.v1.Peer/Adopt", other).await.is_err());
        for headers in [founder, valid_headers()] {
            let status = call(None, "/meshstore.v1.Peer/Append", headers).await.unwrap_err();
            assert!(status.message().contains("this is node 2, which has not joined a cluster"), "{status}");
        }
    }

    #[tokio::test]
    async fn an_outdated_process_may_only_ask_for_the_identity() {
        let mut headers = valid_headers();
        headers.insert(FROM_PROCESS, OUTDATED_PROCESS.into());
        let others = ["/meshstore.v1.Peer/Vote", "/meshstore.v1.Peer/Replicate", "/meshstore.v1.Mesh/PutState"];
        for path in CALLS_OPEN_TO_ANY_PROCESS.into_iter().chain(others) {
            let status = call(Some(CLUSTER_ID), path, headers.clone()).await.unwrap_err();
            assert_eq!((status.code(), status.message()), (Code::FailedPrecondition, "too old"), "{path}");
        }
        assert!(call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Identify", headers).await.is_ok());
    }

    #[tokio::test]
    async fn only_one_of_two_processes_with_one_directory_is_admitted() {
        let of = |process: u64| {
            let mut headers = valid_headers();
            headers.insert(FROM_PROCESS, process.into());
            headers
        };
        for path in ["/meshstore.v1.Peer/Vote", "/meshstore.v1.Mesh/PutState"] {
            assert!(call(Some(CLUSTER_ID), path, of(7)).await.unwrap().is_some());
            let status = call(Some(CLUSTER_ID), path, of(8)).await.unwrap_err();
            assert_eq!((status.code(), status.message()), (Code::FailedPrecondition, "a copy"));
        }
        // Any process may call `Join`, to find out whether it is a copy.
        assert!(call(Some(CLUSTER_ID), "/meshstore.v1.Peer/Join", of(8)).await.is_ok());
    }
}
