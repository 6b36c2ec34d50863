//! `meshstore init`: writes `cluster.toml` and certificates for a new cluster, and says how to start it.
//!
//! At a terminal it prompts for the options that were not given; elsewhere it takes the defaults. It overwrites nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    io::{self, IsTerminal, Write as _},
    path::{Path, PathBuf},
};

use clap::Args;
use meshstore_platform::config::{Address, Cluster, Config, Flags};
use serde_json::{Value, json};

use super::{
    security,
    serve::{FILE, LAST_ID, PORTS, built_in_data_dir},
};
use crate::{
    failure::Failure,
    output::{Output, shell_quote},
};

const LOOPBACK: &str = "127.0.0.1";
/// The certificate directory, next to `cluster.toml`.
const TLS: &str = "tls";
const MAX_NODES: u8 = 9;

#[derive(Args, Debug)]
#[command(
    after_help = "At a terminal the command asks for what you leave out. It overwrites nothing.\n\nExamples:\n  meshstore init\n  meshstore init prod --name prod --hosts db1.example,db2.example,db3.example\n  meshstore init --nodes 5 --no-tls"
)]
pub(crate) struct Init {
    /// Directory for cluster.toml and tls/
    #[arg(default_value = ".")]
    dir: PathBuf,
    /// Name of the cluster, for logs [default: meshstore]
    #[arg(long)]
    name: Option<String>,
    /// Host names or IP addresses, one for each node, up to 9 [default: this machine]
    #[arg(long, value_name = "HOST,...", conflicts_with = "nodes")]
    hosts: Option<String>,
    /// Number of nodes on this machine, up to 9 [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(MAX_NODES)))]
    nodes: Option<u8>,
    /// Create certificates, and require them or a token [default: if other machines can reach the nodes]
    #[arg(long)]
    tls: bool,
    /// Use plain text: anyone who can reach a node has full access
    #[arg(long, conflicts_with = "tls")]
    no_tls: bool,
}

/// The cluster to create, from the options and prompts.
struct Plan {
    name: String,
    /// The host of each node, as it appears in an address.
    hosts: Vec<String>,
    /// Whether all nodes are on this machine.
    is_local: bool,
    tls: bool,
}

impl Init {
    pub(crate) fn run(self, json: bool) -> Result<(), Failure> {
        let path = self.dir.join(FILE);
        if path.exists() {
            let existing = path.display();
            return Err(Failure::Failed(format!(
                "{existing} already exists; nothing was written. Name another directory"
            )));
        }
        let plan = self.plan()?;
        let text = plan.toml();
        let flags = Flags { node: Some(1), data_dir: Some("data".into()), insecure: true, ..Flags::default() };
        let cluster = Config::parse(&text, &path, &flags)?.cluster;
        let write_error = |error: io::Error| Failure::Failed(format!("cannot write {}: {error}", path.display()));
        fs::create_dir_all(&self.dir).map_err(write_error)?;
        let mut files = if plan.tls { security::create_for(&cluster, &self.dir.join(TLS))? } else { Vec::new() };
        fs::File::create_new(&path).and_then(|mut file| file.write_all(text.as_bytes())).map_err(write_error)?;
        files.insert(0, path.display().to_string());
        let earlier = leftover_data_dirs(&self.dir);
        let result = json!({ "files": files, "earlier_data": earlier.values().collect::<Vec<_>>() });
        Output::new(json)
            .print(&result, || plan.next_steps(&cluster, &self.dir) + &plan.warning(&cluster, &self.dir, &earlier))
    }

    fn plan(&self) -> Result<Plan, Failure> {
        let name = match &self.name {
            Some(name) => name.clone(),
            None => prompt("Name of the cluster", "meshstore", |name| Ok(name.to_owned()))?,
        };
        let hosts = match (&self.hosts, self.nodes) {
            (Some(listed), _) => hosts(listed).map_err(|reason| Failure::usage(format!("--hosts: {reason}")))?,
            (None, Some(count)) => vec![LOOPBACK.into(); count.into()],
            (None, None) => {
                prompt("Hosts of the nodes, separated by commas, or a number of nodes on this machine", "3", |reply| {
                    match reply.parse::<u8>() {
                        Ok(count @ 1..=MAX_NODES) => Ok(vec![LOOPBACK.into(); count.into()]),
                        Ok(_) => Err(format!("a cluster has 1 to {MAX_NODES} nodes here; most have 3 or 5")),
                        Err(_) => hosts(reply),
                    }
                })?
            }
        };
        let is_local = hosts.iter().all(|host| is_loopback(host));
        let tls = match self.tls || self.no_tls {
            true => self.tls,
            false => prompt("Use TLS, with certificates and tokens", if is_local { "no" } else { "yes" }, yes_or_no)?,
        };
        Ok(Plan { name, hosts, is_local, tls })
    }
}

/// The non-empty data directories in `dir` left by nodes that ran without a configuration file, by node id.
fn leftover_data_dirs(dir: &Path) -> BTreeMap<u64, PathBuf> {
    let has_data = |path: &Path| fs::read_dir(path).is_ok_and(|mut files| files.next().is_some());
    (1..=LAST_ID).map(|id| (id, join_path(dir, built_in_data_dir(id)))).filter(|(_, path)| has_data(path)).collect()
}

/// Joins `name` to `dir`, omitting a leading `./`.
fn join_path(dir: &Path, name: impl AsRef<Path>) -> PathBuf {
    if dir == Path::new(".") { name.as_ref().into() } else { dir.join(name) }
}

/// Prompts until the reply is valid. Takes the default if there is no terminal.
fn prompt<T>(question: &str, default: &str, parse: impl Fn(&str) -> Result<T, String>) -> Result<T, Failure> {
    if !io::stdin().is_terminal() {
        return parse(default).map_err(Failure::usage);
    }
    loop {
        write!(io::stderr(), "{question} [{default}]: ")?;
        let mut reply = String::new();
        if io::stdin().read_line(&mut reply)? == 0 {
            return Err(Failure::Failed("there was no answer; nothing was written".into()));
        }
        match parse(Some(reply.trim()).filter(|reply| !reply.is_empty()).unwrap_or(default)) {
            Ok(value) => return Ok(value),
            Err(reason) => writeln!(io::stderr(), "{reason}")?,
        }
    }
}

fn yes_or_no(reply: &str) -> Result<bool, String> {
    match reply.to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(true),
        "n" | "no" => Ok(false),
        _ => Err("answer yes or no".into()),
    }
}

fn is_loopback(host: &str) -> bool {
    format!("{host}:1").parse().is_ok_and(|address: Address| address.is_loopback())
}

/// Parses a list of hosts.
fn hosts(listed: &str) -> Result<Vec<String>, String> {
    let host = |host: &str| {
        let normalized =
            if host.parse::<std::net::Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.to_ascii_lowercase() };
        match format!("{normalized}:1").parse::<Address>() {
            Ok(_) => Ok(normalized),
            Err(_) => Err(format!(
                "{host:?} is neither a host name nor an IP address that others can reach; write it without a port"
            )),
        }
    };
    let hosts: Vec<_> = listed.split([',', ' ']).filter(|host| !host.is_empty()).map(host).collect::<Result<_, _>>()?;
    if let Some(local) = hosts.iter().find(|host| is_loopback(host))
        && !hosts.iter().all(|host| is_loopback(host))
    {
        return Err(format!("the other machines cannot reach {local}; write the name that this machine has for them"));
    }
    match u8::try_from(hosts.len()) {
        Ok(1..=MAX_NODES) => Ok(hosts),
        _ => Err(format!("name 1 to {MAX_NODES} hosts; most clusters have 3 or 5")),
    }
}

impl Plan {
    fn toml(&self) -> String {
        let mut text = format!(
            "# All nodes read this file. After a change, run: meshstore config check\n\n[cluster]\nname = {}\n",
            Value::from(self.name.as_str())
        );
        if self.tls {
            let _ = write!(
                text,
                "\n[tls]\nca = \"{TLS}/ca.crt\"\ncert = \"{TLS}/node-{{node}}.crt\"\nkey = \"{TLS}/node-{{node}}.key\"\nhttp = {} # whether \
                 health, metrics and the console use TLS, too\n\n[auth]\ntokens = \"{TLS}/tokens.toml\"\n",
                !self.is_local
            );
        }
        let share_hosts = self.is_local || self.hosts.iter().collect::<BTreeSet<_>>().len() < self.hosts.len();
        for (id, host) in (1..).zip(&self.hosts) {
            let _ = write!(text, "\n[[node]]\nid = {id}\n");
            for (name, port) in PORTS {
                let _ = writeln!(text, "{name} = \"{host}:{}\"", port + if share_hosts { id } else { 1 });
            }
            if self.is_local {
                let _ = writeln!(text, "data_dir = \"data/{id}\"");
            }
        }
        text
    }

    fn next_steps(&self, cluster: &Cluster, dir: &Path) -> String {
        let file = |name: &str| shell_quote(join_path(dir, name));
        let mut text = format!("wrote {}", file(FILE));
        if self.tls {
            let key = file(&format!("{TLS}/ca.key"));
            let _ = write!(
                text,
                " and {}\nKeep {key} in a safe place, not on a node: whoever has it can impersonate anybody.",
                file(TLS)
            );
        }
        text.push_str(match (self.is_local, self.tls) {
            (true, _) => "\n\nStart each node:\n",
            (false, false) => "\n\nCopy cluster.toml to each machine, and start its node:\n",
            (false, true) => {
                "\n\nCopy to each machine cluster.toml, and into tls/ beside it: ca.crt, tokens.toml, and its own node-ID.crt and\n\
                 node-ID.key. Then start its node:\n"
            }
        });
        for node in &cluster.nodes {
            let id = node.id;
            let host = node.peer.host();
            let insecure = if self.tls { "" } else { " --insecure" };
            let _ = match self.is_local {
                true => writeln!(text, "  meshstore serve --config {} --node {id}", file(FILE)),
                false => writeln!(
                    text,
                    "  meshstore serve --config {FILE} --node {id} --data data/{id}{insecure}  # on {host}"
                ),
            };
        }
        let endpoints: Vec<_> = cluster.nodes.iter().map(|node| node.client.to_string()).collect();
        let _ = write!(text, "\nTry:\n  export MESHSTORE_ENDPOINTS={}\n", endpoints.join(","));
        if self.tls {
            let ca = file(&format!("{TLS}/ca.crt"));
            let token = file(&format!("{TLS}/admin.token"));
            let _ = writeln!(text, "  export MESHSTORE_CA={ca} MESHSTORE_TOKEN_FILE={token}");
        }
        text + "  meshstore doctor\n  meshstore state put greeting hello"
    }

    /// Warns that the new cluster does not use the data of earlier nodes, and explains how to keep it. Empty if there is none.
    fn warning(&self, cluster: &Cluster, dir: &Path, earlier: &BTreeMap<u64, PathBuf>) -> String {
        if earlier.is_empty() {
            return String::new();
        }
        let listed: Vec<_> = earlier.values().map(shell_quote).collect();
        let mut text = format!(
            "\n\nwarning: the commands above start an empty cluster. The data of an earlier `meshstore serve` is in {}.\n\
             To keep using that data, stop the earlier nodes, and ",
            listed.join(", ")
        );
        let is_listed = |id: &u64| cluster.nodes.iter().any(|node| node.id == *id);
        let member = cluster.nodes.iter().find(|node| earlier.contains_key(&node.id));
        let Some(member) = member.filter(|_| self.is_local && earlier.keys().all(is_listed)) else {
            return text
                + "start each under its id in the new file, with its directory as --data.\n\
                           Start the other nodes with --join. If several nodes get new addresses, they need --moved once.";
        };
        text.push_str("start these instead:");
        let file = shell_quote(join_path(dir, FILE));
        for node in &cluster.nodes {
            let from = earlier
                .get(&node.id)
                .map_or_else(|| format!("--join {}", member.peer), |data| format!("--data {}", shell_quote(data)));
            let _ = write!(text, "\n  meshstore serve --config {file} --node {} {from}", node.id);
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_lists_are_parsed_or_rejected() {
        assert_eq!(hosts("DB1.example, 10.0.0.2 fd00::3,").unwrap(), ["db1.example", "10.0.0.2", "[fd00::3]"]);
        for invalid in ["", "a:7401", "0.0.0.0", "localhost,db2.example", "a\"b", "a,b,c,d,e,f,g,h,i,j"] {
            assert!(hosts(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn paths_are_quoted_for_the_shell() {
        assert_eq!(shell_quote(Path::new("prod/tls")), "prod/tls");
        assert_eq!(shell_quote(Path::new("it's $HOME")), r#""it's "'$HOME'"#);
    }
}
