//! Queries while values are written and deleted, indexes created and dropped, and the namespace cleared or deleted. Index queries
//! must equal full scans.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result};
use meshstore_client::{Client, Entry, Filter, Kv, Operator, Page, Set, SortField, Value};
use rand::RngExt;
use serde::Deserialize;

use super::{Worker, Workload};
use crate::history::{
    Recorded, Recorder, Verdict,
    query::{self, Call, Reply, Row},
};

const KEYS: u64 = 24;
const GROUPS: u64 = 3;
/// Numbers are below this, so that many values share one.
const NUMBERS: u64 = 8;
/// The indexes that may be created: name and fields, and whether each field is descending.
const INDEXES: [(&str, &[(&str, bool)]); 3] = [
    ("group and number", &[("group", false), ("number", true)]),
    ("number", &[("number", true)]),
    ("group", &[("group", true)]),
];

#[derive(Default)]
pub(super) struct Queries {
    recorder: Recorder<Call, Reply>,
    written: AtomicU64,
}

#[derive(Deserialize)]
struct Stored {
    group: u64,
    /// Always an integer, but written in one of several notations, such as `3` and `3e0`.
    number: f64,
}

fn kv(client: &Client) -> Kv {
    client.kv("queries")
}

fn row(entry: Entry) -> Result<Row> {
    let Stored { group, number } = entry.value.parse()?;
    Ok(Row { key: entry.key, written: entry.metadata.mod_revision, group, number: number as u64 })
}

/// Converts a page of values to a reply. All matching values fit on one page.
fn found(page: Page<Entry>) -> Result<Option<Reply>> {
    assert!(page.next_cursor.is_empty(), "there are {KEYS} keys");
    let rows = page.items.into_iter().map(row).collect::<Result<_>>()?;
    Ok(Some(Reply::Found { revision: page.revision, rows }))
}

/// "Not found" and "already exists" are expected: another client was faster.
pub(super) fn changed<T>(result: Result<T>) -> Result<Option<Reply>> {
    match result {
        Ok(_) => Ok(Some(Reply::Changed)),
        Err(Error::NotFound { .. } | Error::AlreadyExists { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

impl Queries {
    async fn step(&self, worker: &mut Worker) {
        let kv = kv(&worker.client);
        let key = format!("key/{}", worker.rng.random_range(0..KEYS));
        match worker.rng.random_range(0..1_000) {
            0..450 => drop(self.query(worker).await),
            450..600 => drop(self.scan(worker).await),
            600..850 => {
                // Makes each value unique, so that the checker cannot confuse it with an earlier one.
                let unique = self.written.fetch_add(1, Ordering::SeqCst);
                let group = worker.rng.random_range(0..GROUPS);
                let number = worker.rng.random_range(0..NUMBERS);
                let form = if unique.is_multiple_of(2) { "" } else { "e0" };
                let text = format!(r#"{{"group":{group},"number":{number}{form},"unique":{unique}}}"#);
                self.change(worker, "set", async { changed(kv.set(Set::new(key, Value::Json(text))).await) }).await;
            }
            850..930 => self.change(worker, "delete", async { changed(kv.delete(&key).await) }).await,
            930..960 => {
                let (name, fields) = INDEXES[worker.rng.random_range(0..INDEXES.len())];
                let field =
                    |(field, descending): &(&str, bool)| SortField { field: (*field).into(), descending: *descending };
                let fields = fields.iter().map(field).collect();
                self.change(worker, "create index", async { changed(kv.create_index(name, fields).await) }).await;
            }
            960..985 => {
                let (name, _) = INDEXES[worker.rng.random_range(0..INDEXES.len())];
                self.change(worker, "drop index", async { changed(kv.drop_index(name).await) }).await;
            }
            985..997 => self.change(worker, "clear", async { changed(kv.clear().await) }).await,
            _ => {
                let namespaces = worker.client.namespaces();
                self.change(worker, "delete all", async { changed(namespaces.delete("queries", true).await) }).await;
            }
        }
    }

    async fn change(&self, worker: &Worker, description: &str, result: impl Future<Output = Result<Option<Reply>>>) {
        worker.record(&self.recorder, Call::Change(description.into()), result).await;
    }

    async fn query(&self, worker: &mut Worker) -> Option<Reply> {
        let group = worker.rng.random_range(0..GROUPS);
        let min = worker.rng.random_range(0..NUMBERS);
        let kv = kv(&worker.client);
        let query = async {
            let filter = Filter::of("group", Operator::Eq, &group)?.and(Filter::of("number", Operator::Gte, &min)?);
            found(kv.query(filter).sort_by_descending("number").limit(1_000).page().await?)
        };
        worker.record(&self.recorder, Call::Query { group, least: min }, query).await
    }

    async fn scan(&self, worker: &Worker) -> Option<Reply> {
        let kv = kv(&worker.client);
        let scan = async { found(kv.query(Filter::default()).limit(1_000).page().await?) };
        worker.record(&self.recorder, Call::Scan, scan).await
    }
}

impl Workload for Queries {
    fn name(&self) -> &'static str {
        "query"
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                self.step(&mut worker).await;
            }
        })
    }

    fn conclude(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            for _ in 0..GROUPS * NUMBERS {
                while self.scan(&worker).await.is_none() || self.query(&mut worker).await.is_none() {
                    // The namespace may have been deleted, even by a call that took effect late. Any value creates it again.
                    let value = Value::Json(r#"{"group":0,"number":0}"#.into());
                    kv(&worker.client).set(Set::new("key/0", value)).await?;
                }
            }
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        query::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
