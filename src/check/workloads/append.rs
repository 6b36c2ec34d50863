//! Transactions that read lists and append to them. There are three workloads, one for each [`Kind`] of transaction. In
//! the first two, lists are stored as state (or values of a namespace), configuration and routes; some are read by
//! listing keys, which also tests the guards on ranges. In the third, each element is a document, so that every append
//! is a phantom for the readers of its list.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result};
use meshstore_client::{
    Broker, Client, Declaration, Document, Documents, IndexSpec, InteractiveTransaction, Isolation, KeyFilter,
    OpenTransaction, Set, SortField, Value,
};
use rand::RngExt;
use serde_json::{Value as Json, json};

use super::{Worker, Workload};
use crate::{
    export::{self, Export},
    history::{
        Recorded, Recorder, Verdict,
        append::{self, Action, Call, Reply},
    },
};

/// Lists in use at a time.
const LIVE_LISTS: u64 = 3;
/// The number of transactions after which the live lists are replaced by new ones, which keeps the checker's work
/// small.
const TRANSACTIONS_PER_GENERATION: u64 = 150;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Kind {
    /// The client buffers the transaction until it commits.
    #[default]
    Buffered,
    /// An interactive transaction, which the leader holds open.
    Interactive,
    /// An interactive transaction that reads the elements of a list by an index range scan.
    Indexed,
}

#[derive(Default)]
pub(super) struct Append {
    kind: Kind,
    recorder: Recorder<Call, Reply>,
    started: AtomicU64,
    elements: AtomicU64,
}

fn name(key: u64) -> String {
    format!("append/{key:08}")
}

/// Namespace for the lists of interactive transactions. Client-buffered transactions cannot read namespaces.
const NAMESPACE: &str = "append";
/// Owns the documents of the indexed lists.
const SERVICE: &str = "phantoms";

/// An open transaction: buffered in the client, or held by the leader.
enum Open {
    Buffered(OpenTransaction),
    Interactive(InteractiveTransaction),
    Indexed(InteractiveTransaction),
}

impl Open {
    async fn get(&self, key: u64) -> Result<Vec<u64>> {
        match self {
            Self::Buffered(open) => get(open, key).await,
            Self::Interactive(open) => match get_interactive(open, key).await {
                Err(Error::NotFound { .. }) => Ok(Vec::new()),
                found => found,
            },
            Self::Indexed(open) => find_elements(open, key).await,
        }
    }

    async fn put(&self, key: u64, list: &[u64]) -> Result<()> {
        match self {
            Self::Buffered(open) => put(open, key, list),
            Self::Interactive(open) => put_interactive(open, key, list).await,
            Self::Indexed(open) => {
                let document = json!({"list": key, "position": list.len(), "element": list.last()});
                elements(open.broker(SERVICE)).insert(&document).await.map(drop)
            }
        }
    }

    async fn commit(self) -> Result<()> {
        match self {
            Self::Buffered(open) => open.commit().await.map(drop),
            Self::Interactive(open) | Self::Indexed(open) => open.commit().await.map(drop),
        }
    }
}

fn elements(broker: Broker) -> Documents {
    broker.collection("elements")
}

async fn find_elements(open: &InteractiveTransaction, key: u64) -> Result<Vec<u64>> {
    let filter = match key % LIVE_LISTS {
        0 => json!({"list": key}),
        1 => json!({"list": {"$gte": key, "$lt": key + 1}}),
        _ => json!({"list": key, "position": {"$gt": 0}}),
    };
    let order = vec![SortField::ascending("position")];
    let found = elements(open.broker(SERVICE)).find(&filter)?.sort(order).all().await?;
    let element = |document: &Document| Ok(document.parse::<Json>()?["element"].as_u64().expect("a number"));
    found.iter().map(element).collect()
}

/// The workloads use different keys, so that they do not disturb each other.
fn interactive_name(key: u64) -> String {
    format!("held/{key:08}")
}

async fn get_interactive(open: &InteractiveTransaction, key: u64) -> Result<Vec<u64>> {
    let name = interactive_name(key);
    let values = open.kv(NAMESPACE);
    match key % LIVE_LISTS {
        0 if (key / LIVE_LISTS).is_multiple_of(2) => {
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
    match key % LIVE_LISTS {
        0 => open.kv(NAMESPACE).set(Set::new(name, Value::json(list)?)).await.map(drop),
        1 => open.config().save(&name, list).await.map(drop),
        _ => open.routes().save(&name, list).await.map(drop),
    }
}

async fn get(open: &OpenTransaction, key: u64) -> Result<Vec<u64>> {
    let name = name(key);
    let expectation = "a list that was written";
    let list = match key % LIVE_LISTS {
        0 if (key / LIVE_LISTS).is_multiple_of(2) => {
            let listed = open.list_state(&name).await?;
            listed.first().map(|(_, list)| serde_json::from_slice(list).expect(expectation))
        }
        0 => open.get_state(&name).await?.map(|list| serde_json::from_slice(&list).expect(expectation)),
        1 => open.get_config(&name).await?.map(|list| list.parse().expect(expectation)),
        _ => open.get_route(&name).await?.map(|list| list.parse().expect(expectation)),
    };
    Ok(list.unwrap_or_default())
}

fn put(open: &OpenTransaction, key: u64, list: &[u64]) -> Result<()> {
    match key % LIVE_LISTS {
        0 => open.put_state(&name(key), serde_json::to_vec(list).expect("numbers")),
        1 => open.save_config(&name(key), list),
        _ => open.save_route(&name(key), list),
    }
}

/// Runs one transaction. `None`: it was aborted because of a conflict.
async fn run_transaction(client: &Client, kind: Kind, actions: &[Action]) -> Result<Option<Reply>> {
    let run = async {
        let open = match kind {
            Kind::Buffered => Open::Buffered(client.begin()),
            Kind::Interactive => Open::Interactive(client.begin_interactive(Isolation::Serializable).await?),
            Kind::Indexed => Open::Indexed(client.begin_interactive(Isolation::Serializable).await?),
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
    pub(super) fn new(kind: Kind) -> Self {
        Self { kind, ..Self::default() }
    }

    async fn transact(&self, worker: &Worker, actions: Call) -> Option<Reply> {
        let client = worker.client.clone();
        let run = run_transaction(&client, self.kind, &actions);
        worker.record(&self.recorder, actions.clone(), run).await
    }

    fn generation(&self) -> u64 {
        self.started.load(Ordering::SeqCst) / TRANSACTIONS_PER_GENERATION
    }
}

impl Workload for Append {
    fn name(&self) -> &'static str {
        match self.kind {
            Kind::Buffered => "append",
            Kind::Interactive => "held",
            Kind::Indexed => "phantoms",
        }
    }

    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            if self.kind == Kind::Indexed {
                let index = IndexSpec::of([SortField::ascending("list"), SortField::ascending("position")]);
                elements(client.broker(SERVICE)).declare(Declaration::new().index(index)).await?;
            }
            Ok(())
        })
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                let generation = self.generation();
                self.started.fetch_add(1, Ordering::SeqCst);
                let actions = (0..worker.rng.random_range(1..=4))
                    .map(|_| {
                        let key = generation * LIVE_LISTS + worker.rng.random_range(0..LIVE_LISTS);
                        match worker.rng.random_bool(0.5) {
                            true => Action::Append { key, element: self.elements.fetch_add(1, Ordering::SeqCst) },
                            false => Action::Read { key },
                        }
                    })
                    .collect();
                self.transact(&worker, actions).await;
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            for generation in 0..=self.generation() {
                let keys = generation * LIVE_LISTS..(generation + 1) * LIVE_LISTS;
                let actions: Call = keys.map(|key| Action::Read { key }).collect();
                while self.transact(&worker, actions.clone()).await.is_none() {}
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
