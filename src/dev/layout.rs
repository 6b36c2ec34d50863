//! The files of a cluster, from which it can be restarted.
//!
//! | in its directory | what |
//! |---|---|
//! | `dev.toml` | the configuration, unless the user provided one |
//! | `tls/` | the files that `meshstore security init` creates |
//! | `node-N/`, `node-N.log` | the data and the log of a node |
//! | `node-N.added` | the addresses of a node that is not in the configuration. If empty, the default ports of its id |
//! | `node-N.removed` | marks the node as no longer a member |

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use meshstore_platform::config::{self, Config, Flags};
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::{Error, Port, Result, cannot, channel};

/// The maximum number of nodes in a new cluster.
pub const MAX_NODES: u8 = 9;
const DEFAULT_NODES: u8 = 3;
/// The highest id of an added node. The default ports of higher ids would collide.
pub(crate) const MAX_ID: u64 = 99;

/// The default settings. The reserve and the segments are small, since the temporary directory is often in memory.
const DEFAULTS: &str = "cluster.name = 'dev'\nstorage.reserve_mib = 16\nraft.segment_mib = 4";
const TLS: &str = "tls = { ca = 'tls/ca.crt', cert = 'tls/node-{node}.crt', key = 'tls/node-{node}.key' }\n\
                   auth.tokens = 'tls/tokens.toml'";

/// The cluster to start.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The `meshstore` command that the nodes run.
    pub binary: PathBuf,
    /// The number of nodes. Defaults to three, or to the size of the existing cluster in `data`.
    pub nodes: Option<u8>,
    /// The directory in which the cluster is kept; by default a temporary one.
    pub data: Option<PathBuf>,
    /// A `cluster.toml` to run as it is, instead of `nodes`, `settings`, `tls` and `backup`.
    pub config: Option<PathBuf>,
    /// Settings of `cluster.toml`, like `raft.lease_reads=true`.
    pub settings: Vec<String>,
    /// Whether to make certificates and a token, and to require them.
    pub tls: bool,
    /// A backup to start from.
    pub backup: Option<PathBuf>,
    /// Files for `meshstore mesh apply`.
    pub meshes: Vec<PathBuf>,
    /// Files for `meshstore broker apply`.
    pub manifests: Vec<PathBuf>,
}

impl Options {
    pub(crate) fn size(&self) -> u8 {
        self.nodes.unwrap_or(DEFAULT_NODES)
    }
}

#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Addresses {
    pub(crate) client: String,
    pub(crate) peer: String,
    pub(crate) http: String,
}

impl Addresses {
    fn at(ports: [u64; 3]) -> Self {
        let [client, peer, http] = ports.map(|port| format!("127.0.0.1:{port}"));
        Self { client, peer, http }
    }

    fn default_for(id: u64) -> Self {
        Self::at([7_400 + id, 7_500 + id, 7_600 + id])
    }

    fn free(claims: &mut Vec<Port>) -> Result<Self> {
        let ports = [Port::free()?, Port::free()?, Port::free()?];
        let addresses = Self::at(ports.each_ref().map(|port| port.number().into()));
        claims.extend(ports);
        Ok(addresses)
    }

    pub(crate) fn claim(&self) -> impl Iterator<Item = Port> {
        [&self.client, &self.peer, &self.http]
            .into_iter()
            .filter_map(|address| Port::claim(address.rsplit(':').next()?.parse().ok()?))
    }
}

pub(crate) struct Layout {
    pub(crate) directory: PathBuf,
    pub(crate) config_file: PathBuf,
    /// The configuration, loaded for the first node.
    pub(crate) config: Config,
    /// Whether the user supplied the configuration file.
    is_user_config: bool,
}

impl Layout {
    /// Reads the user's configuration, or writes one. New ports are added to `claims`.
    pub(crate) fn open(directory: &Path, options: &Options, claims: &mut Vec<Port>) -> Result<Self> {
        let generated = directory.join("dev.toml");
        let config_file = options.config.clone().unwrap_or_else(|| generated.clone());
        let exists = generated.exists();
        let refuse = |reason: &str| Err(Error::Invalid(format!("{} {reason}", directory.display())));
        if options.tls && has_entries(&directory.join("tls")) && !directory.join("tls/ca.key").exists() {
            return refuse("has a folder tls without a ca.key; move it away");
        }
        match (&options.config, exists) {
            (Some(_), true) => return refuse("has a configuration of its own; leave out --config"),
            (None, true) if options.backup.is_some() => {
                return refuse("has a cluster already; a backup needs a new directory");
            }
            (None, false) if directory.join("node-1").exists() => {
                return refuse("has run with --config; pass that again");
            }
            (None, false) => configure(&generated, new_table(options, claims)?, options)?,
            (None, true) => {
                Self::read(directory, &generated, options)?.check_size(options)?;
                let text = fs::read_to_string(&generated).map_err(cannot("read", &generated))?;
                configure(&generated, table(&text)?, options)?;
            }
            (Some(_), false) => {}
        }
        Self::read(directory, &config_file, options)
    }

    fn read(directory: &Path, file: &Path, options: &Options) -> Result<Self> {
        let invalid = |invalid: config::Invalid| Error::Invalid(invalid.to_string());
        let node = config::Cluster::load(file).map_err(invalid)?.nodes.first().map(|node| node.id);
        // Address checks are skipped here, because each node performs them at startup.
        let flags = Flags { node, data_dir: Some(directory.into()), insecure: true, ..Flags::default() };
        let config = Config::load(file, &flags).map_err(invalid)?;
        Ok(Self {
            directory: directory.into(),
            config_file: file.into(),
            config,
            is_user_config: options.config.is_some(),
        })
    }

    fn check_size(&self, options: &Options) -> Result<()> {
        let size = self.members()?.len();
        match options.nodes {
            Some(nodes) if usize::from(nodes) != size => Err(Error::Invalid(format!(
                "the cluster in {} has size {size}: leave out --nodes, and change it with `meshstore dev add` or `remove`",
                self.directory.display()
            ))),
            _ => Ok(()),
        }
    }

    /// The nodes that are configured or added, and not removed.
    pub(crate) fn members(&self) -> Result<BTreeMap<u64, Addresses>> {
        let mut members = BTreeMap::new();
        for config::Node { id, client, peer, http, .. } in &self.config.cluster.nodes {
            members
                .insert(*id, Addresses { client: client.to_string(), peer: peer.to_string(), http: http.to_string() });
        }
        for id in (1..=MAX_ID).filter(|id| self.is_added(*id)) {
            let path = self.file(id, "added");
            let text = fs::read(&path).map_err(cannot("read", &path))?;
            let addresses =
                if text.is_empty() { Ok(Addresses::default_for(id)) } else { serde_json::from_slice(&text) };
            members.insert(id, addresses.map_err(|error| cannot("read", &path)(error.into()))?);
        }
        members.retain(|id, _| !self.is_removed(*id));
        Ok(members)
    }

    /// Allocates and records the addresses of a new node. With a user-supplied configuration these are the default
    /// ports for its id, if they are free; otherwise random free ports.
    pub(crate) fn add(&self, id: u64, claims: &mut Vec<Port>) -> Result<Addresses> {
        let mut addresses = Addresses::default_for(id);
        let free: Vec<Port> = addresses.claim().filter(|port| self.is_user_config && port.is_free()).collect();
        match <[Port; 3]>::try_from(free) {
            Ok(ports) => claims.extend(ports),
            Err(_) => addresses = Addresses::free(claims)?,
        }
        let path = self.file(id, "added");
        fs::write(&path, channel::line(&addresses)).map_err(cannot("write", &path))?;
        Ok(addresses)
    }

    pub(crate) fn mark_removed(&self, id: u64) -> Result<()> {
        let path = self.file(id, "removed");
        fs::write(&path, "").map_err(cannot("write", &path))
    }

    pub(crate) fn is_added(&self, id: u64) -> bool {
        self.file(id, "added").exists()
    }

    pub(crate) fn is_removed(&self, id: u64) -> bool {
        self.file(id, "removed").exists()
    }

    pub(crate) fn data(&self, id: u64) -> PathBuf {
        self.directory.join(format!("node-{id}"))
    }

    pub(crate) fn has_data(&self, id: u64) -> bool {
        has_entries(&self.data(id))
    }

    pub(crate) fn has_users_certificates(&self) -> bool {
        self.config.tls.is_some() && self.is_user_config
    }

    pub(crate) fn log(&self, id: u64) -> PathBuf {
        self.file(id, "log")
    }

    /// The certificate directory, if the supervisor generates the certificates.
    pub(crate) fn tls(&self) -> Option<PathBuf> {
        (self.config.tls.is_some() && !self.is_user_config).then(|| self.directory.join("tls"))
    }

    fn file(&self, id: u64, extension: &str) -> PathBuf {
        self.data(id).with_extension(extension)
    }
}

fn has_entries(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some())
}

fn new_table(options: &Options, claims: &mut Vec<Port>) -> Result<Table> {
    // A backup is restored as a single node, which the others then join.
    let initial_nodes = if options.backup.is_some() { 1 } else { options.size() };
    let mut text = DEFAULTS.to_owned();
    for id in 1..=initial_nodes {
        let Addresses { client, peer, http } = Addresses::free(claims)?;
        text += &format!("\n[[node]]\nid = {id}\nclient = '{client}'\npeer = '{peer}'\nhttp = '{http}'");
    }
    table(&text)
}

/// Applies the options to the configuration `before`, validates the result, and writes it to `path`. Does nothing if
/// the file exists and is unchanged.
fn configure(path: &Path, before: Table, options: &Options) -> Result<()> {
    let mut config = before.clone();
    if options.tls {
        merge(&mut config, table(TLS)?);
    }
    for text in &options.settings {
        merge(&mut config, setting(text)?);
    }
    if config == before && path.exists() {
        return Ok(());
    }
    let text = config.to_string();
    config::Cluster::parse(&text, path).map_err(|invalid| Error::Invalid(format!("--set: {}", invalid.rule())))?;
    let new = path.with_extension("new");
    fs::write(&new, text).and_then(|()| fs::rename(&new, path)).map_err(cannot("write", path))
}

/// Parses `table.key=value`. A value that is not valid TOML is treated as a string.
fn setting(text: &str) -> Result<Table> {
    let parts = text.split_once('=').filter(|(name, _)| name.contains('.') && !name.trim().starts_with("node"));
    let parsed =
        parts.and_then(|(name, value)| text.parse().or_else(|_| format!("{name}={}", Value::from(value)).parse()).ok());
    parsed.ok_or_else(|| {
        Error::Invalid(format!("--set {text:?}: write a setting of cluster.toml like raft.lease_reads=true"))
    })
}

fn merge(into: &mut Table, from: Table) {
    for (key, value) in from {
        match (into.get_mut(&key), value) {
            (Some(Value::Table(into)), Value::Table(from)) => merge(into, from),
            (_, value) => drop(into.insert(key, value)),
        }
    }
}

fn table(text: &str) -> Result<Table> {
    text.parse().map_err(|error| Error::Invalid(format!("dev.toml: {error}")))
}
