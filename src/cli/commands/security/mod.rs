//! `meshstore security`: creates a certificate authority in a directory, and the certificates and tokens that it issues.
//! It contacts no node; the operator copies the files to the nodes.
//!
//! Nothing is overwritten without `--replace`, except by commands whose purpose is to replace files. Each file is
//! replaced atomically, so a node that reloads it sees either the old or the new content. Keys and tokens are readable
//! only by their owner.

mod authority;

use std::{
    fmt::Display,
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand};
use meshstore_api::model::{Principal, millis, settings_file, text_file};
use meshstore_platform::{
    Environment,
    config::{self, Cluster},
    security::{
        issue::{Authority, Issued},
        tokens::{Token, Tokens, date},
    },
};
use serde_json::json;

use super::serve::load_cluster;
use crate::{
    failure::Failure,
    output::{Output, table},
};

const CA_CERT: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
const TOKENS: &str = "tokens.toml";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The default lifetime of a certificate or token.
const DEFAULT_DAYS: u32 = 365;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a certificate authority, certificates for all nodes, and a certificate and token for the first
    /// administrator
    #[command(
        after_help = "Never copy ca.key to a node: it signs every certificate, so whoever has it can impersonate anybody.\n\nExamples:\n  meshstore security init tls --config cluster.toml\n  meshstore security init tls --node 1=node-1.example,10.0.0.1 \\\n    --node 2=10.0.0.2 --node 3=10.0.0.3"
    )]
    Init {
        /// Directory for all files; it must be new or empty
        dir: PathBuf,
        /// Configuration file that lists the nodes; not read if --node is given
        #[arg(long, env = "MESHSTORE_CONFIG", value_name = "FILE", default_value = "cluster.toml")]
        config: PathBuf,
        /// Id of a node, with the host names and IP addresses at which it is reached; repeat --node for each
        #[arg(long, value_name = "ID=HOST,...", value_parser = node)]
        node: Vec<Node>,
        #[command(flatten)]
        validity: Validity,
    },
    /// Create a certificate for a node, a service or a person, or replace one
    #[command(
        after_help = "Examples:\n  meshstore security cert tls --service billing\n  meshstore security cert tls --node 4=node-4.example,10.0.0.4\n  meshstore security cert tls --node 1=node-1.example,10.0.0.1 --replace"
    )]
    Cert {
        /// Directory with ca.crt and ca.key, as `security init` created it
        dir: PathBuf,
        /// Node that it is for, with the host names and IP addresses at which the node is reached
        #[arg(long, value_name = "ID=HOST,...", value_parser = node, conflicts_with_all = ["service", "person"])]
        node: Option<Node>,
        #[command(flatten)]
        client: Client,
        #[command(flatten)]
        validity: Validity,
        /// Overwrite the earlier certificate and its key
        #[arg(long)]
        replace: bool,
    },
    /// Replace all certificates in a directory, and their keys; names and hosts stay
    #[command(after_help = "Example:\n  meshstore security renew tls")]
    Renew {
        /// Directory with ca.crt, ca.key and the certificates
        dir: PathBuf,
        #[command(flatten)]
        validity: Validity,
    },
    /// Replace the certificate authority while the cluster runs
    #[command(subcommand)]
    Ca(authority::Command),
    /// Manage tokens, for clients without certificates
    #[command(subcommand)]
    Token(TokenCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token and print it; it is stored nowhere, so it cannot be shown again
    #[command(
        after_help = "Then copy tokens.toml to all nodes. They read it without a restart.\n\nExample:\n  meshstore security token create tls --service billing --days 90 > billing.token"
    )]
    Create {
        #[command(flatten)]
        token: NewToken,
        /// Days until the token expires, up to 36500
        #[arg(long, value_name = "N", default_value_t = DEFAULT_DAYS, value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
    },
    /// Like `create`, but without --days the token never expires
    #[command(after_help = "Example:\n  meshstore security token add tls --service billing > billing.token")]
    Add {
        #[command(flatten)]
        token: NewToken,
        /// Days until the token expires, up to 36500 [default: valid until it is revoked]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: Option<u32>,
    },
    /// List all tokens, without their secrets
    #[command(after_help = "Example:\n  meshstore security token list tls")]
    List {
        /// Directory with tokens.toml
        dir: PathBuf,
    },
    /// Revoke a token
    #[command(
        after_help = "Then copy tokens.toml to all nodes. They read it without a restart, and refuse the token from then on.\n\nExample:\n  meshstore security token revoke tls 3fa94c10"
    )]
    Revoke {
        /// Directory with tokens.toml
        dir: PathBuf,
        /// Id of the token, as `token list` shows it. It is also the part of the token between the underscores
        id: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct NewToken {
    /// Directory with tokens.toml
    dir: PathBuf,
    #[command(flatten)]
    client: Client,
}

/// The client that gets a certificate or token.
#[derive(Args, Debug)]
pub(crate) struct Client {
    /// Name of the service (a program) that it is for
    #[arg(long, value_name = "NAME", conflicts_with = "person")]
    service: Option<String>,
    /// Name of the person that it is for
    #[arg(long, value_name = "NAME")]
    person: Option<String>,
}

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Validity {
    /// Days until a certificate expires, up to 3650
    #[arg(long, value_name = "N", default_value_t = DEFAULT_DAYS, value_parser = clap::value_parser!(u32).range(1..=3_650))]
    days: u32,
}

/// A node, and the hosts at which it is reached.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    id: u64,
    hosts: Vec<String>,
}

fn node(text: &str) -> Result<Node, String> {
    let usage_hint = "write it like 1=node-1.example,10.0.0.1";
    let (id, hosts) = text.split_once('=').ok_or(usage_hint)?;
    let id = id.parse().ok().filter(|id| *id > 0).ok_or(usage_hint)?;
    let host = |host: &str| {
        // Validate the host with the configuration's address parser, which needs a port.
        let bracketed = if host.contains(':') { format!("[{host}]:1") } else { format!("{host}:1") };
        let address: Result<config::Address, _> = bracketed.parse();
        address.map(|address| address.host().to_owned()).map_err(|_| format!("\"{host}\" is not a host; {usage_hint}"))
    };
    Ok(Node { id, hosts: hosts.split(',').map(host).collect::<Result<_, _>>()? })
}

impl Client {
    fn principal(&self) -> Result<Option<Principal>, Failure> {
        let text = match (&self.service, &self.person) {
            (Some(name), _) => format!("service/{name}"),
            (None, Some(name)) => format!("person/{name}"),
            (None, None) => return Ok(None),
        };
        text.parse().map(Some).map_err(Failure::usage)
    }

    fn required(&self) -> Result<Principal, Failure> {
        self.principal()?
            .ok_or_else(|| Failure::usage("name the owner of the token: pass --service NAME or --person NAME"))
    }
}

impl Command {
    pub(crate) fn run(self, out: Output) -> Result<(), Failure> {
        let now_ms = Environment::real().clock.wall_ms();
        match self {
            Self::Init { dir, config, node, validity } => init(&out, &dir, &config, node, validity, now_ms),
            Self::Cert { dir, node, client, validity, replace } => {
                let ca = authority::open(&dir)?;
                let validity = validity.days * DAY;
                let (name, issued) = match (node, client.principal()?) {
                    (Some(Node { id, hosts }), _) => (format!("node-{id}"), ca.node(id, &hosts, now_ms, validity)),
                    (None, Some(principal)) => (file_name(&principal), ca.client(&principal, now_ms, validity)),
                    (None, None) => {
                        return Err(Failure::usage(
                            "name the owner of the certificate: pass --node, --service or --person",
                        ));
                    }
                };
                let issued = issued.map_err(Failure::Failed)?;
                let files = key_pair_files(&dir, &name, &issued);
                write_all(&files, replace)?;
                let names: Vec<_> = files.iter().map(|file| file.path.display().to_string()).collect();
                out.print(&json!({ "files": names }), || format!("wrote {}", names.join(" and ")))
            }
            Self::Renew { dir, validity } => authority::renew(&out, &dir, validity, now_ms),
            Self::Ca(command) => command.run(&out, now_ms),
            Self::Token(command) => command.run(&out, now_ms),
        }
    }
}

/// A file to be written.
struct File<'a> {
    path: PathBuf,
    content: &'a str,
    mode: u32,
}

fn key_pair_files<'a>(dir: &Path, name: &str, issued: &'a Issued) -> [File<'a>; 2] {
    // The key is written first: a node keeps its old pair until the matching certificate appears.
    [
        File { path: dir.join(format!("{name}.key")), content: &issued.key, mode: 0o600 },
        File { path: dir.join(format!("{name}.crt")), content: &issued.cert, mode: 0o644 },
    ]
}

/// The file name stem for a client's certificate and key. It cannot collide with those of nodes, which are `node-ID`.
fn file_name(principal: &Principal) -> String {
    principal.to_string().replace('/', "-")
}

fn init(
    out: &Output,
    dir: &Path,
    config: &Path,
    nodes: Vec<Node>,
    validity: Validity,
    now_ms: u64,
) -> Result<(), Failure> {
    let nodes = if nodes.is_empty() { nodes_of(&load_cluster(config)?) } else { nodes };
    let mut ids: Vec<u64> = nodes.iter().map(|node| node.id).collect();
    ids.sort_unstable();
    let duplicate = ids.iter().zip(ids.iter().skip(1)).find(|(one, next)| one == next);
    if let Some((id, _)) = duplicate {
        return Err(Failure::usage(format!(
            "node {id} is given twice: list all its hosts in one --node, separated by commas"
        )));
    }
    let names = create(dir, &nodes, validity, now_ms)?;
    out.print(&json!({ "files": names, "nodes": ids }), || next_steps(dir, &ids))
}

/// Creates the same files as `security init`, for the nodes of a cluster. Returns the paths of the files.
pub(crate) fn create_for(cluster: &Cluster, dir: &Path) -> Result<Vec<String>, Failure> {
    create(dir, &nodes_of(cluster), Validity { days: DEFAULT_DAYS }, Environment::real().clock.wall_ms())
}

fn create(dir: &Path, nodes: &[Node], validity: Validity, now_ms: u64) -> Result<Vec<String>, Failure> {
    match fs::read_dir(dir).map(|mut entries| entries.next().is_none()) {
        Ok(true) => {}
        Ok(false) => {
            let rule = format!("{} is not empty; nothing was written. A CA is created only once", dir.display());
            return Err(Failure::Failed(rule));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|error| unwritable(dir, &error))?;
        }
        Err(error) => return Err(unwritable(dir, &error)),
    }
    let failed = Failure::Failed;
    let (authority, ca) = Authority::found("meshstore", now_ms).map_err(failed)?;
    let admin = Principal::Person("admin".into());
    let mut tokens = Tokens::default();
    let expires_ms = now_ms.saturating_add(millis(validity.days.max(DEFAULT_DAYS) * DAY));
    let token = format!("{}\n", tokens.add(admin.clone(), now_ms, Some(expires_ms)).map_err(failed)?);
    let list = tokens.text();
    let validity = validity.days * DAY;
    let mut issued = Vec::new();
    for Node { id, hosts } in nodes {
        issued.push((format!("node-{id}"), authority.node(*id, hosts, now_ms, validity).map_err(failed)?));
    }
    issued.push(("admin".into(), authority.client(&admin, now_ms, validity).map_err(failed)?));
    let mut files = vec![
        File { path: dir.join(CA_KEY), content: &ca.key, mode: 0o600 },
        File { path: dir.join(CA_CERT), content: &ca.cert, mode: 0o644 },
        File { path: dir.join(TOKENS), content: &list, mode: 0o600 },
        File { path: dir.join("admin.token"), content: &token, mode: 0o600 },
    ];
    files.extend(issued.iter().flat_map(|(name, issued)| key_pair_files(dir, name, issued)));
    write_all(&files, false)?;
    Ok(files.iter().map(|file| file.path.display().to_string()).collect())
}

fn nodes_of(cluster: &Cluster) -> Vec<Node> {
    let hosts = |node: &config::Node| {
        let mut hosts: Vec<String> =
            [&node.client, &node.peer, &node.http].map(|address| address.host().to_owned()).into();
        hosts.sort();
        hosts.dedup();
        hosts
    };
    cluster.nodes.iter().map(|node| Node { id: node.id, hosts: hosts(node) }).collect()
}

fn next_steps(dir: &Path, ids: &[u64]) -> String {
    let display_dir = dir.display();
    let ids = ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    format!(
        "created a CA, certificates for the nodes {ids}, and a certificate and a token for person/admin

Next:
1. Keep {display_dir}/ca.key in a safe place, not on a node: whoever has it can impersonate anybody.
2. Add to cluster.toml (paths are relative to it):

   [tls]
   ca = \"{display_dir}/ca.crt\"
   cert = \"{display_dir}/node-{{node}}.crt\"
   key = \"{display_dir}/node-{{node}}.key\"

   [auth]
   tokens = \"{display_dir}/tokens.toml\"

3. Copy to each node: ca.crt, tokens.toml, and its own node-ID.crt and node-ID.key. Start the nodes.
4. Try it: meshstore --ca {display_dir}/ca.crt --token-file {display_dir}/admin.token status
5. person/admin may do everything, others only what you grant them: meshstore policy grant --help
6. The certificates and the token expire. `meshstore doctor` warns 30 days before."
    )
}

impl NewToken {
    fn issue(self, out: &Output, days: Option<u32>, now_ms: u64) -> Result<(), Failure> {
        let path = self.dir.join(TOKENS);
        let principal = self.client.required()?;
        let mut tokens = read(&path)?;
        let expires_ms = days.map(|days| now_ms / 1_000 * 1_000 + millis(days * DAY));
        let token = tokens.add(principal.clone(), now_ms, expires_ms).map_err(Failure::Failed)?;
        write_all(&[File { path, content: &tokens.text(), mode: 0o600 }], true)?;
        let result = json!({ "token": token, "principal": principal.to_string(), "expires_ms": expires_ms });
        out.print(&result, || token)
    }
}

impl TokenCommand {
    fn run(self, out: &Output, now_ms: u64) -> Result<(), Failure> {
        match self {
            Self::Create { token, days } => token.issue(out, Some(days), now_ms),
            Self::Add { token, days } => token.issue(out, days, now_ms),
            Self::List { dir } => {
                let tokens = read(&dir.join(TOKENS))?;
                let mut tokens: Vec<&Token> = tokens.iter().collect();
                tokens.sort_by_key(|token| (token.created_ms, &token.id));
                let items: Vec<_> = tokens.iter().map(|token| token_json(token, now_ms)).collect();
                out.print(&json!({ "items": items }), || match tokens.is_empty() {
                    true => "none".into(),
                    false => table(
                        &["id", "principal", "created", "expires"],
                        tokens.iter().map(|token| token_row(token, now_ms)),
                    ),
                })
            }
            Self::Revoke { dir, id } => {
                let path = dir.join(TOKENS);
                let mut tokens = read(&path)?;
                let revoked = tokens
                    .revoke(&id)
                    .ok_or_else(|| Failure::Api(meshstore_api::Error::NotFound { kind: "token", name: id.clone() }))?;
                write_all(&[File { path, content: &tokens.text(), mode: 0o600 }], true)?;
                out.print(&json!({ "id": id, "principal": revoked.principal.to_string() }), || {
                    format!(
                        "revoked {id} of {}: copy tokens.toml to all nodes, which reload it automatically",
                        revoked.principal
                    )
                })
            }
        }
    }
}

fn token_json(token: &Token, now_ms: u64) -> serde_json::Value {
    json!({
        "id": token.id, "principal": token.principal.to_string(), "created_ms": token.created_ms,
        "expires_ms": token.expires_ms, "expired": token.has_expired(now_ms),
    })
}

fn token_row(token: &Token, now_ms: u64) -> Vec<String> {
    let expires = match token.expires_ms {
        None => "never".into(),
        Some(ms) if token.has_expired(now_ms) => format!("{} (expired)", date(ms)),
        Some(ms) => date(ms),
    };
    vec![token.id.clone(), token.principal.to_string(), date(token.created_ms), expires]
}

fn read(path: &Path) -> Result<Tokens, Failure> {
    Tokens::parse(&text(path)?, path).map_err(Failure::Failed)
}

fn text(path: &Path) -> Result<String, Failure> {
    let read_error = |reason: &dyn Display| Failure::Failed(format!("cannot read {}: {reason}", path.display()));
    let bytes = fs::File::open(path).and_then(settings_file::read).map_err(|error| read_error(&error))?;
    text_file::text(bytes).map_err(|reason| read_error(&reason))
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::Failed(format!("cannot write {}: {error}", path.display()))
}

/// Writes the files. Writes none if one exists and `replace` is not set.
fn write_all(files: &[File<'_>], replace: bool) -> Result<(), Failure> {
    if let Some(existing) = files.iter().find(|file| !replace && file.path.exists()) {
        let rule =
            format!("{} already exists; nothing was written. Pass --replace to renew it", existing.path.display());
        return Err(Failure::Failed(rule));
    }
    for File { path, content, mode } in files {
        // Write to a temporary file and rename it, so that no reader sees a partial file.
        let mut temporary = path.clone().into_os_string();
        temporary.push(".new");
        let write = || {
            let _ = fs::remove_file(&temporary);
            let mut file = OpenOptions::new().write(true).create_new(true).mode(*mode).open(&temporary)?;
            file.write_all(content.as_bytes())?;
            file.sync_all()?;
            fs::rename(&temporary, path)
        };
        write().map_err(|error| unwritable(path, &error))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_argument_is_parsed_as_an_id_and_hosts() {
        let parsed = node("3=Node-3.example,10.0.0.3,::1").unwrap();
        assert_eq!((parsed.id, parsed.hosts.join(" ")), (3, "node-3.example 10.0.0.3 ::1".into()));
        for invalid in ["", "3", "3=", "=a", "0=a", "x=a", "3=a,,b", "3=a b", "3=0.0.0.0", "3=a:1"] {
            assert!(node(invalid).is_err(), "{invalid}");
        }
    }
}
