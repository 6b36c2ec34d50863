//! A node for the unit tests of the services. It is alone and has no network.

use std::{io, path::Path, sync::Arc, time::Duration};

use futures_util::future::{self, BoxFuture};
use hyper_util::rt::TokioIo;
use meshstore_api::{limits, model::Principal};
use meshstore_node::{Faults, Parts, Running};
use meshstore_platform::{
    Environment, Net,
    config::{Config, Flags},
    net::{Io, Listener},
};
use tempfile::TempDir;
use tonic::{
    codegen::http::Uri,
    service::Routes,
    transport::{Channel, Endpoint, Server},
};
use tower::service_fn;

use crate::{
    backup::Backups,
    execution::{audit::Trail, permissions::Authority, searches::Searches, transactions::Transactions},
    middleware::{Middleware, authorise::Authorise, load_limits::LoadLimits},
    services::{self, documents::query_stats::QueryStats, insight},
};

const CLUSTER: &str = r#"
[cluster]
name = "alone"
[storage]
reserve_mib = 64
[raft]
heartbeat_ms = 50
election_min_ms = 110
election_max_ms = 150
[[node]]
id = 1
client = "127.0.0.1:7401"
peer = "127.0.0.1:7501"
http = "127.0.0.1:7601"
"#;

/// A network that reaches no other node and accepts no connections.
struct NoNetwork;

fn unreachable_error() -> io::Error {
    io::Error::from(io::ErrorKind::NetworkUnreachable)
}

impl Net for NoNetwork {
    fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(future::ready(Ok(Box::new(Self) as _)))
    }

    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Io>> {
        Box::pin(future::ready(Err(unreachable_error())))
    }
}

impl Listener for NoNetwork {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Io>> {
        Box::pin(future::pending())
    }

    fn local_address(&self) -> io::Result<std::net::SocketAddr> {
        Err(unreachable_error())
    }
}

/// A node, and the state of its services.
pub(super) struct SingleNode {
    pub(super) running: Running,
    state: services::ServiceState,
    _directory: TempDir,
}

impl SingleNode {
    pub(super) async fn start() -> Self {
        let directory = TempDir::new().unwrap();
        let flags = Flags { data_dir: Some(directory.path().into()), ..Flags::default() };
        let config = Config::parse(CLUSTER, Path::new("(test)"), &flags).unwrap();
        let environment = Environment { net: Arc::new(NoNetwork), ..Environment::real() };
        let state = services::ServiceState {
            console_url: None,
            etcd: services::etcd::EtcdState::default(),
            transactions: Transactions::default(),
            mailbox_owners: services::MailboxOwners::default(),
            trail: Trail::new(config.cluster.audit),
            insight: insight::InsightState { queries: QueryStats::new(0, Duration::MAX), archives: None },
            backups: Backups::default(),
            searches: Searches::default(),
        };
        let parts =
            Parts { environment, observer: None, faults: Faults::default(), calls: Box::new(|_| Routes::default()) };
        let running = meshstore_node::start(parts, config).await.unwrap();
        running.node.can_be_read().await.unwrap();
        Self { running, state, _directory: directory }
    }

    /// A new connection of somebody who may do everything.
    pub(super) async fn connect(&self) -> Channel {
        self.serve(Authorise::new(None), Principal::Anonymous).await
    }

    /// A new connection of somebody who needs permissions.
    pub(super) async fn connect_as(&self, principal: Principal) -> Channel {
        let authority = Arc::new(Authority::new(self.running.node.clone()));
        self.serve(Authorise::new(Some(authority)), principal).await
    }

    async fn serve(&self, authorise: Authorise, principal: Principal) -> Channel {
        let load_limits = LoadLimits::new(limits::CALLS_PER_PRINCIPAL);
        let handlers = services::handlers(&Arc::new(self.running.node.clone()), self.state.clone(), authorise.clone());
        let routes = Arc::new(Middleware { authorise, ..Middleware::plain(load_limits, handlers) }).routes(principal);
        let (client_io, server_io) = tokio::io::duplex(1 << 16);
        let server = Server::builder().add_routes(routes);
        tokio::spawn(server.serve_with_incoming(tokio_stream::iter([Ok::<_, io::Error>(server_io)])));
        let mut client_io = Some(client_io);
        let connector =
            service_fn(move |_: Uri| future::ready(client_io.take().map(TokioIo::new).ok_or_else(unreachable_error)));
        Endpoint::from_static("http://node").connect_with_connector(connector).await.unwrap()
    }
}
