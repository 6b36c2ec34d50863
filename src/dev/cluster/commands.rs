//! The `meshstore` commands that the supervisor runs: `serve` for each node, and the setup commands an operator would
//! use.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::Path,
    process::Stdio,
};

use tokio::process::Command;

use super::Supervisor;
use crate::{Error, Process, Result, cannot};

/// Environment variables that child processes must not inherit, because they apply to the user's own nodes or
/// transactions.
const NOT_INHERITED: [&str; 6] = [
    "MESHSTORE_CLIENT",
    "MESHSTORE_PEER",
    "MESHSTORE_HTTP",
    "MESHSTORE_JOIN",
    "MESHSTORE_TRANSACTION",
    "NOTIFY_SOCKET",
];
const CREDENTIALS: [&str; 6] = [
    "MESHSTORE_CA",
    "MESHSTORE_CERT",
    "MESHSTORE_KEY",
    "MESHSTORE_SERVER_ID",
    "MESHSTORE_TOKEN",
    "MESHSTORE_TOKEN_FILE",
];

impl Supervisor {
    /// The environment variables that point clients at the cluster. Those without a value must be unset, since they
    /// belong to another cluster.
    pub(super) fn environment(&self) -> BTreeMap<String, Option<String>> {
        let mut variables = BTreeMap::new();
        if !self.layout.has_users_certificates() {
            variables.extend(CREDENTIALS.map(|name| (name.to_owned(), None)));
        }
        let mut set = |name: &str, value: String| variables.insert(name.to_owned(), Some(value));
        set("MESHSTORE_ENDPOINTS", self.state().endpoints().join(","));
        set("MESHSTORE_DEV_CLUSTER", self.layout.directory.display().to_string());
        if let Some(tls) = self.layout.tls() {
            set("MESHSTORE_CA", tls.join("ca.crt").display().to_string());
            set("MESHSTORE_TOKEN_FILE", tls.join("admin.token").display().to_string());
        }
        variables
    }

    pub(super) fn connect(&self, program: &mut std::process::Command) {
        for (name, value) in self.environment() {
            match value {
                Some(value) => program.env(name, value),
                None => program.env_remove(name),
            };
        }
    }

    /// Starts the nodes among `ids` that are down, without waiting for them.
    pub(super) fn start_nodes(&self, ids: &[u64]) -> Result<()> {
        for &id in ids {
            let mut serve = self.command().into_std();
            let mut state = self.state();
            if state.is_stopping {
                return Err(Error::Unavailable("the cluster is stopping".into()));
            }
            let others = state.members.iter().filter(|(other, _)| **other != id);
            let peers: Vec<_> = others.map(|(_, other)| other.addresses.peer.clone()).collect();
            let Some(member) = state.members.get_mut(&id).filter(|member| member.process.is_none()) else { continue };
            serve.arg("serve").arg("--config").arg(&self.layout.config_file);
            serve.args(["--node", &id.to_string(), "--data"]).arg(self.layout.data(id));
            if self.layout.is_added(id) {
                let addresses = &member.addresses;
                serve.args(["--client", &addresses.client, "--peer", &addresses.peer, "--http", &addresses.http]);
                serve.args(peers.iter().flat_map(|peer| ["--join", peer]));
            }
            let log = self.layout.log(id);
            serve
                .stdout(Stdio::null())
                .stderr(File::options().create(true).append(true).open(&log).map_err(cannot("write", &log))?);
            let process = Process::spawn_with_faults(serve, member.faults.clone(), Some(self.url.clone()));
            member.process = Some(process.map_err(cannot("run", &self.binary))?);
            member.is_terminating = false;
            member.crash = None;
        }
        Ok(())
    }

    /// Issues certificates for the nodes in `ids` that have none. The first call also creates the CA and the
    /// administrator's token.
    pub(super) async fn issue_certificates(&self, ids: &[u64]) -> Result<()> {
        let Some(tls) = self.layout.tls() else { return Ok(()) };
        for id in ids.iter().filter(|id| !tls.join(format!("node-{id}.crt")).exists()) {
            let verb = if tls.join("ca.crt").exists() { "cert" } else { "init" };
            let node = format!("{id}=127.0.0.1,localhost");
            self.run(self.command().args(["security", verb, "--node", &node]).arg(&tls), &[]).await?;
        }
        Ok(())
    }

    /// Restores a backup as node 1.
    pub(super) async fn restore(&self, backup: &Path) -> Result<()> {
        let data = self.layout.data(1);
        let mut restore = self.command();
        restore.args(["backup", "restore", "--node", "1", "--config"]).arg(&self.layout.config_file);
        self.run(restore.arg("--data").arg(&data).arg("--").arg(backup), &[]).await.inspect_err(|_| {
            // Both were just created. If left, the next attempt would mistake them for an existing cluster.
            let _ = fs::remove_dir_all(&data);
            let _ = fs::remove_file(&self.layout.config_file);
        })
    }

    /// Runs `meshstore GROUP apply FILE`.
    pub(super) async fn apply(&self, group: &str, file: &Path) -> Result<()> {
        self.run(self.command().args([group, "apply", "--"]).arg(file), &[]).await
    }

    /// A `meshstore` command that connects to the cluster as its administrator.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.binary);
        for name in NOT_INHERITED {
            command.env_remove(name);
        }
        self.connect(command.as_std_mut());
        command
    }

    /// Runs a command to completion. Errors: if its exit code is neither 0 nor in `tolerated`; the message is its
    /// output.
    pub(super) async fn run(&self, command: &mut Command, tolerated: &[i32]) -> Result<()> {
        let output =
            command.stdin(Stdio::null()).kill_on_drop(true).output().await.map_err(cannot("run", &self.binary))?;
        let message = String::from_utf8_lossy(&[output.stderr, output.stdout].concat())
            .trim()
            .trim_start_matches("error: ")
            .to_owned();
        match output.status.code() {
            Some(code) if code == 0 || tolerated.contains(&code) => Ok(()),
            _ if message.is_empty() => {
                Err(Error::Failed(format!("{} has ended ({})", self.binary.display(), output.status)))
            }
            Some(2) => Err(Error::Invalid(message)),
            _ => Err(Error::Failed(message)),
        }
    }
}
