//! A mesh engine. It joins as a node, reports its links, and carries messages hop by hop along the shortest paths, to the
//! destination in their envelopes. Start one engine for each node of a mesh:
//!
//! ```text
//! meshstore mesh apply examples/data/geant-mesh.yaml
//! cargo run --example mesh_engine geant de1.de                 # likewise for nl1.nl and be1.be
//! meshstore mailbox send --from me --to de1.de --destination be1.be hello
//! ```

#![expect(clippy::print_stdout, reason = "this is what the example is for")]

use std::{env, error::Error, time::Duration};

use meshstore::{Client, client::presence::Link};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [mesh, name] = arguments.as_slice() else { return Err("usage: mesh_engine MESH NODE".into()) };
    let endpoints = env::var("MESHSTORE_ENDPOINTS").unwrap_or_else(|_| "127.0.0.1:7401".into());
    let client = Client::connect(endpoints.split(',')).await?;

    // The node is present for as long as `engine` lives, and `paths` follows every change of the mesh.
    let engine = client.engine(mesh, name).join().await?;
    let paths = engine.paths().await?;
    for neighbour in paths.graph().neighbours(name) {
        // A real engine would measure its links, and report them again and again.
        engine.report_link(neighbour, Link::up()).await?;
    }

    while let Some(delivery) = engine.receive().await? {
        let envelope = delivery.envelope();
        let settled = match envelope.destination.as_str() {
            "" => delivery.reject("it has no destination").await.map(drop),
            destination if destination == name => {
                println!(
                    "{name} got {:?} from {} in {} hops",
                    delivery.message().content,
                    envelope.origin,
                    envelope.hops
                );
                delivery.ack().await.map(drop)
            }
            destination => match paths.next_hop(destination) {
                // Acknowledging and sending on are one transaction, so each hop happens exactly once.
                Some(hop) => delivery.relay(hop).await.map(drop),
                None => delivery.nack(Duration::from_secs(1)).await.map(drop),
            },
        };
        if let Err(error) = settled {
            println!("{name} leaves a message to be delivered again: {error}");
        }
    }
    Ok(())
}
