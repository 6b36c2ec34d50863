//! The clusters that the cases run against. To add a kind, add a variant of [`Kind`], an arm in [`with_cluster`], and a test in
//! `main.rs`; the cases do not change.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use meshstore::Client;
use meshstore_test_support::nodes::{Access, Nodes};
use tonic::{
    Request, Status,
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Certificate, Channel, ClientTlsConfig},
};

/// Credentials for the nodes of this process that use TLS, by address.
static WITH_TLS: Mutex<BTreeMap<String, Access>> = Mutex::new(BTreeMap::new());

/// Lifetimes for something that must be used before it expires. A case tries the next one if a busy machine was too slow.
pub const GROWING_TTLS: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(5), Duration::from_secs(25)];

/// A kind of cluster.
pub enum Kind {
    /// A running cluster, by its comma-separated endpoints.
    Running(String),
    /// Nodes in this process: their number, and the storage engine.
    Embedded(usize, &'static str),
    /// Like `Embedded`, with TLS for peers and clients, and tokens for clients.
    EmbeddedTls(usize, &'static str),
}

/// Starts a cluster, runs the cases with a client of it, and stops it.
pub async fn with_cluster<F: Future<Output = ()>>(kind: Kind, run: impl FnOnce(Client) -> F) {
    match kind {
        Kind::Running(endpoints) => {
            run(Client::connect(endpoints.split(',').map(str::trim)).await.expect("the cluster answers")).await;
        }
        Kind::Embedded(count, engine) => run_on(Nodes::start(count, engine).await, run).await,
        Kind::EmbeddedTls(count, engine) => {
            let nodes = Nodes::start_with_tls(count, engine).await;
            let access = nodes.access.clone().unwrap();
            WITH_TLS.lock().unwrap().extend(nodes.endpoints.iter().map(|address| (address.clone(), access.clone())));
            run_on(nodes, run).await;
        }
    }
}

async fn run_on<F: Future<Output = ()>>(nodes: Nodes, run: impl FnOnce(Client) -> F) {
    run(nodes.client().connect().await.expect("the cluster answers")).await;
    nodes.stop().await;
}

/// A plain gRPC connection, for calls that the client does not make. Sends a token if the cluster requires one.
pub type Wire = InterceptedService<Channel, Introduction>;

/// Adds the token to each call.
#[derive(Clone)]
pub struct Introduction(Option<Access>);

impl Interceptor for Introduction {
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
    let channel = match &access {
        None => Channel::from_shared(format!("http://{address}")).unwrap(),
        Some(Access { ca, .. }) => Channel::from_shared(format!("https://{address}"))
            .unwrap()
            .tls_config(ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca)))
            .unwrap(),
    };
    InterceptedService::new(channel.connect().await.unwrap(), Introduction(access))
}
