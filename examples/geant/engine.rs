//! One engine of the demo, in a process of its own. It is `examples/mesh_engine.rs`, with a record of what has arrived, and with
//! links that the demo can cut.

use std::time::Duration;

use meshstore::{
    Client, Result,
    client::{
        Delivery, Engine, Transaction,
        presence::{Link, Paths},
    },
};
use serde::{Deserialize, Serialize};

pub(crate) const MESH: &str = "geant";
/// The prefix of the keys in shared state that record arrivals.
pub(crate) const ARRIVALS: &str = "arrived/";
/// Short, so that the death of an engine shows soon; longer than an election.
const TTL: Duration = Duration::from_secs(5);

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

/// Runs until the presence ends, which it does soon after the cluster is stopped.
pub(crate) async fn run(client: Client, name: &str) -> Result<()> {
    let engine = client.engine(MESH, name).ttl(TTL).join().await?;
    let paths = engine.paths().await?;
    let graph = paths.graph();
    engine.presence().report_links(graph.neighbours(name).into_iter().map(|peer| (peer, Link::up()))).await?;
    while let Some(delivery) = engine.receive().await? {
        if let Err(error) = handle(&engine, &paths, &delivery).await {
            println!("{name} leaves a message to be delivered again: {error}");
        }
    }
    Ok(())
}

async fn handle(engine: &Engine, paths: &Paths, delivery: &Delivery) -> Result<()> {
    match delivery.envelope().destination.as_str() {
        "" => change_link(engine, delivery).await,
        destination if destination == engine.name() => record_arrival(engine, delivery).await,
        destination => match paths.next_hop(destination) {
            Some(hop) => delivery.relay(hop).await.map(drop),
            None => delivery.nack(Duration::from_millis(500)).await.map(drop),
        },
    }
}

async fn change_link(engine: &Engine, delivery: &Delivery) -> Result<()> {
    let LinkChange { peer, up } = match serde_json::from_slice(&delivery.message().content) {
        Ok(change) => change,
        Err(error) => return delivery.reject(format!("not of the demo: {:?}", error.classify())).await.map(drop),
    };
    engine.report_link(&peer, if up { Link::up() } else { Link::down() }).await?;
    delivery.ack().await.map(drop)
}

async fn record_arrival(engine: &Engine, delivery: &Delivery) -> Result<()> {
    let envelope = delivery.envelope();
    let arrival = Arrival {
        demand: envelope.correlation_id.clone(),
        origin: envelope.origin.clone(),
        node: engine.name().into(),
        hops: envelope.hops,
    };
    // The key has the token of this delivery, so a demand that arrived twice would show twice.
    let key = format!("{ARRIVALS}{}/{}", arrival.demand, delivery.claim().token);
    delivery.commit(Vec::new(), Transaction::default().put_state(key, encode(&arrival))).await.map(drop)
}
