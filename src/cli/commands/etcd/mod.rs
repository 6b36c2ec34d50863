//! `meshstore etcd`: migrates keys and leases between an etcd cluster and this one. Both are accessed through etcd's API.

mod copy;
mod remote;

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use meshstore_api::Error;
use meshstore_etcd::wire::{AuthenticateRequest, AuthenticateResponse, path};
use serde_json::json;

use self::{
    copy::{Copier, Differences},
    remote::{Remote, TlsFiles},
};
use crate::{
    failure::Failure,
    output::{cell, fields},
    session::Session,
};

const PASSWORD: &str = "ETCDCTL_PASSWORD";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Copy the keys of an etcd cluster, with their leases, to the namespace etcd
    #[command(
        after_help = "The command writes only what differs, so repeat it after an interruption, or to catch up. In the end it compares both sides, and exits with 5 if they differ. Keys keep their revisions and versions, and the revision of this cluster rises to at least etcd's. Leases keep their IDs, and their TTLs restart. Without --timeout, each attempt of a call may take a minute.\n\nExamples:\n  meshstore etcd import 10.0.0.1:2379,10.0.0.2:2379\n  meshstore etcd import https://etcd:2379 --etcd-ca ca.crt --prefix /service/ --delete"
    )]
    Import(CopyArgs),
    /// Copy the namespace etcd, with its leases, to an etcd cluster
    #[command(
        after_help = "The same as import, in the other direction. In etcd the keys get new revisions and versions.\n\nExample:\n  meshstore etcd export 10.0.0.1:2379"
    )]
    Export(CopyArgs),
    /// Print a token for a user of etcd's API
    #[command(
        after_help = "Set ETCDCTL_PASSWORD to the password. After `etcdctl auth enable` in a cluster without TLS, the commands for the namespace etcd, backups, members, the policy and the audit trail need such a token.\n\nExample:\n  meshstore etcd login root > root.token"
    )]
    Login {
        /// Name of the user
        user: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct CopyArgs {
    /// Addresses of the etcd cluster
    #[arg(value_name = "ETCD", required = true, value_delimiter = ',')]
    etcd: Vec<String>,
    /// Only keys with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Delete the keys that only the target has, and on import overwrite those that are newer in it
    #[arg(long)]
    delete: bool,
    /// CA certificate of etcd. Turns on TLS
    #[arg(long, value_name = "FILE")]
    etcd_ca: Option<PathBuf>,
    /// Certificate that identifies you to etcd
    #[arg(long, value_name = "FILE", requires_all = ["etcd_ca", "etcd_key"])]
    etcd_cert: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", requires = "etcd_cert")]
    etcd_key: Option<PathBuf>,
    /// etcd user name; set ETCDCTL_PASSWORD to the password
    #[arg(long, value_name = "NAME")]
    etcd_user: Option<String>,
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let args = match &self {
            Self::Import(args) | Self::Export(args) => args,
            Self::Login { user } => return log_in(session, user).await,
        };
        let meshstore = connect_meshstore(session).await?;
        let etcd_cluster = args.connect(session.options.timeout).await?;
        let prefix = args.prefix.as_bytes();
        let mut copy = match self {
            Self::Import(_) => Copier::new(etcd_cluster, meshstore, prefix).with_revisions(),
            _ => Copier::new(meshstore, etcd_cluster, prefix),
        };
        let copied = copy.write(args.delete).await?;
        let remaining = copy.compare().await?;
        let deleted = if args.delete { copied.extra } else { 0 };
        let counts = [
            ("keys", remaining.keys),
            ("written", copied.different),
            ("deleted", deleted),
            ("leases", copy.leases()),
            ("differ", remaining.different + remaining.newer + remaining.extra),
        ];
        let json = counts.iter().map(|(name, count)| ((*name).to_owned(), json!(count))).collect();
        let text = || fields(&counts.map(|(name, count)| (name, count.to_string())));
        session.out.print(&serde_json::Value::Object(json), text)?;
        let Differences { first: Some(key), different, newer, .. } = remaining else { return Ok(()) };
        let advice = match different {
            0 if newer > 0 => "the target has newer values, which were kept; --delete makes it equal to the source",
            0 => "only the target has them; --delete removes them",
            _ => "the source is still being written to; stop its clients, and repeat the command",
        };
        Err(Failure::Unmet(format!("keys differ, such as {}: {advice}", cell(&String::from_utf8_lossy(&key)))))
    }
}

impl CopyArgs {
    async fn connect(&self, timeout: Option<Duration>) -> Result<Remote, Failure> {
        let files =
            TlsFiles { ca: self.etcd_ca.as_deref(), cert: self.etcd_cert.as_deref(), key: self.etcd_key.as_deref() };
        let mut remote = Remote::etcd(&self.etcd, files, timeout)?;
        if let Some(name) = &self.etcd_user {
            let password = std::env::var(PASSWORD);
            remote.log_in(name, password.map_err(|_| Failure::usage("--etcd-user needs ETCDCTL_PASSWORD"))?).await?;
        }
        Ok(remote)
    }
}

async fn log_in(session: &Session, user: &str) -> Result<(), Failure> {
    let password = std::env::var(PASSWORD).map_err(|_| Failure::usage(format!("set {PASSWORD} to the password")))?;
    let request = AuthenticateRequest { name: user.into(), password };
    let response = connect_meshstore(session).await?.call(path::AUTHENTICATE, &request).await;
    let AuthenticateResponse { token, .. } = response.map_err(|status| Failure::Failed(status.message().into()))?;
    session.out.print(&json!({ "token": token }), || token)
}

async fn connect_meshstore(session: &Session) -> Result<Remote, Failure> {
    let options = &session.options;
    if options.read.is_some() {
        return Err(Failure::usage("--read does not apply: a copy always reads the newest data"));
    }
    let mut addresses = Vec::new();
    let mut failure = None;
    for (address, response) in session.reader()?.cluster().status_of_all(false).await {
        match response {
            // A node that rejects the caller as unauthenticated is still usable: the caller logs in there.
            Ok(_) | Err(Error::Unauthenticated(_)) => addresses.push(address),
            Err(error) => failure = Some(error),
        }
    }
    if let Some(error) = failure.filter(|_| addresses.is_empty()) {
        return Err(error.into());
    }
    Remote::meshstore(&session.reader()?, &addresses, options.timeout)
}
