//! Messages: each stored once, listed by every index, and read by its id. A few are too large for a single request.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result};
use meshstore_client::{self as client, MessageFilter, PageRequest, Stored};
use rand::RngExt;

use super::{Worker, Workload, number};
use crate::history::{
    Recorded, Recorder, Verdict,
    messages::{self, Call, Filter, Listed, Message, Reply, text},
};

const NODES: u64 = 4;
/// The prefix of this workload's ids. No other workload uses it.
const ID_PREFIX: &str = "m";
/// One in this many messages is large.
const LARGE_EVERY: u64 = 200;
/// Approximate size of a large message in bytes: above the size limit of a value.
const LARGE_BYTES: usize = 1_100_000;

#[derive(Default)]
pub(super) struct Messages {
    recorder: Recorder<Call, Reply>,
    next: AtomicU64,
}

fn is_large(id: u64) -> bool {
    id % LARGE_EVERY == LARGE_EVERY / 2
}

fn name(id: u64) -> String {
    format!("{ID_PREFIX}{id:08}")
}

/// The content stored under an id.
fn content(id: u64, large: bool) -> Bytes {
    let text = text(id);
    if large { text.repeat(LARGE_BYTES / text.len()).into() } else { text.into() }
}

fn listed(stored: &Stored<client::Message>) -> Listed {
    let client::Message { id, from, to, content: listed_content, timestamp, large, .. } = &stored.value;
    let number = |name: &str| number(name.trim_start_matches(char::is_alphabetic).as_bytes());
    let message = Message { id: number(id), from: number(from), to: number(to), timestamp: *timestamp };
    let expected = content(message.id, large.is_some() || listed_content.len() >= LARGE_BYTES / 2);
    let is_intact = match large {
        // A list omits large contents, and shows their size and checksum instead.
        Some(large) => {
            listed_content.is_empty()
                && (large.size, large.crc32c) == (expected.len() as u64, crc32c::crc32c(&expected))
        }
        None => *listed_content == expected,
    };
    Listed { message, revision: stored.mod_revision, version: stored.version, whole: is_intact }
}

impl Messages {
    async fn store(&self, worker: &mut Worker) {
        let message = Message {
            id: self.next.fetch_add(1, Ordering::SeqCst),
            from: worker.rng.random_range(0..NODES),
            to: worker.rng.random_range(0..NODES),
            timestamp: worker.rng.random_range(-50..50),
        };
        let large = is_large(message.id);
        let stored = client::Message {
            id: name(message.id),
            from: format!("n{}", message.from),
            to: format!("n{}", message.to),
            content: content(message.id, large),
            timestamp: message.timestamp,
            ..client::Message::default()
        };
        let messages = worker.client.messages();
        let store = async {
            let written = if large { messages.store_large(stored).await } else { messages.store(stored).await };
            written.map(|written| Some(Reply::Stored { revision: written.revision }))
        };
        worker.record(&self.recorder, Call::Store(message), store).await;
    }

    /// Reads a message whose store has at least begun, if there is any; half of the time a large one.
    async fn get(&self, worker: &mut Worker) {
        let started = self.next.load(Ordering::SeqCst);
        if started == 0 {
            return;
        }
        let mut id = worker.rng.random_range(0..started);
        if worker.rng.random_bool(0.5) {
            id = (id - id % LARGE_EVERY + LARGE_EVERY / 2).min(started - 1);
        }
        let messages = worker.client.messages();
        let get = async {
            match messages.get_large(&name(id)).await {
                Ok(stored) => Ok(Some(Reply::Got(Some(listed(&stored))))),
                Err(Error::NotFound { .. }) => Ok(Some(Reply::Got(None))),
                Err(error) => Err(error),
            }
        };
        worker.record(&self.recorder, Call::Get(id), get).await;
    }

    async fn list(&self, worker: &Worker, filter: Filter) -> Option<Reply> {
        let messages = worker.client.messages();
        let name = |node: Option<u64>| node.map(|node| format!("n{node}"));
        let message_filter = MessageFilter { from: name(filter.from), to: name(filter.to), ..MessageFilter::default() };
        let list = async {
            let mut all = Vec::new();
            let mut page = PageRequest { limit: 1_000, cursor: String::new() };
            loop {
                let next = messages.list(message_filter.clone(), page).await?;
                // Other workloads store messages, too.
                let own_messages = next.items.iter().filter(|stored| stored.value.id.starts_with(ID_PREFIX));
                all.extend(own_messages.map(listed));
                if next.next_cursor.is_empty() {
                    return Ok(Some(Reply::Listed { revision: next.revision, listed: all }));
                }
                page = PageRequest { limit: 1_000, cursor: next.next_cursor };
            }
        };
        worker.record(&self.recorder, Call::List(filter), list).await
    }
}

impl Workload for Messages {
    fn name(&self) -> &'static str {
        "messages"
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                match worker.rng.random_range(0..20) {
                    0..=16 => self.store(&mut worker).await,
                    17 => self.get(&mut worker).await,
                    _ => {
                        let mut node = || worker.rng.random_bool(0.5).then(|| worker.rng.random_range(0..NODES));
                        let filter = Filter { from: node(), to: node() };
                        self.list(&worker, filter).await;
                    }
                }
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let node = || (0..NODES).map(Some).chain([None]);
            for filter in node().flat_map(|from| node().map(move |to| Filter { from, to })) {
                while self.list(&worker, filter).await.is_none() {}
            }
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        messages::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
