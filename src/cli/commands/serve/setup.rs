//! Node setup: the options that `serve` shares with the commands that check or prepare a node, and the configuration
//! built from them.
//!
//! Without a configuration file, built-in settings apply: the node is either node 1 of a single-node cluster, or joins
//! an existing cluster, and listens on the default ports for its id.

use std::{
    fmt::Write as _,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::{Args, builder::BoolishValueParser};
use meshstore_platform::{
    Environment,
    config::{Cluster, Config, Flags},
    net::listen_at::ListenAt,
};

use crate::{
    failure::Failure,
    input::pipe::{
        STANDARD_INPUT, {self},
    },
    output::shell_quote,
};

/// The default configuration file.
pub(crate) const FILE: &str = "cluster.toml";
/// The base ports for clients, peers and HTTP. By default node N listens on each base port plus N.
pub(crate) const PORTS: [(&str, u64); 3] = [("client", 7400), ("peer", 7500), ("http", 7600)];
/// The highest node id whose default ports do not collide with the next port range.
pub(crate) const LAST_ID: u64 = 99;

/// Which node is meant, where its data is, and where it is reached.
#[derive(Args, Debug, Default)]
pub(crate) struct NodeArgs {
    /// Configuration file of the cluster, the same for all nodes [default: cluster.toml]
    #[arg(long, env = "MESHSTORE_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Id of this node. You can omit it if the file has only one node
    #[arg(long, env = "MESHSTORE_NODE", value_name = "ID")]
    pub(crate) node: Option<u64>,
    /// Data directory of this node, which no other node may use [default: data_dir of the file]
    #[arg(long, env = "MESHSTORE_DATA", value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Address for other nodes, if this node is not in the file
    #[arg(long, env = "MESHSTORE_PEER", value_name = "HOST:PORT")]
    pub(crate) peer: Option<String>,
    /// Address for clients, if this node is not in the file
    #[arg(long, env = "MESHSTORE_CLIENT", value_name = "HOST:PORT")]
    pub(crate) client: Option<String>,
    /// Address for health checks, metrics and the console, if this node is not in the file
    #[arg(long, env = "MESHSTORE_HTTP", value_name = "HOST:PORT")]
    pub(crate) http: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Setup {
    #[command(flatten)]
    pub(crate) node_args: NodeArgs,
    /// Allow plain text on addresses that other machines can reach. Without [tls] in the file, anyone who connects has full
    /// access
    #[arg(long, env = "MESHSTORE_INSECURE", value_parser = BoolishValueParser::new())]
    insecure: bool,
    /// Listen on this IP address, such as 0.0.0.0 in a container. The ports and the advertised addresses do not change
    /// [default: the hosts of the node's addresses]
    #[arg(long, env = "MESHSTORE_LISTEN", value_name = "IP")]
    listen: Option<IpAddr>,
    /// Join the cluster of these members, given by their peer addresses. Ignored once this node has joined
    #[arg(long, env = "MESHSTORE_JOIN", value_name = "HOST:PORT,...", value_delimiter = ',')]
    join: Vec<String>,
}

impl Setup {
    /// The setup for commands that prepare the first node of a new cluster. They open no port, so any address is
    /// allowed.
    pub(crate) fn of_first_node(node_args: NodeArgs) -> Self {
        Self { node_args, insecure: true, listen: None, join: Vec::new() }
    }

    pub(crate) fn flags(&self) -> Flags {
        Flags {
            node: self.node_args.node,
            data_dir: self.node_args.data.clone(),
            insecure: self.insecure,
            join: self.join.clone(),
            peer: self.node_args.peer.clone(),
            client: self.node_args.client.clone(),
            http: self.node_args.http.clone(),
            ..Flags::default()
        }
    }

    pub(crate) fn file(&self) -> &Path {
        self.node_args.config.as_deref().unwrap_or(Path::new(FILE))
    }

    /// Whether the node runs with the built-in configuration, without a configuration file.
    pub(crate) fn is_built_in(&self) -> bool {
        // `--node` without `--join` needs a configuration file. Without one the node would bootstrap a cluster of its own.
        let needs_file = self.node_args.config.is_some() || (self.node_args.node.is_some() && self.join.is_empty());
        !needs_file && matches!(Path::new(FILE).try_exists(), Ok(false))
    }

    /// The command that starts the node with this configuration.
    pub(crate) fn serve_command(&self, config: &Config) -> String {
        let file = match self.is_built_in() {
            true => String::new(),
            false => format!(" --config {} --node {}", shell_quote(self.file()), config.node.id),
        };
        let addresses = PORTS.into_iter().zip([&self.node_args.client, &self.node_args.peer, &self.node_args.http]);
        let addresses: String =
            addresses.filter_map(|((name, _), value)| Some(format!(" --{name} {}", value.as_ref()?))).collect();
        format!("meshstore serve{file} --data {}{addresses}", shell_quote(&config.data_dir))
    }

    /// The configuration of the node. Errors: `Usage`.
    pub(crate) fn load(&self, flags: Flags) -> Result<Config, Failure> {
        if self.node_args.config.is_none() && !self.is_built_in() && matches!(Path::new(FILE).try_exists(), Ok(false)) {
            return Err(Failure::usage(format!(
                "cannot read the configuration {FILE}: there is no such file. Name one with --config. To run without one, leave out \
                 --node for the first node, and pass --join for the others"
            )));
        }
        let config = match self.file() {
            _ if self.is_built_in() => built_in(flags)?,
            file if pipe::is_dash(file) => Config::parse(&pipe::settings_text()?, Path::new(STANDARD_INPUT), &flags)?,
            file => Config::load(file, &flags)?,
        };
        let exposed_ip = self.listen.filter(|ip| !ip.is_loopback() && !self.insecure);
        match (exposed_ip, &config.tls) {
            (Some(ip), None) => Err(Failure::usage(format!(
                "--listen {ip} lets other machines reach the node, which runs without TLS: whoever reaches it may read and write \
                 everything. Set up TLS (`meshstore init --help`), or pass --insecure if the network is trusted"
            ))),
            (Some(ip), Some(tls)) if !tls.http => Err(Failure::usage(format!(
                "--listen {ip} lets other machines reach health, metrics and the console, which are in plain text. Write http = \
                 true under [tls], or pass --insecure if the network is trusted"
            ))),
            _ => Ok(config),
        }
    }

    /// The real disk, clock and network, with listeners bound to the address of `--listen`, if given.
    pub(crate) fn environment(&self) -> Environment {
        let real = Environment::real();
        match self.listen {
            Some(ip) => Environment { net: Arc::new(ListenAt { ip, inner: real.net }), ..real },
            None => real,
        }
    }
}

/// The cluster that a file describes; `-` is standard input. Errors: `Usage`.
pub(crate) fn load_cluster(file: &Path) -> Result<Cluster, Failure> {
    if pipe::is_dash(file) {
        return Ok(Cluster::parse(&pipe::settings_text()?, Path::new(STANDARD_INPUT))?);
    }
    Ok(Cluster::load(file)?)
}

/// The data directory of a node that runs without a file, unless overridden.
pub(crate) fn built_in_data_dir(id: u64) -> PathBuf {
    if id == 1 { "meshstore-data".into() } else { format!("meshstore-data-{id}").into() }
}

fn built_in(mut flags: Flags) -> Result<Config, Failure> {
    let id = match flags.node {
        None if flags.join.is_empty() => 1,
        None => {
            return Err(Failure::usage(
                "--join needs an id that no node of the cluster has had: pass one, such as --node 2",
            ));
        }
        Some(0) => return Err(Failure::usage("--node 0: a node id must be at least 1")),
        Some(id) => id,
    };
    let mut text = format!("[cluster]\nname = \"alone\"\n[[node]]\nid = {id}\n");
    for ((name, port), value) in PORTS.into_iter().zip([&mut flags.client, &mut flags.peer, &mut flags.http]) {
        let address = match value.take() {
            Some(value) => value,
            None if id <= LAST_ID => format!("127.0.0.1:{}", port + id),
            None => return Err(Failure::usage(format!("only nodes 1 to {LAST_ID} have default ports: pass --{name}"))),
        };
        let _ = writeln!(text, "{name} = {}", serde_json::Value::from(address));
    }
    flags.data_dir.get_or_insert_with(|| built_in_data_dir(id));
    Ok(Config::parse(&text, Path::new("(built-in configuration)"), &flags)?)
}
