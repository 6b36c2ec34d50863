//! The control API of a supervisor: one POST of JSON to a port of 127.0.0.1.
//!
//! It uses HTTP so that the console can call it, even while every node is down. Each request must carry a random key,
//! which is stored in a file that only the supervisor's user can read, and in the console's URL. Other users and web
//! pages can reach the port, but can do nothing without the key.

use std::{path::Path, sync::Arc, time::Duration};

use axum::{
    Json, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, State},
    http::{StatusCode, header::ACCESS_CONTROL_ALLOW_ORIGIN},
    response::{IntoResponse as _, Response},
    routing::post,
};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

use crate::{Error, Reply, Request, Result, channel, cluster::Supervisor, directory::Announcement};

const MAX_REQUEST_BYTES: usize = 16 << 10;
/// The client's request timeout, longer than any wait in the supervisor.
const TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Deserialize, Serialize)]
struct Envelope {
    key: String,
    request: Request,
}

/// Sends a request to the supervisor of the cluster in `directory`, or else of the user's only cluster. After [`Request::Stop`]
/// it waits until the supervisor has exited.
pub async fn ask(directory: Option<&Path>, request: Request) -> Result<Reply> {
    let announcement = Announcement::find(directory)?;
    let contact = &announcement.contact;
    let no_response = |error| Error::Failed(format!("the supervisor at {} has not responded: {error}", contact.url));
    let is_stop = matches!(request, Request::Stop);
    meshstore_api::tls::install_provider();
    let client =
        reqwest::Client::builder().no_proxy().tls_certs_only([]).timeout(TIMEOUT).build().map_err(no_response)?;
    let body = channel::line(&Envelope { key: contact.key.clone(), request });
    if body.len() > MAX_REQUEST_BYTES {
        return Err(Error::Invalid(format!("the arguments are longer than {} KiB", MAX_REQUEST_BYTES >> 10)));
    }
    let response = client.post(&contact.url).body(body).send().await.map_err(no_response)?;
    let is_success = response.status().is_success();
    let body = response.bytes().await.map_err(no_response)?;
    let unreadable =
        |error| Error::Failed(format!("the supervisor's response cannot be read ({error}); is it of another version?"));
    if !is_success {
        return Err(serde_json::from_slice(&body).map_err(unreadable)?);
    }
    // The supervisor responds before it cleans up. Only the release of its lock shows that it has finished.
    while is_stop && announcement.is_live() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    serde_json::from_slice(&body).map_err(unreadable)
}

/// Serves requests until `stop` resolves, and then finishes those in flight.
pub(crate) async fn serve(
    listener: TcpListener,
    supervisor: Arc<Supervisor>,
    stop: impl Future<Output = ()> + Send + 'static,
) {
    let router = Router::new().route("/", post(handle_request)).layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES));
    // `axum::serve` never fails: it retries after accept errors.
    let _ = axum::serve(listener, router.with_state(supervisor)).with_graceful_shutdown(stop).await;
}

async fn handle_request(State(supervisor): State<Arc<Supervisor>>, body: Bytes) -> Response {
    let refuse = |code: StatusCode, error: Error| (code, Json(error)).into_response();
    let response = match serde_json::from_slice(&body) {
        Err(error) => refuse(StatusCode::BAD_REQUEST, Error::Invalid(format!("the request cannot be read: {error}"))),
        Ok(Envelope { key, .. }) if !is_same_secret(&key, &supervisor.key) => {
            let advice =
                "the key is not this cluster's; open the console at the address that `meshstore dev status` prints";
            refuse(StatusCode::FORBIDDEN, Error::Invalid(advice.into()))
        }
        // Runs in its own task, so that a client disconnect cannot cancel a request halfway.
        Ok(Envelope { request, .. }) => match tokio::spawn(supervisor.handle(request)).await {
            Ok(Ok(reply)) => Json(reply).into_response(),
            Ok(Err(error)) => refuse(StatusCode::CONFLICT, error),
            Err(error) => refuse(StatusCode::INTERNAL_SERVER_ERROR, Error::Failed(error.to_string())),
        },
    };
    ([(ACCESS_CONTROL_ALLOW_ORIGIN, "*")], response).into_response()
}

/// Compares two secrets in constant time.
fn is_same_secret(one: &str, other: &str) -> bool {
    one.len() == other.len() && one.bytes().zip(other.bytes()).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
}
