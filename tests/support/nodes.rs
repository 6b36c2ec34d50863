//! Nodes inside the test's process: the real server on real sockets and files, or [in simulated time](simulated::run).

use std::{
    collections::BTreeMap,
    env, fs,
    path::{Path, PathBuf},
    time::Duration,
};

use meshstore::{
    Client,
    client::{Builder, Tls},
};
use meshstore_api::model::Principal;
use meshstore_platform::{
    Environment,
    config::{Config, Flags},
    security::{issue::Authority, tokens::Tokens},
};
use meshstore_server as server;
use tempfile::TempDir;
use tokio::{sync::oneshot, task::JoinHandle};

use crate::{
    ports::{addresses, listed},
    simulated,
};

/// A cluster that runs inside this process, until it is stopped.
pub struct Nodes {
    pub endpoints: Vec<String>,
    /// Certificate and tokens for clients, if the nodes use TLS.
    pub access: Option<Access>,
    running: Vec<(oneshot::Sender<()>, JoinHandle<()>)>,
    directory: TempDir,
    configuration: String,
}

/// The CA certificate, the token of an administrator, and the tokens of other principals by name.
#[derive(Clone)]
pub struct Access {
    pub ca: String,
    pub token: String,
    pub others: BTreeMap<String, String>,
}

/// Principals that have a token, but no permissions yet.
const OTHERS: [&str; 7] = [
    "service/stranger",
    "service/de1.de",
    "service/billing",
    "service/shop",
    "service/bob",
    "person/ada",
    "person/bob",
];

impl Nodes {
    /// Starts a cluster of `count` nodes with this storage engine.
    pub async fn start(count: usize, engine: &str) -> Self {
        Self::start_in(TempDir::new().unwrap(), configuration(count, engine), None).await
    }

    /// Starts a cluster with additional lines in its configuration.
    pub async fn start_with(count: usize, engine: &str, more: &str) -> Self {
        Self::start_in(TempDir::new().unwrap(), configuration(count, engine) + more, None).await
    }

    /// Starts one node on an existing data directory.
    pub async fn serve(data: &Path) -> Self {
        let text = configuration(1, "sled");
        Self::start_at(TempDir::new().unwrap(), text, None, |_| data.to_owned()).await
    }

    /// Starts a cluster with TLS, certificates for the nodes, and tokens for clients.
    pub async fn start_with_tls(count: usize, engine: &str) -> Self {
        let directory = TempDir::new().unwrap();
        let access = issue(directory.path(), count);
        let files = "[tls]\nca = \"ca.crt\"\ncert = \"node-{node}.crt\"\nkey = \"node-{node}.key\"\n\
                     [auth]\ntokens = \"tokens.toml\"\n";
        Self::start_in(directory, files.to_owned() + &configuration(count, engine), Some(access)).await
    }

    /// Configures a client for all nodes.
    pub fn client(&self) -> Builder {
        let mut builder = Client::builder().endpoints(&self.endpoints);
        if simulated::is_running() {
            builder = builder.connector(simulated::channel).clock(simulated::elapsed);
        }
        match &self.access {
            None => builder,
            Some(Access { ca, token, .. }) => builder.tls(Tls::new(ca.as_str())).token(token),
        }
    }

    /// Waits until every node listens and follows a leader, for callers that do not retry. Returns a client for all nodes.
    pub async fn ready(&self) -> Client {
        let client = self.client().connect().await.unwrap();
        for node in &self.endpoints {
            client.clone().pin(node).unwrap().state().list_all("ready").await.unwrap();
        }
        client
    }

    /// Configures a client for another principal, one of `OTHERS`.
    pub fn client_of(&self, principal: &str) -> Builder {
        let others = &self.access.as_ref().expect("the nodes have TLS").others;
        self.client().token(others[principal].as_str())
    }

    async fn start_in(directory: TempDir, text: String, access: Option<Access>) -> Self {
        let home = directory.path().to_owned();
        Self::start_at(directory, text, access, |id| home.join(format!("node-{id}"))).await
    }

    async fn start_at(directory: TempDir, text: String, access: Option<Access>, data: impl Fn(u64) -> PathBuf) -> Self {
        let count = text.matches("[[node]]").count();
        let mut nodes =
            Self { endpoints: Vec::new(), access, running: Vec::new(), directory, configuration: text.clone() };
        for id in 1..=count as u64 {
            let flags = Flags { node: Some(id), data_dir: Some(data(id)), ..Flags::default() };
            let config = Config::parse(&text, &nodes.directory.path().join("test.toml"), &flags).unwrap();
            nodes.endpoints.push(config.node.client.to_string());
            let (stop, stopped) = oneshot::channel();
            let stopped = async move {
                // A dropped sender stops the node as well.
                let _ = stopped.await;
            };
            let raft = tokio::runtime::Handle::current();
            let environment = if simulated::is_running() { simulated::environment() } else { Environment::real() };
            let node = tokio::spawn(async move {
                server::serve(environment, config, None, raft, stopped).await.expect("the node runs");
            });
            nodes.running.push((stop, node));
        }
        nodes
    }

    /// Stops all nodes gracefully, and starts them again with no past revisions in memory.
    pub async fn restart(self, admin: Client) -> Self {
        // A backup forces a flush. Otherwise the restart would replay the log.
        for endpoint in &self.endpoints {
            admin.clone().pin(endpoint).unwrap().cluster().backup().await.unwrap();
        }
        // An HTTP listener is closed only with its runtime, so use new ports.
        let with_new_port = |line: &str| match line.starts_with("http = \"") {
            true => format!("http = \"{}\"\n", addresses()[0]),
            false => format!("{line}\n"),
        };
        let configuration = self.configuration.lines().map(with_new_port).collect();
        let access = self.access.clone();
        Self::start_in(self.stop_and_keep().await, configuration, access).await
    }

    /// Ends the nodes at the end of a test. A graceful stop of several nodes takes seconds, since the leader finds no
    /// successor. So if the test has a process of its own, as under nextest, their threads are left running until the
    /// process exits.
    pub async fn discard(self) {
        if self.running.len() == 1 || env::var_os("NEXTEST").is_none() {
            return self.stop().await;
        }
        for (_, node) in &self.running {
            assert!(!node.is_finished(), "a node has stopped by itself");
            node.abort();
        }
    }

    /// Stops all nodes gracefully.
    pub async fn stop(self) {
        drop(self.stop_and_keep().await);
    }

    /// Stops all nodes gracefully, and returns their directory. The files are deleted when the returned value is dropped.
    pub async fn stop_and_keep(self) -> TempDir {
        let (stops, nodes): (Vec<_>, Vec<_>) = self.running.into_iter().unzip();
        drop(stops);
        for node in nodes {
            node.await.expect("the node stops cleanly");
        }
        self.directory
    }
}

/// Creates a CA, and writes the certificates, keys and tokens for `count` nodes.
fn issue(directory: &Path, count: usize) -> Access {
    let now_ms = Environment::real().clock.wall_ms();
    let write = |name: &str, content: &str| fs::write(directory.join(name), content).unwrap();
    let (authority, ca) = Authority::found("test", now_ms).unwrap();
    for id in 1..=count as u64 {
        let issued = authority.node(id, &["127.0.0.1".into()], now_ms, Duration::from_secs(86_400)).unwrap();
        write(&format!("node-{id}.crt"), &issued.cert);
        write(&format!("node-{id}.key"), &issued.key);
    }
    let mut tokens = Tokens::default();
    let token = tokens.add(Principal::Person("admin".into()), now_ms, None).unwrap();
    let mut token_of = |name: &str| tokens.add(name.parse().unwrap(), now_ms, None).unwrap();
    let others = OTHERS.iter().map(|name| ((*name).to_owned(), token_of(name))).collect();
    write("ca.crt", &ca.cert);
    write("tokens.toml", &tokens.text());
    Access { ca: ca.cert, token, others }
}

/// A `cluster.toml` for `count` nodes, on free ports of the loopback interface.
fn configuration(count: usize, engine: &str) -> String {
    // The smallest reserve and segments, since a node allocates both when it starts.
    let mut text = format!(
        "[cluster]\nname = 'test'\n[storage]\nengine = '{engine}'\nreserve_mib = 16\n[raft]\nsegment_mib = 1\n"
    );
    for id in 1..=count {
        text += &listed(id as u64, addresses().each_ref().map(String::as_str));
    }
    text
}
