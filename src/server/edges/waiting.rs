//! The client address of a node that waits for other nodes before it can start.
//!
//! With the port closed, such a node would look dead. So it refuses every call as `UNAVAILABLE`, which clients retry just the
//! same, and says which nodes it is waiting for. `/readyz` says the same, so callers need no credentials.

use std::{future::pending, time::Duration};

use http::{Request, Response};
use meshstore_api::{Error, error::Cause};
use meshstore_platform::Environment;
use tokio::sync::watch;
use tonic::{Status, body::Body};
use tower::{Layer as _, ServiceExt as _, service_fn};

use super::{
    Api, listener,
    web::{Web, is_grpc, refusal},
};

/// How long to wait before refusing calls. The nodes of a new cluster usually find each other within this time, and
/// then the port is opened only once.
const GRACE: Duration = Duration::from_secs(1);

/// Once `waiting` has a reason, refuses calls at `address` until the future is dropped.
pub(crate) async fn refuse_calls(
    environment: &Environment,
    address: &str,
    web: Web,
    mut waiting: watch::Receiver<Option<String>>,
) -> ! {
    if waiting.wait_for(Option::is_some).await.is_err() {
        pending::<!>().await;
    }
    tokio::time::sleep(GRACE).await;
    // If the address is taken, the node reports that when it starts to serve.
    let Ok(socket) = environment.net.listen(address).await else { pending().await };
    let unavailable = move || {
        let reason = waiting.borrow().clone().unwrap_or_else(|| "the node is starting".into());
        Status::from(Error::unavailable(Cause::Starting, reason))
    };
    let grpc_status = unavailable.clone();
    let refuse = move |_: Request<Body>| std::future::ready(Ok::<Response<Body>, !>(grpc_status().into_http()));
    let calls = web.layer(service_fn(refuse));
    let api = Api::new(service_fn(move |request: Request<Body>| {
        let calls = calls.clone();
        let status = unavailable();
        async move {
            let is_call = is_grpc(request.headers()) || request.uri().path().starts_with("/meshstore.");
            // The rest are etcd's probes and its JSON gateway.
            if is_call { calls.oneshot(request).await } else { Ok(refusal(None, &status)) }
        }
    }));
    let options = listener::Options { max_unauthenticated: listener::unauthenticated_limit(), can_hang_up: false };
    listener::serve(socket, api, options, pending::<()>()).await;
    pending().await
}
