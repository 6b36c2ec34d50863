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

/// The content of a message.
#[derive(Serialize, Deserialize)]
pub(crate) enum Content {
    /// Traffic on its way.
    Packet(Packet),
    /// Tells an engine that its link to a neighbour has failed, or works again.
    Link { peer: String, up: bool },
}

/// One demand.
#[derive(Serialize, Deserialize)]
pub(crate) struct Packet {
    pub(crate) number: usize,
    pub(crate) destination: String,
    /// The nodes that it has passed.
    pub(crate) trail: Vec<String>,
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
    let mut packet = match serde_json::from_slice(&delivery.message().content) {
        Ok(Content::Packet(packet)) => packet,
        Ok(Content::Link { peer, up }) => {
            engine.report_link(&peer, if up { Link::up() } else { Link::down() }).await?;
            return delivery.ack().await.map(drop);
        }
        Err(error) => return delivery.reject(format!("not of the demo: {:?}", error.classify())).await.map(drop),
    };
    packet.trail.push(engine.name().into());
    if packet.destination == engine.name() {
        // The key has the id of this hop's message, so a packet that arrived twice would show twice.
        let key = format!("{ARRIVALS}{:03}/{}", packet.number, delivery.message().id);
        return delivery.commit(Vec::new(), Transaction::default().put_state(key, encode(&packet))).await.map(drop);
    }
    match paths.next_hop(&packet.destination) {
        Some(hop) => delivery.forward(hop, encode(&Content::Packet(packet))).await.map(drop),
        None => delivery.nack(Duration::from_millis(500)).await.map(drop),
    }
}
