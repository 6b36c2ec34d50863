//! Runs a case against a cluster of its own.
//!
//! `MESHSTORE_TEST_CLUSTER` selects the kind of cluster: `three-nodes-tls` (the default), `three-nodes`, `single-node`,
//! `memory-engine`, or `running` for the one at `MESHSTORE_ENDPOINTS`. The cases share a running cluster, so run them
//! one at a time.

use std::{collections::BTreeMap, env, sync::Mutex};

use futures_util::future::LocalBoxFuture;
use meshstore::Client;
use meshstore_test_support::{
    nodes::{Access, Nodes},
    simulated,
};
use tonic::{
    Request, Status,
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Certificate, Channel, ClientTlsConfig},
};

/// Credentials for the nodes of this process that use TLS, by address.
static WITH_TLS: Mutex<BTreeMap<String, Access>> = Mutex::new(BTreeMap::new());

/// A test case; `T` is what it runs against.
pub type Case<T> = for<'a> fn(&'a T) -> LocalBoxFuture<'a, ()>;

/// Runs a case on real sockets and clocks.
pub fn real_time(case: Case<Client>) {
    block_on(with_cluster(async |client| case(&client).await));
}

/// Runs a case in which something expires. Its clock advances only while all tasks wait, so a busy machine changes nothing.
pub fn simulated_time(case: Case<Client>) {
    if cluster_kind() == "running" {
        return real_time(case);
    }
    simulated::run(with_cluster(async move |client| case(&client).await));
}

pub fn block_on(test: impl Future<Output = ()>) {
    tokio::runtime::Runtime::new().unwrap().block_on(test);
}

fn cluster_kind() -> String {
    env::var("MESHSTORE_TEST_CLUSTER").unwrap_or("three-nodes-tls".into())
}

/// Runs a test with a client of a cluster of the selected kind.
pub async fn with_cluster(test: impl AsyncFnOnce(Client)) {
    let nodes = match cluster_kind().as_str() {
        "three-nodes-tls" => Nodes::start_with_tls(3, "sled").await,
        "three-nodes" => Nodes::start(3, "sled").await,
        "single-node" => Nodes::start(1, "sled").await,
        "memory-engine" => Nodes::start(1, "memory").await,
        "running" => {
            let endpoints = env::var("MESHSTORE_ENDPOINTS").expect("MESHSTORE_ENDPOINTS must name the cluster");
            return test(Client::connect(endpoints.split(',').map(str::trim)).await.unwrap()).await;
        }
        other => panic!("MESHSTORE_TEST_CLUSTER={other} is not a kind of cluster; {} lists them", file!()),
    };
    with_nodes(nodes, test).await;
}

/// Runs a test with a client of these nodes, and then stops them.
pub async fn with_nodes(nodes: Nodes, test: impl AsyncFnOnce(Client)) {
    if let Some(access) = &nodes.access {
        WITH_TLS.lock().unwrap().extend(nodes.endpoints.iter().map(|address| (address.clone(), access.clone())));
    }
    test(nodes.ready().await).await;
    nodes.discard().await;
}

/// A plain gRPC connection, for calls that the client does not make. Sends a token if the cluster requires one.
pub type Wire = InterceptedService<Channel, TokenInterceptor>;

/// Adds the token to each call.
#[derive(Clone)]
pub struct TokenInterceptor(Option<Access>);

impl Interceptor for TokenInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(Access { token, .. }) = &self.0 {
            request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        }
        Ok(request)
    }
}

/// Connects to a node as another principal; `None` if the cluster does not authenticate callers.
pub async fn stranger(address: &str) -> Option<Wire> {
    let access = WITH_TLS.lock().unwrap().get(address).cloned()?;
    Some(connect(address, Some(Access { token: access.others["service/stranger"].clone(), ..access })).await)
}

/// Connects to the first node as this principal.
pub async fn wire_of(nodes: &Nodes, principal: &str) -> Wire {
    let access = nodes.access.clone().expect("the nodes have TLS");
    connect(&nodes.endpoints[0], Some(Access { token: access.others[principal].clone(), ..access })).await
}

/// Connects to a node, with TLS and a token if the cluster requires them.
pub async fn wire(address: &str) -> Wire {
    let access = WITH_TLS.lock().unwrap().get(address).cloned();
    connect(address, access).await
}

async fn connect(address: &str, access: Option<Access>) -> Wire {
    let endpoint = match &access {
        None => Channel::from_shared(format!("http://{address}")).unwrap(),
        Some(Access { ca, .. }) => Channel::from_shared(format!("https://{address}"))
            .unwrap()
            .tls_config(ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca)))
            .unwrap(),
    };
    let channel =
        if simulated::is_running() { simulated::channel(endpoint) } else { endpoint.connect().await.unwrap() };
    InterceptedService::new(channel, TokenInterceptor(access))
}
