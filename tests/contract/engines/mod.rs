//! The store's support for running engines, in simulated time. `tests/engines` drives the runners of all languages
//! through faults.

mod health;
mod outbox;
mod outbox_cursors;
mod owners;
mod requests;
mod routing;
mod services;
mod succession;
mod traces;

use std::time::Duration;

use meshstore::{
    Client, Result,
    client::{
        Delivery,
        run::{EngineOptions, EngineRunner, RunOptions, StopReason, Undeliverable},
        topology::{JoinPolicy, MeshChange, NodeChange, NodeSpec, RouteChange, RouteSpec, Spec, Status},
    },
};
use meshstore_api::model::health::{MeshHealth, NodeHealth};
use meshstore_test_support::{nodes::Nodes, simulated};
use tokio::{sync::mpsc, task::JoinHandle, time::timeout};

const MESH: &str = "lab";
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
/// Two paths of equal cost lead from `a` to `d`.
const SQUARE: &str = "a-b b-d a-c c-d";

/// A mesh with these routes, such as `a-b b-c`.
fn spec(routes: &str) -> Spec {
    let mut names: Vec<&str> = routes.split([' ', '-']).collect();
    names.sort_unstable();
    names.dedup();
    let change =
        NodeChange { ip_address: Some("10.0.0.1".into()), status: Some(Status::Healthy), ..NodeChange::default() };
    let both_ways = RouteChange { bidirectional: Some(true), ..RouteChange::default() };
    let route = |(source, target): (&str, &str)| RouteSpec {
        source: source.into(),
        target: target.into(),
        change: both_ways.clone(),
    };
    Spec {
        mesh: MESH.into(),
        mesh_change: MeshChange { join: Some(JoinPolicy::Open), ..MeshChange::default() },
        nodes: names
            .into_iter()
            .map(|name| NodeSpec { name: name.into(), region: None, change: change.clone() })
            .collect(),
        routes: routes.split(' ').filter_map(|route| route.split_once('-')).map(route).collect(),
        ..Spec::default()
    }
}

fn with_mesh(routes: &'static str, test: impl AsyncFnOnce(&Lab) + 'static) {
    simulated::run(async move {
        let nodes = Nodes::start_with_tls(1, "memory").await;
        let client = nodes.ready().await;
        client.topology().apply(spec(routes), None).await.unwrap();
        let lab = Lab { nodes, client };
        test(&lab).await;
        lab.nodes.discard().await;
    });
}

/// Takes all messages out of a mailbox, and returns their contents.
async fn drain(lab: &Lab, name: &str) -> Vec<String> {
    let mailbox = lab.client.mailbox(name);
    let mut contents = Vec::new();
    loop {
        let deliveries = mailbox.receive(1_000, Duration::ZERO).await.unwrap();
        if deliveries.is_empty() {
            return contents;
        }
        contents.extend(deliveries.iter().map(|one| String::from_utf8_lossy(&one.message().content).into_owned()));
        mailbox.ack(deliveries.iter().map(Delivery::claim)).await.unwrap();
    }
}

struct Lab {
    nodes: Nodes,
    client: Client,
}

impl Lab {
    async fn start(&self, name: &str) -> Running {
        Running::start(&self.client, name, |options| options).await
    }

    async fn start_all<const N: usize>(&self, names: [&str; N]) -> [Running; N] {
        futures_util::future::join_all(names.map(|name| self.start(name))).await.try_into().unwrap()
    }

    async fn health(&self) -> MeshHealth {
        self.client.topology().health(MESH).await.unwrap()
    }

    async fn node(&self, name: &str) -> NodeHealth {
        self.health().await.nodes.into_iter().find(|node| node.node_name == name).unwrap()
    }

    async fn set_status(&self, name: &str, status: Status) {
        let node = self.client.topology().node_by_name(name).await.unwrap().value;
        let change = NodeChange { status: Some(status), ..NodeChange::default() };
        self.client.topology().modify_node(&node.mesh_id, &node.id, change).await.unwrap();
    }

    /// A client that may only be the engine of this node.
    async fn restricted_to(&self, name: &str) -> Client {
        for rule in
            ["write lease", "read topology", &format!("write node-state:{name}"), &format!("write messages:{name}")]
        {
            self.client.policy().add_grant("service/billing", rule.parse().unwrap(), "a test", None).await.unwrap();
        }
        self.nodes.client_of("service/billing").connect().await.unwrap()
    }
}

/// An engine whose handler only records messages. Dropping it simulates a crash.
#[derive(Debug)]
struct Running {
    engine: EngineRunner,
    run: JoinHandle<Result<StopReason>>,
    handled: mpsc::UnboundedReceiver<Delivery>,
    notices: mpsc::UnboundedReceiver<Undeliverable>,
}

impl Running {
    async fn start(client: &Client, name: &str, configure: impl Fn(EngineOptions) -> EngineOptions) -> Self {
        let (record, handled) = mpsc::unbounded_channel();
        let (notify, notices) = mpsc::unbounded_channel();
        let options = RunOptions::default().on_undeliverable(move |notice| notify.send(notice).unwrap());
        let engine = client.engine(MESH, name).runner(configure(options.into())).unwrap();
        let runner = engine.clone();
        let handler = move |delivery| std::future::ready(record.send(delivery).map_err(Into::into));
        let run = tokio::spawn(async move { runner.run(handler).await });
        engine.ready().await.unwrap();
        Self { engine, run, handled, notices }
    }

    async fn next(&mut self) -> Delivery {
        timeout(MINUTE, self.handled.recv()).await.expect("no message has arrived").unwrap()
    }

    async fn next_notice(&mut self) -> Undeliverable {
        timeout(MINUTE, self.notices.recv()).await.expect("no notice has arrived").unwrap()
    }

    async fn ended(mut self) -> StopReason {
        timeout(MINUTE, &mut self.run).await.expect("the run has not ended").unwrap().unwrap()
    }

    async fn stop(self) {
        self.engine.stop();
        assert_eq!(self.ended().await, StopReason::Stopped);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.run.abort();
    }
}
