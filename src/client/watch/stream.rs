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
        call::{attempt_time, of_address},
        endpoints::Endpoint,
        liveness::{Life, Work},
    },
};

/// An open stream from one node.
pub(super) struct Stream {
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) messages: Streaming<v1::WatchResponse>,
    pub(super) since: Instant,
    /// When the last message arrived.
    pub(super) heard: Instant,
    /// Reserves the watch's place on its connection.
    _place: Arc<()>,
}

/// A stream that is being opened. It is kept in the watch, so it goes on even if the future that waited for it was dropped.
pub(super) type Opening = Pin<Box<dyn Future<Output = Result<Stream, (Arc<Endpoint>, Error)>> + Send>>;

/// Opens a stream after `failures` failed attempts, of which `late` ran out of time. Gives up when the node has shown no sign
/// of life for as long as the timeout of a call's attempt would be then.
pub(super) async fn open(
    client: Client,
    endpoint: Arc<Endpoint>,
    request: WatchRequest,
    (failures, late): (u32, u32),
) -> Result<Stream, (Arc<Endpoint>, Error)> {
    if failures > 0 {
        tokio::time::sleep(client.shared.jitter.backoff(failures)).await;
    }
    match begin(&client, &endpoint, request, attempt_time(client.deadline, late).min(client.deadline)).await {
        Ok(stream) => Ok(stream),
        Err(error) => Err((Arc::clone(&endpoint), of_address(error, &endpoint.address))),
    }
}

async fn begin(client: &Client, endpoint: &Arc<Endpoint>, request: WatchRequest, time: Duration) -> Result<Stream> {
    let least = match request.start {
        Start::After(revision) => revision,
        Start::Now | Start::Current => 0,
    };
    // No timeout header: it would limit the whole stream, not only its opening.
    let request = client.request(v1::WatchRequest::from(request), &client.shared.names.trace());
    let (channel, place) = endpoint.watching();
    let mut watches = WatchClient::new(channel).max_decoding_message_size(limits::PEER_DECODE_BYTES);
    let line = endpoint.line()?;
    let began = Instant::now();
    let life = Life { client, line: &line, work: Work::Read { least } };
    match timeout(client.deadline, life.wait_for(watches.watch(request), time)).await.ok().flatten() {
        Some(Ok(answer)) => {
            endpoint.answered();
            let messages = answer.into_inner();
            let since = Instant::now();
            Ok(Stream { endpoint: Arc::clone(endpoint), messages, since, heard: since, _place: place })
        }
        Some(Err(status)) => {
            // A status without a source was sent by the node, so the node is alive.
            if status.source().is_some() {
                endpoint.failed();
            }
            Err(error_from_status(&status))
        }
        None => {
            endpoint.failed();
            Err(Error::Unknown(format!("it did not answer within {} ms", began.elapsed().as_millis())))
        }
    }
}
