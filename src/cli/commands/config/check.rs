//! `meshstore config check`: checks offline for mistakes that would prevent a node from starting or being reachable.

use std::{env, path::PathBuf};

use clap::Args;
use meshstore_platform::{
    config::{Cluster, Config, Flags},
    encryption::Keyring,
    security::{Security, oidc::RelyingParty},
};
use meshstore_server::backup::{Backups, Schedule};
use serde_json::json;

use crate::{
    commands::serve::{Setup, load_cluster},
    failure::Failure,
    input,
    output::Output,
};

#[derive(Args, Debug)]
pub(crate) struct Check {
    /// File to check; the same as --config
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    setup: Setup,
}

impl Check {
    pub(super) fn run(self, out: &Output) -> Result<(), Failure> {
        let Self { file, mut setup } = self;
        let is_from_flag =
            |config: &&PathBuf| env::var_os("MESHSTORE_CONFIG").is_none_or(|set| set != config.as_os_str());
        if let Some(file) = &file
            && let Some(config) = setup.node_args.config.as_ref().filter(is_from_flag)
            && file != config
        {
            let file = file.display();
            let config = config.display();
            return Err(Failure::usage(format!("both {file} and --config {config} name a file: pass only one")));
        }
        setup.node_args.config = Some(file.unwrap_or_else(|| setup.file().to_owned()));
        let cluster = load_cluster(setup.file())?;
        let mut notes = config_warnings(&cluster);
        if setup.flags().data_dir.is_none() && cluster.nodes.iter().any(|node| node.data_dir.is_none()) {
            notes.push("a node without data_dir in the file must be started with --data or MESHSTORE_DATA".into());
        }
        let ids =
            setup.node_args.node.map_or_else(|| cluster.nodes.iter().map(|node| node.id).collect(), |id| vec![id]);
        for id in &ids {
            let mut flags = Flags { node: Some(*id), ..setup.flags() };
            // A missing data directory is not an error here: `serve --data` may supply it.
            flags.data_dir.get_or_insert_with(|| "data".into());
            let config = setup.load(flags)?;
            let mut shared_files = config.tls.iter().flat_map(|tls| [tls.authority(), tls.tokens.as_ref()]).flatten();
            if let Some(missing) = shared_files.find(|file| !file.exists()) {
                return Err(Failure::usage(format!("{} does not exist, and every node needs it", missing.display())));
            }
            match &config.encryption {
                Some(encryption) if ids.len() == 1 => {
                    Keyring::open(encryption).map_err(|fault| Failure::usage(format!("node {id}: {fault}")))?;
                }
                Some(_) => {
                    notes.push(format!("the master keys of node {id} were not read: pass --node {id} on its machine"))
                }
                None => {}
            }
            let has_key = config.tls.as_ref().is_none_or(|tls| tls.key.exists());
            if has_key || ids.len() == 1 {
                check_files(&setup, &config).map_err(|reason| Failure::usage(format!("node {id}: {reason}")))?;
            } else {
                notes.push(format!(
                    "the certificate of node {id} was not checked, since its key is not on this machine"
                ));
            }
        }
        let file = setup.file().display().to_string();
        out.print(&json!({ "file": file, "nodes": ids, "notes": notes }), || {
            let listed = ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            let notes: String = notes.iter().map(|note| format!("\nnote: {note}")).collect();
            format!(
                "{} is valid for {} {listed}{notes}",
                input::name(&file),
                if ids.len() == 1 { "node" } else { "nodes" }
            )
        })
    }
}

/// Notes on settings that are valid but probably unintended.
fn config_warnings(cluster: &Cluster) -> Vec<String> {
    let count = cluster.nodes.len();
    let even = count
        .is_multiple_of(2)
        .then(|| format!("{count} nodes survive no more failures than {}: use an odd number", count - 1));
    let local: Vec<_> = cluster.nodes.iter().filter(|node| node.peer.is_loopback()).collect();
    let unreachable = local.first().filter(|_| local.len() < count);
    let unreachable =
        unreachable.map(|node| format!("nodes on other machines cannot reach node {} at {}", node.id, node.peer));
    even.into_iter().chain(unreachable).collect()
}

/// Reads the certificates, keys and tokens that the configuration names, as a node does at startup.
fn check_files(setup: &Setup, config: &Config) -> Result<(), String> {
    let environment = setup.environment();
    Schedule::new(&environment, config, Backups::default()).map_err(|fault| fault.to_string())?;
    let security = Security::from_config(config, &environment.clock).map_err(|fault| fault.to_string())?;
    let (Some(tls), Some(security)) = (&config.tls, security) else { return Ok(()) };
    if let Some(oidc) = &config.console.oidc {
        RelyingParty::new(oidc, &security).map_err(|fault| fault.to_string())?;
    }
    match config.tls_addresses().into_iter().find(|address| !security.is_valid_for(address.host())) {
        None => Ok(()),
        Some(address) => Err(format!(
            "{} is not valid for {}, so no client could connect to {address}; make a new one with `meshstore security cert`",
            tls.cert.display(),
            address.host()
        )),
    }
}
