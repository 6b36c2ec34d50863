//! One engine of the demo, in a process of its own. It is `examples/mesh_engine.rs`, with a record of what has arrived, and with
//! links that the demo can cut.

use std::time::Duration;

use meshstore::{
    Client, Result,
    client::{
        Delivery, Transaction,
        presence::Link,
        run::{EngineOptions, EngineRunner, HandlerError, RunStatus, Service},
    },
};
use serde::{Deserialize, Serialize};

pub(crate) const MESH: &str = "geant";
/// The prefix of the keys in shared state that record arrivals.
pub(crate) const ARRIVALS: &str = "arrived/";
/// The presence TTL: short, so that a dead engine is noticed soon, but longer than a leader election.
pub(crate) const TTL: Duration = Duration::from_secs(5);
/// How long a demo engine may be degraded before it stops. Engines normally wait for the store forever; these exit, so
/// that stopping the cluster cleans them up.
const PATIENCE: Duration = Duration::from_secs(60);

/// The content of a message without a destination. It tells an engine that its link to a neighbour has failed, or works again.
#[derive(Serialize, Deserialize)]
pub(crate) struct LinkChange {
    pub(crate) peer: String,
    pub(crate) up: bool,
}

/// The record of a demand that has reached its destination.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Arrival {
    /// The correlation id of the message.
    pub(crate) demand: String,
    pub(crate) origin: String,
    pub(crate) node: String,
    pub(crate) hops: u32,
}

pub(crate) fn encode(content: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(content).unwrap_or_default()
}

pub(crate) async fn run(client: Client, name: &str) -> Result<()> {
    let engine = client.engine(MESH, name).ttl(TTL).runner(EngineOptions::default())?;
    engine.advertise(Service::new("traffic"))?;
    tokio::spawn(stop_when_abandoned(engine.clone()));
    let handle_of_engine = engine.clone();
    println!("{name} was {}", engine.run(move |delivery| handle(handle_of_engine.clone(), delivery)).await?);
    Ok(())
}

async fn handle(engine: EngineRunner, delivery: Delivery) -> Result<(), HandlerError> {
    if !delivery.envelope().destination.is_empty() {
        return Ok(record_arrival(&engine, &delivery).await?);
    }
    let LinkChange { peer, up } = serde_json::from_slice(&delivery.message().content)?;
    Ok(engine.report_link(&peer, if up { Link::up() } else { Link::down() })?)
}

async fn stop_when_abandoned(engine: EngineRunner) {
    while !matches!(engine.status(), RunStatus::Degraded { since, .. } if since.elapsed().unwrap_or_default() > PATIENCE)
    {
        tokio::time::sleep(TTL).await;
    }
    engine.stop();
}

async fn record_arrival(engine: &EngineRunner, delivery: &Delivery) -> Result<()> {
    let envelope = delivery.envelope();
    let arrival = Arrival {
        demand: envelope.correlation_id.clone(),
        origin: envelope.origin.clone(),
        node: engine.name().into(),
        hops: envelope.hops,
    };
    // The key includes the claim token of this delivery, so a demand that arrived twice would be recorded twice.
    let key = format!("{ARRIVALS}{}/{}", arrival.demand, delivery.claim().token);
    delivery.commit(Vec::new(), Transaction::default().put_state(key, encode(&arrival))).await.map(drop)
}
