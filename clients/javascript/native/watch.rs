//! A watch of the Rust client, as a sequence of encoded `WatchResponse` messages.

use meshstore_api::{Error, Result, model::watch::WatchMessage, proto::v1};
use meshstore_client::{Event, Watch, WatchBuilder};
use napi::bindgen_prelude::{Buffer, Either};
use napi_derive::napi;
use prost::Message as _;
use tokio::sync::{Mutex, watch};

use crate::{Refusal, value_or_refusal};

/// A watch. It starts at the first [`next`](Self::next).
#[napi]
pub struct Watcher {
    settings: WatchBuilder,
    running: Mutex<Option<Watch>>,
    closed: watch::Sender<bool>,
}

#[napi]
impl Watcher {
    /// Waits for the next message; `None` once the watch is closed.
    #[napi]
    pub async fn next(&self) -> Either<Option<Buffer>, Refusal> {
        let mut closed = self.closed.subscribe();
        let encoded = |message| Some(v1::WatchResponse::from(message).encode_to_vec().into());
        tokio::select! {
            biased;
            _ = closed.wait_for(|closed| *closed) => Either::A(None),
            message = self.next_message() => value_or_refusal(message.map(encoded)),
        }
    }

    /// Ends the watch, including any pending [`next`](Self::next).
    #[napi]
    pub async fn close(&self) {
        self.closed.send_replace(true);
        self.running.lock().await.take();
    }
}

impl Watcher {
    pub(crate) fn new(settings: WatchBuilder) -> Self {
        Self { settings, running: Mutex::default(), closed: watch::Sender::new(false) }
    }

    async fn next_message(&self) -> Result<WatchMessage> {
        let mut running = self.running.lock().await;
        let Some(watch) = running.as_mut() else {
            let watch = running.insert(self.settings.clone().start().await?);
            return Ok(WatchMessage::Started { node_id: 0, revision: watch.revision() });
        };
        Ok(match watch.next().await? {
            Event::Content { revision, records } => WatchMessage::Content { revision, records, last: false },
            Event::Current { revision } => WatchMessage::Content { revision, records: Vec::new(), last: true },
            Event::Changes { revision, changes, .. } => WatchMessage::Changes { revision, changes, more: false },
            // After a complete reset the differences follow as changes, so the caller misses nothing.
            Event::Progress { revision } | Event::Reset { after: revision, complete: true } => {
                WatchMessage::Progress { revision, age_ms: 0 }
            }
            Event::Reset { after, complete: false } => {
                return Err(Error::NoLongerCovered { revision: after, oldest: watch.revision() });
            }
        })
    }
}
