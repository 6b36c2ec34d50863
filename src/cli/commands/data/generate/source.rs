//! Where the desired collections are declared: in a manifest, or as tables in TypeScript.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use meshstore_api::{limits, model::document::Collection};
use meshstore_client::{Broker, Client, ManifestOptions};
use meshstore_embedded::Loopback;
use meshstore_platform::Environment;

use super::tables;
use crate::{commands::backup::with_private_dir, failure::Failure, input};

#[derive(Clone, Copy)]
pub(in crate::commands::data) enum Source<'p> {
    Manifest(&'p Path),
    /// Modules, or directories of them.
    Tables(&'p [PathBuf]),
}

impl<'p> Source<'p> {
    /// The source that `--manifest` or `--tables` names, if any.
    pub(in crate::commands::data) fn of(manifest: Option<&'p Path>, tables: &'p [PathBuf]) -> Option<Self> {
        manifest.map(Self::Manifest).or((!tables.is_empty()).then_some(Self::Tables(tables)))
    }

    /// How messages refer to this source.
    pub(super) fn noun(self) -> &'static str {
        match self {
            Self::Manifest(_) => "the manifest",
            Self::Tables(_) => "the declaration of the tables",
        }
    }

    /// The declared collections, obtained by applying the source to an empty temporary node.
    pub(super) async fn collections(self, service: &str) -> Result<Vec<Collection>, Failure> {
        with_private_dir(&Environment::real(), &std::env::temp_dir(), async |directory| {
            let node = Loopback::open(&directory).await?;
            let load = async {
                let broker = Client::connect([node.endpoint()]).await?.broker(service);
                match self {
                    Self::Manifest(path) => apply_manifest(&broker, path).await?,
                    Self::Tables(paths) => tables::declare(&broker, paths).await?,
                }
                Ok(broker.all_collections(service).await?)
            };
            let result = load.await;
            node.close().await.map_err(Failure::from).and(result)
        })
        .await
    }
}

impl fmt::Display for Source<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Manifest(path) => write!(f, "{}", path.display()),
            Self::Tables(_) => f.write_str("the tables"),
        }
    }
}

async fn apply_manifest(broker: &Broker, path: &Path) -> Result<(), Failure> {
    let text = input::file_text(&path.to_string_lossy(), limits::VALUE_BYTES)?;
    let applied = broker.apply(&text, ManifestOptions::default()).await?;
    match applied.collections.iter().find(|collection| !collection.error.is_empty()) {
        Some(collection) => Err(Failure::usage(format!("{}: {}", collection.name, collection.error))),
        None => Ok(()),
    }
}
