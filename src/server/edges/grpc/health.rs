//! gRPC's own health service (`grpc.health.v1.Health`), for load balancers and probes that speak gRPC instead of HTTP. For the
//! whole node (the empty name) and for each of its services, it reports the same as `/readyz`. Everybody may call it.

use std::time::Duration;

use meshstore_node::Node;
use tonic_health::{
    ServingStatus,
    pb::health_server::{Health, HealthServer},
    server::HealthReporter,
};

use crate::protocol::methods;

/// Longest request, which holds the name of a service.
const MAX_REQUEST_BYTES: usize = 1 << 10;
/// How often the node is checked, and so the longest delay until watchers learn of a change.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The service, and a future that updates it for as long as it is polled.
pub fn service(node: Node) -> (HealthServer<impl Health>, impl Future<Output = ()> + Send) {
    let (reporter, server) = tonic_health::server::health_reporter();
    let update = async move {
        loop {
            let ready = node.check_ready().is_ok();
            set_status(&reporter, if ready { ServingStatus::Serving } else { ServingStatus::NotServing }).await;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };
    // Unauthenticated callers can use this service, so requests must be small.
    (server.max_decoding_message_size(MAX_REQUEST_BYTES), update)
}

async fn set_status(reporter: &HealthReporter, status: ServingStatus) {
    for service in std::iter::once("").chain(methods::services()) {
        // Watchers are notified only of changes.
        reporter.set_service_status(service, status).await;
    }
}
