//! The program of `scripts/demo`: 22 engines carry the 462 traffic demands of the GÉANT research network hop by hop, while an engine,
//! a link, the leader and then the whole store fail. At the end every demand must have arrived exactly once. Meanwhile one site
//! sends readings to a service, which loses an instance.
//!
//! `scripts/demo` has started the cluster and applied the mesh. Each engine is a child process of this program, started
//! as `geant --engine NAME`.

#![allow(clippy::print_stdout, reason = "a demonstration: it talks")]

mod billing;
mod engine;

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    error::Error,
    fs::{self, File},
    process::{Child, Command, Stdio},
    time::Duration,
};

use indicatif::{ProgressBar, ProgressStyle};
use meshstore::{
    Client,
    client::{Builder, mailbox::Mail, presence::Paths},
};
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout};

use self::engine::{ARRIVALS, Arrival, Instruction, encode};

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// The ends of the path that the demo follows.
const FROM: &str = "pl1.pl";
const TO: &str = "pt1.pt";
/// The pause after each demand, so that traffic flows through all failures.
const PAUSE: Duration = Duration::from_millis(40);
const STORE_NODES: [&str; 3] = ["1", "2", "3"];
const OUTAGE: Duration = engine::TTL.saturating_mul(2);
/// How long the demo waits for anything.
const PATIENCE: Duration = Duration::from_secs(120);
/// Where the engines write their output.
const LOG: &str = ".cluster/engines.log";

#[derive(Deserialize)]
struct Network {
    graph: Traffic,
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Traffic {
    /// Traffic in Mbit/s, keyed by source id and then by destination id.
    demands: BTreeMap<usize, BTreeMap<usize, f64>>,
}

#[derive(Deserialize)]
struct Node {
    id: usize,
    name: String,
}

/// Traffic from one node to another.
struct Demand {
    source: String,
    destination: String,
}

impl Network {
    fn demands(&self) -> Vec<Demand> {
        let name = |id: &usize| self.nodes.iter().find(|node| node.id == *id).map(|node| node.name.clone());
        let pairs = self
            .graph
            .demands
            .iter()
            .flat_map(|(source, row)| row.keys().map(move |destination| (source, destination)));
        let mut pairs: Vec<_> = pairs.collect();
        // Interleave the sources round-robin.
        pairs.sort_by_key(|(source, destination)| (**destination + self.nodes.len() - **source) % self.nodes.len());
        let demand = |(source, destination)| Some(Demand { source: name(source)?, destination: name(destination)? });
        pairs.into_iter().filter_map(demand).collect()
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome<()> {
    let client = Builder::from_env()?.connect().await?;
    let arguments: Vec<String> = env::args().skip(1).collect();
    let file = match arguments.as_slice() {
        [flag, name] if flag == "--engine" => return Ok(engine::run(client, name).await?),
        [file, ..] => file,
        [] => "examples/data/geant.json",
    };
    let network: Network = serde_json::from_str(&fs::read_to_string(file)?)?;
    let demands = network.demands();
    println!("GÉANT: {} engines, {} demands", network.nodes.len(), demands.len());

    let mut engines = BTreeMap::new();
    for node in &network.nodes {
        engines.insert(node.name.clone(), start_engine(&node.name)?);
    }
    let mut paths = client.topology().follow_paths(FROM).await?;
    let all_have_reported = |paths: &Paths| paths.graph().links.len() == network.nodes.len();
    wait_until(&mut paths, "all engines are present", all_have_reported).await?;

    let style = ProgressStyle::with_template("arrived [{bar:40}] {pos}/{len}")?.progress_chars("=> ");
    let progress = ProgressBar::new(demands.len() as u64).with_style(style);
    let story = Story { client: &client, demands: &demands, progress: &progress, paths, engines };
    let all_arrive = wait_for_arrivals(&client, &progress, (0..demands.len()).collect());
    tokio::try_join!(send(&client, &demands), story.run(), all_arrive)?;
    progress.finish();
    let billed = billing::verify(&client).await?;
    verify(&client, &demands).await?;
    println!("{billed}");
    Ok(())
}

fn start_engine(name: &str) -> Outcome<Child> {
    let log = File::options().create(true).append(true).open(LOG)?;
    let mut command = Command::new(env::current_exe()?);
    command.args(["--engine", name]).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    Ok(command.spawn()?)
}

/// Waits until the paths meet a condition.
async fn wait_until(paths: &mut Paths, what: &str, holds: impl Fn(&Paths) -> bool) -> Outcome<()> {
    while !holds(paths) {
        timeout(PATIENCE, paths.changed()).await.map_err(|_| format!("waited in vain until {what}; see {LOG}"))??;
    }
    Ok(())
}

/// Puts each demand into the mailbox of its source.
async fn send(client: &Client, demands: &[Demand]) -> Outcome<()> {
    for (number, Demand { source, destination }) in demands.iter().enumerate() {
        let mail =
            Mail::new(source, source, "traffic").with_destination(destination).with_correlation_id(number.to_string());
        client.clone().with_deadline(PATIENCE).mailboxes().commit_mail(vec![mail]).await?;
        sleep(PAUSE).await;
    }
    Ok(())
}

/// The sequence of failures that is injected while the traffic flows.
struct Story<'a> {
    client: &'a Client,
    demands: &'a [Demand],
    progress: &'a ProgressBar,
    paths: Paths,
    engines: BTreeMap<String, Child>,
}

impl Story<'_> {
    async fn run(mut self) -> Outcome<()> {
        self.tell("every engine is present, and has reported its links");

        let victim = self.node_on_path(2)?;
        self.instruct(&victim, &Instruction::Bill).await?;
        self.instruct(TO, &Instruction::Bill).await?;
        self.instruct(FROM, &Instruction::Meter { is_on: true }).await?;
        self.tell(&format!("{FROM} sends meter readings to the service billing, which {victim} and {TO} offer"));
        sleep(Duration::from_secs(2)).await;

        let mut process = self.engines.remove(&victim).ok_or("a node without an engine")?;
        process.kill()?;
        process.wait()?;
        wait_until(&mut self.paths, "the engine is gone", |paths| !paths.graph().is_present(&victim)).await?;
        self.tell(&format!(
            "the engine of {victim} was killed with SIGKILL, its presence has run out, and {TO} does the billing"
        ));

        let near_end = self.node_on_path(2)?;
        let far_end = self.node_on_path(3)?;
        self.set_link(&near_end, &far_end, false).await?;
        self.tell(&format!("{near_end} reports that its link to {far_end} is down"));

        let leader = self.client.cluster().status(false).await?.leader_id.to_string();
        cluster(&["kill", &leader]).await?;
        self.tell(&format!("node {leader}, the leader of the store, was killed with SIGKILL"));
        sleep(Duration::from_secs(3)).await;
        cluster(&["restart", &leader]).await?;

        self.set_link(&near_end, &far_end, true).await?;

        for node in STORE_NODES {
            cluster(&["kill", node]).await?;
        }
        self.tell(&format!(
            "the link works again, but the whole store is killed, for {OUTAGE:?}: twice as long as a presence lasts; \
             {FROM} goes on sending, into its outbox"
        ));
        sleep(OUTAGE).await;
        cluster(&["up"]).await?;
        self.instruct(FROM, &Instruction::Meter { is_on: false }).await?;

        let is_of_others = |demand: &Demand| demand.source != victim && demand.destination != victim;
        let others = (0..).zip(self.demands).filter_map(|(number, demand)| is_of_others(demand).then_some(number));
        wait_for_arrivals(self.client, self.progress, others.collect()).await?;
        for (name, process) in &mut self.engines {
            if let Some(status) = process.try_wait()? {
                return Err(format!("the engine of {name} has ended with {status}; see {LOG}").into());
            }
        }
        let backlog = self.demands.len() as u64 - self.progress.position();
        if backlog == 0 {
            return Err(format!("{victim} was killed too late to have a backlog").into());
        }
        self.tell(&format!(
            "the store is back, no engine has ended, and all has arrived but {backlog} demands from and to {victim}"
        ));

        self.engines.insert(victim.clone(), start_engine(&victim)?);
        wait_until(&mut self.paths, "the engine is back", |paths| paths.graph().is_present(&victim)).await?;
        self.tell(&format!("the engine of {victim} is back, and gets its backlog"));
        Ok(())
    }

    fn path(&self) -> Vec<String> {
        self.paths.path(TO).map(|path| path.nodes).unwrap_or_default()
    }

    fn node_on_path(&self, hops: usize) -> Outcome<String> {
        Ok(self.path().get(hops).cloned().ok_or(format!("the path from {FROM} to {TO} is too short"))?)
    }

    fn tell(&self, what: &str) {
        self.progress.suspend(|| println!("-- {what}\n   {}", self.path().join(" > ")));
    }

    async fn instruct(&self, node: &str, instruction: &Instruction) -> Outcome<()> {
        self.client.clone().with_deadline(PATIENCE).mailbox("demo").send(node, encode(instruction)).await?;
        Ok(())
    }

    /// Has an engine report a link, and waits until the paths reflect the report.
    async fn set_link(&mut self, node: &str, peer: &str, up: bool) -> Outcome<()> {
        self.instruct(node, &Instruction::ReportLink { peer: peer.into(), up }).await?;
        let is_reported = |paths: &Paths| {
            let graph = paths.graph();
            let link = graph.node(node).zip(graph.node(peer)).and_then(|(node, peer)| graph.link(node, peer));
            link.is_some_and(|link| link.up) == up
        };
        wait_until(&mut self.paths, "the link is reported", is_reported).await
    }
}

/// Runs `scripts/cluster`, and shows its output if it fails.
async fn cluster(arguments: &[&str]) -> Outcome<()> {
    let mut command = Command::new("scripts/cluster");
    command.args(arguments);
    let output = tokio::task::spawn_blocking(move || command.output()).await??;
    if output.status.success() {
        return Ok(());
    }
    let said = [output.stdout, output.stderr].concat();
    Err(format!("scripts/cluster {} failed:\n{}", arguments.join(" "), String::from_utf8_lossy(&said)).into())
}

/// Waits until the demands with these numbers have arrived.
async fn wait_for_arrivals(client: &Client, progress: &ProgressBar, mut missing: BTreeSet<usize>) -> Outcome<()> {
    let give_up_at = Instant::now() + PATIENCE;
    loop {
        let arrivals = client.clone().with_deadline(PATIENCE).state().list_all(ARRIVALS).await?;
        progress.set_position(arrivals.len() as u64);
        for (_, stored) in arrivals {
            missing.remove(&serde_json::from_slice::<Arrival>(&stored.value)?.demand.parse()?);
        }
        if missing.is_empty() {
            return Ok(());
        }
        if Instant::now() > give_up_at {
            return Err(format!("{} demands have not arrived; see {LOG}", missing.len()).into());
        }
        sleep(Duration::from_millis(300)).await;
    }
}

/// Checks that each demand has arrived once, from its source at its destination, and that nothing is still under way.
async fn verify(client: &Client, demands: &[Demand]) -> Outcome<()> {
    // A duplicated message would still be in a mailbox, or arrive later. Acknowledgements of instructions may take a moment.
    sleep(Duration::from_secs(1)).await;
    if let Some(status) = client.mailboxes().list_all("").await?.first() {
        return Err(format!("the mailbox of {} is not empty: {status:?}", status.mailbox).into());
    }
    let mut arrivals: BTreeMap<String, Vec<Arrival>> = BTreeMap::new();
    for (_, stored) in client.state().list_all(ARRIVALS).await? {
        let arrival: Arrival = serde_json::from_slice(&stored.value)?;
        arrivals.entry(arrival.demand.clone()).or_default().push(arrival);
    }
    let mut hops = 0;
    for (number, Demand { source, destination }) in demands.iter().enumerate() {
        match arrivals.remove(&number.to_string()).unwrap_or_default().as_slice() {
            [arrival] if arrival.origin == *source && arrival.node == *destination => hops += arrival.hops,
            other => {
                return Err(format!("the demand from {source} to {destination} has these arrivals: {other:?}").into());
            }
        }
    }
    println!("\nAll {} demands have arrived exactly once, in {hops} hops. Every mailbox is empty.", demands.len());
    Ok(())
}
