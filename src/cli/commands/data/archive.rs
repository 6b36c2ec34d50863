//! `meshstore data archive`: archives of expired documents.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use meshstore_client::{ArchiveLocation, ClusterWide, Documents};
use meshstore_server::backup::archive::documents;
use serde_json::json;

use crate::{
    commands::backup::private_key,
    failure::Failure,
    output::{List, parsed, time},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the archives of a collection, oldest first
    #[command(after_help = "Example:\n  meshstore data archive list shop.orders")]
    List(ArchiveArgs),
    /// Print archived documents, one per line, as input for `meshstore doc insert --lines -`
    #[command(after_help = "\
            Examples:\n  \
            meshstore data archive read shop.orders | grep customer-7\n  \
            meshstore data archive read shop.orders --identity backup.key \\\n    \
            --name 01KD0M5V3W9Q4T6X8Z2B4D6F8H-200")]
    Read {
        #[command(flatten)]
        args: ArchiveArgs,
        /// Only documents in this archive
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
        /// File with a private key (from `age-keygen`) to decrypt the archives
        #[arg(long, value_name = "FILE")]
        identity: Option<PathBuf>,
    },
}

#[derive(Args, Debug)]
pub(crate) struct ArchiveArgs {
    /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service. May have been dropped
    collection: String,
    /// Archives of another cluster, such as the one from which this one was restored: the first eight digits of its ID
    #[arg(long, value_name = "DIGITS", default_value = "", hide_default_value = true)]
    cluster: String,
}

impl ArchiveArgs {
    async fn find(
        self,
        session: &Session,
        service: &str,
    ) -> Result<(Documents, ClusterWide<Vec<ArchiveLocation>>), Failure> {
        let documents = session.reader()?.broker(service).collection(self.collection);
        let archives = documents.archives(&self.cluster).await?;
        Ok((documents, archives))
    }
}

/// Errors: `Unavailable` if a node did not respond, since some archives may exist only there.
fn require_all_nodes(silent: &[(String, meshstore_api::Error)]) -> Result<(), Failure> {
    let Some((address, error)) = silent.first() else { return Ok(()) };
    Err(Failure::Unavailable(format!(
        "archives may be missing, because {address} did not list its own: {error}; try again when all nodes respond"
    )))
}

impl Command {
    pub(crate) async fn run(self, session: &Session, service: &str) -> Result<(), Failure> {
        match self {
            Self::List(args) => {
                let (_, ClusterWide { found, silent, .. }) = args.find(session, service).await?;
                let item = |ArchiveLocation { archive, address, .. }: &ArchiveLocation| {
                    json!({
                        "name": archive.name, "at_ms": archive.at_ms, "documents": archive.documents, "bytes": archive.bytes,
                        "endpoint": address,
                    })
                };
                let row = |ArchiveLocation { archive, .. }: &ArchiveLocation| {
                    vec![
                        archive.name.clone(),
                        time(archive.at_ms),
                        archive.documents.to_string(),
                        archive.bytes.to_string(),
                    ]
                };
                let items = found.iter().map(item).collect();
                let rows = found.iter().map(row).collect();
                session
                    .out
                    .list(&["archive", "written at", "documents", "bytes"], List { items, rows, ..List::default() })?;
                require_all_nodes(&silent)
            }
            Self::Read { args, name, identity } => {
                let key = identity.as_deref().map(private_key).transpose()?;
                let (collection, ClusterWide { mut found, silent, .. }) = args.find(session, service).await?;
                let is_named = name.is_some();
                if let Some(name) = name {
                    found.retain(|entry| entry.archive.name == name);
                    if found.is_empty() {
                        require_all_nodes(&silent)?;
                        let missing =
                            meshstore_api::Error::NotFound { kind: meshstore_api::model::kind::ARCHIVE, name };
                        return Err(missing.into());
                    }
                }
                let mut all = Vec::new();
                let mut printer = session.out.documents();
                for entry in &found {
                    let text = documents(&entry.archive.name, collection.read_archive(entry).await?, key.as_ref())?;
                    match session.out.json {
                        true => all.extend(text.lines().map(parsed)),
                        false => text.lines().try_for_each(|line| printer.print(line))?,
                    }
                }
                match session.out.json {
                    true => session.out.line(&json!(all).to_string())?,
                    false => printer.finish()?,
                }
                if is_named { Ok(()) } else { require_all_nodes(&silent) }
            }
        }
    }
}
