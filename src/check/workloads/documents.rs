//! Documents of the data broker, written, changed and deleted while their collection gets other indexes or is dropped. Index
//! queries must equal full scans, unique fields must stay unique, and each job of a queue must be taken once. In the end the
//! audit trail must contain every write to the queue, and nothing else.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result};
use meshstore_client::{
    AuditFilter, Client, Declaration, Document, Documents as Collection, FindAndUpdate, IndexSpec, Modification, Page,
    SortField,
};
use rand::RngExt;
use serde_json::{Value as Json, json};

use super::{Worker, Workload, query::changed};
use crate::history::{
    Recorded, Recorder, Verdict, jobs,
    query::{self, Call, Reply, Row},
};

const IDS: u64 = 24;
const GROUPS: u64 = 3;
/// Numbers are below this, so that many documents share one.
const NUMBERS: u64 = 8;

#[derive(Default)]
pub(super) struct Documents {
    rows: Recorder<Call, Reply>,
    jobs: Recorder<jobs::Call, jobs::Reply>,
    /// Job numbers are derived from this counter so that several calls try the same one.
    next: AtomicU64,
    takers: AtomicU64,
    /// Problems found in the audit trail.
    flaws: Mutex<Vec<String>>,
}

fn things(client: &Client) -> Collection {
    client.broker("documents").collection("things")
}

fn queue(client: &Client) -> Collection {
    client.broker("documents").collection("queue")
}

/// The indexes that the collection `things` may have.
fn indexes() -> [IndexSpec; 3] {
    let both = IndexSpec::of([SortField::ascending("group"), SortField::descending("number")]);
    [both, IndexSpec::descending("number"), IndexSpec::ascending("group").only(r#"{"group":1}"#)]
}

/// The number is stored alone or in a list; an index must find it in both forms.
fn row(document: Document) -> Result<Row> {
    let json: Json = document.parse()?;
    let number = json["number"].as_array().map_or(&json["number"], |list| &list[0]);
    let group = json["group"].as_u64().unwrap();
    let number = number.as_u64().unwrap();
    Ok(Row { key: document.id, written: document.revision, group, number })
}

/// Converts a page of documents to a reply. All matching documents fit on one page.
fn found(page: Page<Document>) -> Result<Option<Reply>> {
    assert!(page.next_cursor.is_empty(), "there are {IDS} documents");
    let rows = page.items.into_iter().map(row).collect::<Result<_>>()?;
    Ok(Some(Reply::Found { revision: page.revision, rows }))
}

impl Documents {
    async fn step(&self, worker: &mut Worker) {
        let things = things(&worker.client);
        let id = format!("thing-{}", worker.rng.random_range(0..IDS));
        let group = worker.rng.random_range(0..GROUPS);
        let number = worker.rng.random_range(0..NUMBERS);
        let written = if worker.rng.random_bool(0.5) { json!(number) } else { json!([number]) };
        match worker.rng.random_range(0..1_000) {
            0..300 => drop(self.query(worker).await),
            300..400 => drop(self.scan(worker).await),
            400..550 => {
                let upsert = Modification {
                    filter: json!({"_id": id}).to_string(),
                    update: json!({"group": group, "number": written}).to_string(),
                    upsert: true,
                    ..Modification::default()
                };
                self.change(worker, "upsert", async { changed(things.modify(upsert).await) }).await;
            }
            550..600 => {
                let filter = json!({"group": group, "number": {"$lt": number}});
                let update = json!({"number": number});
                self.change(worker, "update", async { changed(things.update(&filter, &update).await) }).await;
            }
            600..650 => {
                self.change(worker, "delete", async { changed(things.delete(&json!({"_id": id})).await) }).await
            }
            650..690 => {
                let declared = indexes().into_iter().filter(|_| worker.rng.random_bool(0.5)).collect();
                let declaration = Declaration { indexes: Some(declared), ..Declaration::default() };
                self.change(worker, "declare", async { changed(things.declare(declaration).await) }).await;
            }
            690..693 => self.change(worker, "drop", async { changed(things.drop().await) }).await,
            693..850 => self.add(worker).await,
            850..970 => self.take(worker).await,
            _ => drop(self.read(worker).await),
        }
    }

    async fn change(&self, worker: &Worker, description: &str, result: impl Future<Output = Result<Option<Reply>>>) {
        worker.record(&self.rows, Call::Change(description.into()), result).await;
    }

    async fn query(&self, worker: &mut Worker) -> Option<Reply> {
        let group = worker.rng.random_range(0..GROUPS);
        let min = worker.rng.random_range(0..NUMBERS);
        let things = things(&worker.client);
        let query = async {
            let filter = json!({"group": group, "number": {"$gte": min}});
            found(things.find(&filter)?.sort_by_descending("number").limit(1_000).page().await?)
        };
        worker.record(&self.rows, Call::Query { group, least: min }, query).await
    }

    async fn scan(&self, worker: &Worker) -> Option<Reply> {
        let things = things(&worker.client);
        let scan = async { found(things.find(&json!({}))?.limit(1_000).page().await?) };
        worker.record(&self.rows, Call::Scan, scan).await
    }

    async fn add(&self, worker: &mut Worker) {
        let queue = queue(&worker.client);
        let next = self.next.fetch_add(1, Ordering::SeqCst);
        let number = (next / 2).saturating_sub(worker.rng.random_range(0..3));
        let add = async {
            match queue.insert(&json!({"number": number, "state": "new"})).await {
                Ok(_) => Ok(Some(jobs::Reply::Added)),
                Err(Error::AlreadyExists { .. }) => Ok(Some(jobs::Reply::Exists)),
                Err(error) => Err(error),
            }
        };
        worker.record(&self.jobs, jobs::Call::Add(number), add).await;
    }

    async fn take(&self, worker: &Worker) {
        let queue = queue(&worker.client);
        let taker = self.takers.fetch_add(1, Ordering::SeqCst);
        let modification = Modification {
            filter: json!({"state": "new"}).to_string(),
            update: json!({"state": "taken", "by": taker}).to_string(),
            ..Modification::default()
        };
        let request = FindAndUpdate { modification, sort: vec![SortField::ascending("number")], before: false };
        let take = async {
            let job = queue.find_and_update(request).await?;
            let number = job.map(|job| job.parse::<Json>()).transpose()?.and_then(|job| job["number"].as_u64());
            Ok(Some(jobs::Reply::Taken(number)))
        };
        worker.record(&self.jobs, jobs::Call::Take(taker), take).await;
    }

    /// Verifies the audit trail, and compares it with the queue. No job is deleted, and each write changes one job. So the trail
    /// must have as many writes as the versions of all jobs add up to, and contain the last write of each job.
    async fn audit(&self, client: &Client) -> Result<()> {
        let mut jobs = Vec::new();
        let mut cursor = String::new();
        let revision = loop {
            let page = queue(client).find(&json!({}))?.limit(1_000).cursor(cursor).page().await?;
            jobs.extend(page.items);
            cursor = page.next_cursor;
            if cursor.is_empty() {
                break page.revision;
            }
        };
        let filter = AuditFilter { collection: "documents.queue".into(), ..AuditFilter::default() };
        let mut written = BTreeMap::new();
        for operation in client.audit().list_all(&filter).await? {
            let is_write = ["insert", "find-and-update"].contains(&operation.entry.operation.as_str());
            if is_write && operation.entry.count > 0 && operation.recorded <= revision {
                *written.entry(operation.recorded).or_insert(0) += operation.entry.count;
            }
        }
        let mut flaws: Vec<String> = jobs
            .iter()
            .filter(|job| !written.contains_key(&job.revision))
            .map(|job| format!("not audited: job {} at revision {}", job.id, job.revision))
            .collect();
        let writes = jobs.iter().map(|job| job.version).sum::<u64>();
        let audited = written.values().sum::<u64>();
        if writes != audited {
            flaws.push(format!("{writes} writes of jobs, and {audited} in the audit trail"));
        }
        let found = client.audit().verify("", |_| ()).await?;
        flaws.extend(
            found.flaws.into_iter().map(|problem| format!("audit record {}: {}", problem.record, problem.what)),
        );
        *self.flaws.lock().unwrap() = flaws;
        Ok(())
    }

    async fn read(&self, worker: &Worker) -> Option<jobs::Reply> {
        let queue = queue(&worker.client);
        let read = async {
            let all = queue.find(&json!({}))?.only(["number", "by"]).all().await?;
            let job = |document: Document| {
                let json: Json = document.parse()?;
                Ok((json["number"].as_u64().unwrap(), json["by"].as_u64()))
            };
            Ok(Some(jobs::Reply::Jobs(all.into_iter().map(job).collect::<Result<_>>()?)))
        };
        worker.record(&self.jobs, jobs::Call::Read, read).await
    }
}

impl Workload for Documents {
    fn name(&self) -> &'static str {
        "documents"
    }

    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let unique = IndexSpec::ascending("number").unique();
            let declaration = Declaration::new().index(unique).index(IndexSpec::ascending("state"));
            queue(&client).declare(declaration).await?;
            things(&client).declare(Declaration::new().index(indexes()[0].clone())).await.map(drop)
        })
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
                    // The collection may have been dropped, even by a call that took effect late.
                    things(&worker.client).declare(Declaration::new()).await?;
                }
            }
            while self.read(&worker).await.is_none() {}
            self.audit(&worker.client).await
        })
    }

    fn verdict(&self) -> Verdict {
        let flaws = self.flaws.lock().unwrap();
        if !flaws.is_empty() {
            return Verdict::Invalid(flaws.iter().take(10).cloned().collect::<Vec<_>>().join("\n"));
        }
        match query::check(&self.rows.history()) {
            Verdict::Valid => jobs::check(&self.jobs.history()),
            verdict => verdict,
        }
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.rows, &self.jobs]
    }
}
