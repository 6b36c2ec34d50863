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
        load_limits::{Bound, Pressure},
        trace::Trace,
        transaction::Belongs,
    },
    execution::permissions::Authority,
    services::{Kept, handlers},
};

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
