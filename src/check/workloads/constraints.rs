//! Concurrent writes to documents and to the documents they reference, with cascading and set-null references and a
//! unique field.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result};
use meshstore_client::{Client, Declaration, Document, Documents};
use rand::RngExt;
use serde_json::{Value as Json, json};

use super::{Worker, Workload};
use crate::history::{
    Recorded, Recorder, Verdict,
    constraints::{self, Call, Person, Reply},
};

const TEAMS: u64 = 6;
const SEATS: u64 = 40;

#[derive(Default)]
pub(super) struct Constraints {
    recorder: Recorder<Call, Reply>,
    people: AtomicU64,
}

fn teams(client: &Client) -> Documents {
    client.broker("constraints").collection("teams")
}

fn people(client: &Client) -> Documents {
    client.broker("constraints").collection("people")
}

fn id(team: u64) -> String {
    format!("team-{team}")
}

fn number(id: &Json) -> Option<u64> {
    id.as_str().map(|id| id.strip_prefix("team-").and_then(|number| number.parse().ok()).expect("the id of a team"))
}

/// Decodes a person, and finds the teams it refers to that do not exist.
fn person(document: &Document) -> Result<(Person, BTreeSet<u64>)> {
    let json: Json = document.parse()?;
    let team = number(&json["team"]).expect("a team is required");
    let guest_of = number(&json["guest_of"]);
    let is_missing = |field: &str, team: u64| number(&json["_related"][field]["_id"]) != Some(team);
    let mut missing = BTreeSet::from_iter(Some(team).filter(|team| is_missing("team", *team)));
    missing.extend(guest_of.filter(|team| is_missing("guest_of", *team)));
    let number = |field: &str| json[field].as_u64().expect("a number");
    Ok((Person { person: number("person"), team, guest_of, seat: number("seat") }, missing))
}

/// A violated constraint is an expected reply; the write was certainly not applied.
fn write_reply<T>(result: Result<T>) -> Result<Option<Reply>> {
    match result {
        Ok(_) => Ok(Some(Reply::Done)),
        Err(Error::InvalidArgument { .. } | Error::AlreadyExists { .. }) => Ok(Some(Reply::Refused)),
        Err(error) => Err(error),
    }
}

impl Constraints {
    async fn step(&self, worker: &mut Worker) {
        let client = worker.client.clone();
        let team = worker.rng.random_range(0..TEAMS);
        let (call, result): (Call, BoxFuture<'_, Result<Option<Reply>>>) = match worker.rng.random_range(0..100) {
            0..20 => {
                let create = async move { write_reply(teams(&client).insert(&json!({"_id": id(team)})).await) };
                (Call::Found(team), Box::pin(create))
            }
            20..30 => {
                let remove = async move { write_reply(teams(&client).delete(&json!({"_id": id(team)})).await) };
                (Call::Remove(team), Box::pin(remove))
            }
            30..70 => {
                let guest_of = worker.rng.random_bool(0.7).then(|| worker.rng.random_range(0..TEAMS));
                let person = self.people.fetch_add(1, Ordering::SeqCst);
                let joining = Person { person, team, guest_of, seat: worker.rng.random_range(0..SEATS) };
                let Person { seat, .. } = joining;
                let document = json!({"person": person, "team": id(team), "guest_of": guest_of.map(id), "seat": seat});
                (Call::Join(joining), Box::pin(async move { write_reply(people(&client).insert(&document).await) }))
            }
            _ => return drop(self.read(worker).await),
        };
        worker.record(&self.recorder, call, result).await;
    }

    async fn read(&self, worker: &Worker) -> Option<Reply> {
        let read = async {
            let all = people(&worker.client).find(&json!({}))?.with_related(["team", "guest_of"]).limit(1_000);
            let page = all.page().await?;
            assert!(page.next_cursor.is_empty(), "there are {SEATS} seats");
            let mut people = Vec::new();
            let mut missing = BTreeSet::new();
            for document in &page.items {
                let (person, missing_teams) = person(document)?;
                people.push(person);
                missing.extend(missing_teams);
            }
            Ok(Some(Reply::People { people, missing }))
        };
        worker.record(&self.recorder, Call::Read, read).await
    }
}

impl Workload for Constraints {
    fn name(&self) -> &'static str {
        "constraints"
    }

    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            teams(&client).declare(Declaration::new()).await?;
            let schema = json!({"fields": {
                "person": {"type": "integer", "required": true},
                "team": {"references": "teams", "onDelete": "cascade", "required": true},
                "guest_of": {"references": "teams", "onDelete": "setNull"},
                "seat": {"type": "integer", "minimum": 0, "required": true, "unique": true},
            }});
            people(&client).declare(Declaration::new().schema(&schema)).await.map(drop)
        })
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                self.step(&mut worker).await;
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            while self.read(&worker).await.is_none() {}
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        constraints::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
