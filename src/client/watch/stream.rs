//! Opens the stream through which a node sends the events of a watch, and decides when to give up on it.

use std::{error::Error as _, pin::Pin, sync::Arc, time::Duration};

use meshstore_api::{
    Error, Result, limits,
    model::watch::{Start, WatchRequest},
    proto::{
        error_from_status,
        v1::{self, watch_client::WatchClient},
    },
};
use tokio::time::{Instant, timeout};
use tonic::Streaming;

use crate::{
    Client,
    transport::{
        call::{attempt_timeout, with_address},
        endpoints::Endpoint,
        liveness::{LivenessProbe, Work},
        pool::WatchChannel,
    },
};

/// An open stream from one node.
pub(super) struct Stream {
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) messages: Streaming<v1::WatchResponse>,
    pub(super) opened_at: Instant,
    /// When the last message arrived.
    pub(super) last_message_at: Instant,
    /// Reserves the watch's slot on its connection.
    _slot: Arc<()>,
}

/// Why a stream could not be opened at an endpoint.
pub(super) struct OpenError {
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) error: Error,
}

/// A stream being opened. It is kept in the watch, so it continues even if the future that waited for it was dropped.
pub(super) type Opening = Pin<Box<dyn Future<Output = Result<Stream, OpenError>> + Send>>;

/// Opens a stream after `failures` failed attempts, of which `timeouts` ran out of time. Gives up if the node fails its
/// liveness probe within the attempt timeout, which grows with `timeouts` as it does for a call.
pub(super) async fn open(
    client: Client,
    endpoint: Arc<Endpoint>,
    request: WatchRequest,
    failures: u32,
    timeouts: u32,
) -> Result<Stream, OpenError> {
    if failures > 0 {
        tokio::time::sleep(client.shared.jitter.backoff(failures)).await;
    }
    let started_at = Instant::now();
    match connect(&client, &endpoint, request, attempt_timeout(client.deadline, timeouts).min(client.deadline)).await {
        Ok(stream) => Ok(stream),
        Err(error) => fail(client, endpoint, error, started_at).await,
    }
}

/// Ends an [`Opening`] with a stream's error. The error is made retryable if the credentials were just rotated.
pub(super) async fn fail(
    client: Client,
    endpoint: Arc<Endpoint>,
    error: Error,
    opened_at: Instant,
) -> Result<Stream, OpenError> {
    let error = client.retryable_if_rotated(with_address(error, &endpoint.address), opened_at).await;
    Err(OpenError { endpoint, error })
}

async fn connect(
    client: &Client,
    endpoint: &Arc<Endpoint>,
    request: WatchRequest,
    probe_timeout: Duration,
) -> Result<Stream> {
    let min_revision = match request.start {
        Start::After(revision) => revision,
        Start::Now | Start::Current => 0,
    };
    // No timeout header: it would limit the whole stream, not only its opening.
    let request = client.new_request(v1::WatchRequest::from(request), &client.shared.trace_ids.trace());
    let WatchChannel { channel, slot } = endpoint.pool.watch_channel()?;
    let mut watches = WatchClient::new(channel).max_decoding_message_size(limits::PEER_DECODE_BYTES);
    let connection = endpoint.pool.connection()?;
    let started_at = Instant::now();
    let probe = LivenessProbe { client, connection: &connection, work: Work::Read { min_revision } };
    match timeout(client.deadline, probe.wait_for(watches.watch(request), probe_timeout)).await.ok().flatten() {
        Some(Ok(response)) => {
            endpoint.record_success();
            let messages = response.into_inner();
            let last_message_at = Instant::now();
            Ok(Stream { endpoint: Arc::clone(endpoint), messages, opened_at: started_at, last_message_at, _slot: slot })
        }
        Some(Err(status)) => {
            // A status without a source was sent by the node, so the node is alive.
            if status.source().is_some() {
                endpoint.record_failure();
            }
            let error = error_from_status(&status);
            endpoint.pool.reconnect_if_refused(&error, started_at);
            Err(error)
        }
        None => {
            endpoint.record_failure();
            Err(Error::Unknown(format!("it did not respond within {} ms", started_at.elapsed().as_millis())))
        }
    }
}
