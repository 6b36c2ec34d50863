//! Assembles the handlers of a node, for separate, multiplexed and forwarded calls.

use std::{convert::Infallible, sync::Arc};

use futures_util::StreamExt as _;
use meshstore_api::{
    limits,
    proto::v1::calls_server::{Calls as _, CallsServer},
};
use meshstore_node::Node;
use tonic::{body::Body, service::Routes};
use tower::util::BoxCloneSyncService;

use super::{
    audit,
    auth::Authorise,
    cluster, consensus_log, documents, etcd,
    forward::AcceptForwarded,
    handlers::Handlers,
    insight, kv, large, lease,
    load_limits::{Bound, Pressure},
    lock, mesh, migrations, multiplex, policy, registry, session, topology,
    trace::Trace,
    transaction::Belongs,
    watch,
};
use crate::{
    backup::Backups,
    operations::{audit::Trail, permissions::Authority, searches::Searches, transactions::Transactions},
};

/// The checks and services of the client listener, for an edge that calls them from within the node.
pub(crate) type Api = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Infallible>;

/// State that the services share, however they are reached. Cheap to clone.
#[derive(Clone)]
pub struct Kept {
    /// The open transactions.
    pub transactions: Transactions,
    /// Records calls for the audit trail.
    pub trail: Trail,
    /// Statistics of queries, and the archives.
    pub insight: insight::Kept,
    /// The results of scheduled backups.
    pub backups: Backups,
    /// Schedules searches.
    pub searches: Searches,
    /// The URL of the console of this node, if it serves one.
    pub console_url: Option<String>,
    /// What the calls of etcd's API share.
    pub etcd: etcd::Kept,
}

/// Creates the handlers of all calls.
pub fn handlers(node: &Arc<Node>, kept: Kept) -> Handlers {
    let Kept { transactions, trail, insight, backups, searches, console_url, etcd } = kept;
    let node = || Arc::clone(node);
    let searches = || searches.clone();
    let auditor = audit::Auditor::new(node(), trail);
    let broker = documents::Broker::new(node(), searches(), insight.queries.clone());
    let mut handlers = Handlers::default();
    handlers.mesh(&Arc::new(mesh::Mesh::new(node(), large::Uploads::new(node()))));
    let storage = kv::Storage::new(node(), transactions, searches());
    let audits_etcd = etcd.is_audited;
    match audits_etcd {
        true => handlers.storage(&auditor.audited(storage)),
        false => handlers.storage(&Arc::new(storage)),
    }
    handlers.topology(&Arc::new(topology::Topology::new(node())));
    handlers.broker(&auditor.audited(broker));
    handlers.registry(&auditor.audited(registry::Registry::new(node(), searches())));
    handlers.migrations(&auditor.audited(migrations::Migrations(node())));
    handlers.insight(&auditor.audited(insight::Insight::new(node(), searches(), insight)));
    handlers.policy(&auditor.audited(policy::Policy::new(node())));
    handlers.audit(&Arc::new(audit::Audit::new(node(), searches())));
    handlers.lease(&Arc::new(lease::Lease::new(node())));
    handlers.lock(&Arc::new(lock::Lock::new(node())));
    etcd::enter(&mut handlers, node(), auditor.clone(), etcd);
    handlers.watch(&Arc::new(watch::Watch { node: node(), auditor, audits_etcd }));
    handlers.consensus_log(&Arc::new(consensus_log::ConsensusLog::new(node())));
    handlers.session(&Arc::new(session::Session::new(node())));
    handlers.cluster(&Arc::new(cluster::Cluster::new(node(), backups, console_url)));
    handlers
}

/// Adds the stream of multiplexed calls, which go to `handlers`.
pub(crate) fn with_multiplexed(
    routes: Routes,
    handlers: multiplex::Handlers,
    drain: tokio::sync::watch::Receiver<bool>,
) -> Routes {
    let mut stream = Handlers::default();
    stream.exchange(
        multiplex::PATH,
        &Arc::new(multiplex::Multiplex::new(handlers, drain)),
        |calls, request| async move { Ok(calls.multiplex(request).await?.map(|answers| answers.boxed())) },
    );
    Routes::from(routes.into_axum_router().route_service(multiplex::PATH, stream))
}

/// The same stream as a service for a server of tonic.
pub fn multiplexed(
    handlers: multiplex::Handlers,
    drain: tokio::sync::watch::Receiver<bool>,
) -> CallsServer<multiplex::Multiplex> {
    CallsServer::new(multiplex::Multiplex::new(handlers, drain))
        .max_decoding_message_size(limits::CLIENT_DECODE_BYTES)
        .max_encoding_message_size(limits::PEER_DECODE_BYTES)
}

/// The services for the peer listener, which serve calls that other nodes forward.
pub fn forwarded_routes(node: &Arc<Node>, kept: Kept, authority: Option<Arc<Authority>>) -> Routes {
    forwarded_routes_within(node, kept, authority, &Arc::new(Pressure::new(limits::CALLS_PER_PRINCIPAL)))
}

/// The same within the limits of the node's other calls.
pub(crate) fn forwarded_routes_within(
    node: &Arc<Node>,
    kept: Kept,
    authority: Option<Arc<Authority>>,
    pressure: &Arc<Pressure>,
) -> Routes {
    let transactions = kept.transactions.clone();
    let routes = handlers(node, kept).routes().into_axum_router();
    let routes = routes.layer(Belongs::to(transactions)).layer(Trace).layer(Bound(Arc::clone(pressure)));
    Routes::from(routes.layer(Authorise::new(authority)).layer(AcceptForwarded))
}
