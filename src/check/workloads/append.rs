//! Transactions that read lists and append to them. There are two workloads: one uses transactions that the client keeps until it
//! commits, the other transactions that the leader holds open. The lists are stored as state (or values of a namespace),
//! configuration and routes. Half of the first kind are read by listing keys, which also tests the guards on ranges.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result};
use meshstore_client::{Client, InteractiveTransaction, Isolation, KeyFilter, OpenTransaction, Set, Value};
use rand::Rng;

use super::{Seat, Workload};
use crate::{
    export::{self, Export},
    history::{
        Recorded, Recorder, Verdict,
        append::{self, Action, Call, Reply},
    },
};

/// Lists in use at a time.
const LIVE: u64 = 3;
/// Transactions on them until new lists replace them, which keeps the checker's work small.
const TRANSACTIONS: u64 = 150;

#[derive(Default)]
pub(super) struct Append {
    /// Whether the leader holds the transactions open.
    interactive: bool,
    recorder: Recorder<Call, Reply>,
    begun: AtomicU64,
    elements: AtomicU64,
}

fn name(key: u64) -> String {
    format!("append/{key:08}")
}

/// Namespace for the lists of interactive transactions. The client's own transactions cannot read namespaces.
const NAMESPACE: &str = "append";

/// An open transaction: buffered in the client, or held by the leader.
enum Open {
    Buffered(OpenTransaction),
    Interactive(InteractiveTransaction),
}

impl Open {
    async fn get(&self, key: u64) -> Result<Vec<u64>> {
        match self {
            Self::Buffered(open) => get(open, key).await,
            Self::Interactive(open) => match get_interactive(open, key).await {
                Err(Error::NotFound { .. }) => Ok(Vec::new()),
                found => found,
            },
        }
    }

    async fn put(&self, key: u64, list: &[u64]) -> Result<()> {
        match self {
            Self::Buffered(open) => put(open, key, list),
            Self::Interactive(open) => put_interactive(open, key, list).await,
        }
    }

    async fn commit(self) -> Result<()> {
        match self {
            Self::Buffered(open) => open.commit().await.map(drop),
            Self::Interactive(open) => open.commit().await.map(drop),
        }
    }
}

/// The two workloads use different keys, so that they do not disturb each other.
fn interactive_name(key: u64) -> String {
    format!("held/{key:08}")
}

async fn get_interactive(open: &InteractiveTransaction, key: u64) -> Result<Vec<u64>> {
    let name = interactive_name(key);
    let values = open.kv(NAMESPACE);
    match key % LIVE {
        0 if (key / LIVE).is_multiple_of(2) => {
            let listed = values.list(KeyFilter { pattern: name.clone(), ..KeyFilter::default() }).await?;
            if listed.items.is_empty() { Ok(Vec::new()) } else { values.get(&name).await?.value.parse() }
        }
        0 => values.get(&name).await?.value.parse(),
        1 => open.config().get(&name).await?.value.parse(),
        _ => open.routes().get(&name).await?.value.parse(),
    }
}

async fn put_interactive(open: &InteractiveTransaction, key: u64, list: &[u64]) -> Result<()> {
    let name = interactive_name(key);
    match key % LIVE {
        0 => open.kv(NAMESPACE).set(Set::new(name, Value::json(list)?)).await.map(drop),
        1 => open.config().save(&name, list).await.map(drop),
        _ => open.routes().save(&name, list).await.map(drop),
    }
}

async fn get(open: &OpenTransaction, key: u64) -> Result<Vec<u64>> {
    let name = name(key);
    let written = "a list that was written";
    let list = match key % LIVE {
        0 if (key / LIVE).is_multiple_of(2) => {
            let listed = open.list_state(&name).await?;
            listed.first().map(|(_, list)| serde_json::from_slice(list).expect(written))
        }
        0 => open.get_state(&name).await?.map(|list| serde_json::from_slice(&list).expect(written)),
        1 => open.get_config(&name).await?.map(|list| list.parse().expect(written)),
        _ => open.get_route(&name).await?.map(|list| list.parse().expect(written)),
    };
    Ok(list.unwrap_or_default())
}

fn put(open: &OpenTransaction, key: u64, list: &[u64]) -> Result<()> {
    match key % LIVE {
        0 => open.put_state(&name(key), serde_json::to_vec(list).expect("numbers")),
        1 => open.save_config(&name(key), list),
        _ => open.save_route(&name(key), list),
    }
}

/// Runs one transaction. `None`: it was aborted because of a conflict.
async fn perform(client: &Client, interactive: bool, actions: &[Action]) -> Result<Option<Reply>> {
    let run = async {
        let open = match interactive {
            true => Open::Interactive(client.begin_interactive(Isolation::Serializable).await?),
            false => Open::Buffered(client.begin()),
        };
        let mut reply = Vec::new();
        for action in actions {
            match action {
                Action::Read { key } => reply.push(Some(open.get(*key).await?)),
                Action::Append { key, element } => {
                    let mut list = open.get(*key).await?;
                    list.push(*element);
                    open.put(*key, &list).await?;
                    reply.push(None);
                }
            }
        }
        open.commit().await?;
        Ok(reply)
    };
    match run.await {
        Ok(reply) => Ok(Some(reply)),
        Err(Error::Conflict(_) | Error::ViewTooOld { .. } | Error::TransactionAborted(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

impl Append {
    /// The workload with transactions that the leader holds open.
    pub(super) fn interactive() -> Self {
        Self { interactive: true, ..Self::default() }
    }

    async fn transact(&self, seat: &Seat, actions: Call) -> Option<Reply> {
        let client = seat.client.clone();
        let run = perform(&client, self.interactive, &actions);
        seat.record(&self.recorder, actions.clone(), run).await
    }

    fn generation(&self) -> u64 {
        self.begun.load(Ordering::SeqCst) / TRANSACTIONS
    }
}

impl Workload for Append {
    fn name(&self) -> &'static str {
        if self.interactive { "held" } else { "append" }
    }

    fn work(self: Arc<Self>, mut seat: Seat) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while seat.next().await {
                let generation = self.generation();
                self.begun.fetch_add(1, Ordering::SeqCst);
                let actions = (0..seat.rng.random_range(1..=4))
                    .map(|_| {
                        let key = generation * LIVE + seat.rng.random_range(0..LIVE);
                        match seat.rng.random_bool(0.5) {
                            true => Action::Append { key, element: self.elements.fetch_add(1, Ordering::SeqCst) },
                            false => Action::Read { key },
                        }
                    })
                    .collect();
                self.transact(&seat, actions).await;
            }
        })
    }

    fn conclude(self: Arc<Self>, seat: Seat) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            for generation in 0..=self.generation() {
                let keys = generation * LIVE..(generation + 1) * LIVE;
                let actions: Call = keys.map(|key| Action::Read { key }).collect();
                while self.transact(&seat, actions.clone()).await.is_none() {}
            }
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        append::check(&self.recorder.history())
    }

    fn exports(&self) -> Vec<Export> {
        vec![export::elle(self.name(), &self.recorder.history())]
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
