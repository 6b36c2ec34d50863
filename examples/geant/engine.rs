//! One engine of the demo, in a process of its own. It is `examples/mesh_engine.rs`, with an outbox, a record of what has arrived,
//! and instructions from the demo.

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
use tokio::sync::watch;

use super::billing;

pub(crate) const MESH: &str = "geant";
/// The prefix of the keys in shared state that record arrivals.
pub(crate) const ARRIVALS: &str = "arrived/";
/// The presence TTL: short, so that a dead engine is noticed soon, but longer than a leader election.
pub(crate) const TTL: Duration = Duration::from_secs(5);
/// How long a demo engine may be degraded before it stops. Engines normally wait for the store forever; these exit, so
/// that stopping the cluster cleans them up.
const PATIENCE: Duration = Duration::from_secs(60);

/// The content of a message from the demo to an engine.
#[derive(Serialize, Deserialize)]
pub(crate) enum Instruction {
    /// Its link to a neighbour has failed, or works again.
    ReportLink { peer: String, up: bool },
    /// It becomes an instance of the service `billing`.
    Bill,
    /// It starts or stops sending readings to that service.
    Meter { is_on: bool },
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
    let options = EngineOptions::default().outbox(format!(".cluster/outbox-{name}"));
    let engine = client.engine(MESH, name).ttl(TTL).runner(options)?;
    let (meter, is_on) = watch::channel(false);
    tokio::spawn(billing::meter(engine.clone(), is_on));
    tokio::spawn(stop_when_abandoned(engine.clone()));
    let handle_of_engine = engine.clone();
    let reason = engine.run(move |delivery| handle(handle_of_engine.clone(), meter.clone(), delivery)).await?;
    println!("{name} was {reason}");
    Ok(())
}

async fn handle(engine: EngineRunner, meter: watch::Sender<bool>, delivery: Delivery) -> Result<(), HandlerError> {
    if delivery.service() == Some(billing::SERVICE) {
        return billing::bill(&engine, &delivery).await;
    }
    if !delivery.envelope().destination.is_empty() {
        return Ok(record_arrival(&engine, &delivery).await?);
    }
    match serde_json::from_slice(&delivery.message().content)? {
        Instruction::ReportLink { peer, up } => {
            engine.report_link(&peer, if up { Link::up() } else { Link::down() })?
        }
        Instruction::Bill => engine.advertise(Service::new(billing::SERVICE))?,
        Instruction::Meter { is_on } => meter.send(is_on)?,
    }
    Ok(())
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
