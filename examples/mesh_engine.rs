//! A mesh engine. It offers a service, forwards the mail of other nodes, and outlasts outages of the store. Start one for each node:
//!
//! ```text
//! meshstore mesh apply examples/data/geant-mesh.yaml
//! cargo run --example mesh_engine geant de1.de                 # likewise for nl1.nl and be1.be
//! meshstore mailbox send --from me --to de1.de --destination be1.be hello
//! ```

#![expect(clippy::print_stdout, reason = "this is what the example is for")]

use std::env;

use meshstore::client::{
    Builder, Delivery,
    run::{EngineOptions, HandlerError, Service},
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), HandlerError> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [mesh, name] = arguments.as_slice() else { return Err("usage: mesh_engine MESH NODE".into()) };
    let client = Builder::from_env()?.connect_lazy()?;

    let engine = client.engine(mesh, name).runner(EngineOptions::default())?;
    engine.advertise(Service::new("greeter"))?;
    println!("{name} was {}", engine.run(handle).await?);
    Ok(())
}

async fn handle(delivery: Delivery) -> Result<(), HandlerError> {
    let envelope = delivery.envelope();
    let name = &delivery.message().to;
    println!("{name} got {:?} from {} in {} hops", delivery.content().await?, envelope.origin, envelope.hops);
    if delivery.is_request() {
        delivery.reply("hello").await?;
    }
    Ok(())
}
