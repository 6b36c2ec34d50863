//! Plain gRPC: the routes of the peer listener, and the standard services for [`health`] and [`reflection`].

pub mod health;
pub mod reflection;

use std::sync::Arc;

use meshstore_api::limits;
use meshstore_node::Node;
use tonic::service::Routes;

use crate::{
    door::{
        authorise::Authorise,
        forward::AcceptForwarded,
        load_limits::{LimitLayer, LoadLimits},
        trace::Trace,
        transaction::TransactionLayer,
    },
    execution::permissions::Authority,
    services::{ServiceState, handlers},
};

/// The services for the peer listener, which serve calls that other nodes forward.
pub fn forwarded_routes(node: &Arc<Node>, state: ServiceState, authority: Option<Arc<Authority>>) -> Routes {
    limited_forwarded_routes(node, state, authority, &Arc::new(LoadLimits::new(limits::CALLS_PER_PRINCIPAL)))
}

/// The routes for forwarded calls, which share their limits with the node's other calls.
pub(crate) fn limited_forwarded_routes(
    node: &Arc<Node>,
    state: ServiceState,
    authority: Option<Arc<Authority>>,
    load_limits: &Arc<LoadLimits>,
) -> Routes {
    let transactions = state.transactions.clone();
    let routes = handlers(node, state).routes().into_axum_router();
    let routes =
        routes.layer(TransactionLayer::new(transactions)).layer(Trace).layer(LimitLayer(Arc::clone(load_limits)));
    Routes::from(routes.layer(Authorise::new(authority)).layer(AcceptForwarded))
}
