//! `[tls]` and `[auth]`: the certificates (mutual TLS) and tokens that authenticate nodes and callers.
//!
//! This has only the paths. `security` reads the files, and reads them again when they change. The file describes all nodes,
//! so `{node}` in a path stands for the id of the node that reads it.

use std::path::{Path, PathBuf};

use serde::Deserialize;
use toml::Spanned;

use super::{Invalid, file::Source};

/// Stands for the node's id in a path.
const NODE_PLACEHOLDER: &str = "{node}";

/// The files of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// Certificates of the authority, in PEM. A certificate that it has signed is accepted.
    pub ca: PathBuf,
    /// This node's certificate, in PEM.
    pub cert: PathBuf,
    /// Its private key, in PEM.
    pub key: PathBuf,
    /// The file with the tokens of clients; without it clients need certificates.
    pub tokens: Option<PathBuf>,
    /// Whether health and metrics are served over TLS, too.
    pub http: bool,
    /// Whether clients may use TLS 1.2, as older ones of etcd must. Nodes among themselves never do.
    pub allow_1_2: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TlsTable {
    ca: Spanned<String>,
    cert: Spanned<String>,
    key: Spanned<String>,
    http: Option<bool>,
    allow_1_2: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AuthTable {
    tokens: Spanned<String>,
}

/// Checks both tables, and returns the paths as they are written.
pub(super) fn read(
    source: &Source<'_>,
    tls: Option<&TlsTable>,
    auth: Option<&AuthTable>,
    nodes: usize,
) -> Result<Option<Tls>, Invalid> {
    let path = |name: &str, text: &Spanned<String>| {
        if text.get_ref().is_empty() {
            return Err(source.invalid(&text.span(), format!("{name} must not be empty")));
        }
        Ok(source.path.parent().unwrap_or(Path::new("")).join(text.get_ref()))
    };
    let tokens = auth.map(|auth| path("tokens", &auth.tokens)).transpose()?;
    let Some(tls) = tls else {
        return match auth {
            None => Ok(None),
            Some(auth) => Err(source.invalid(
                &auth.tokens.span(),
                "tokens need [tls]: in plain text, anybody who sees the traffic could steal them",
            )),
        };
    };
    let ca = path("ca", &tls.ca)?;
    let cert = path("cert", &tls.cert)?;
    let key = path("key", &tls.key)?;
    for (name, text) in [("cert", &tls.cert), ("key", &tls.key)] {
        if nodes > 1 && !text.get_ref().contains(NODE_PLACEHOLDER) && Path::new(text.get_ref()).is_relative() {
            // An absolute path may be another file on each machine.
            let rule = format!(
                "each node needs its own {name}: put {NODE_PLACEHOLDER} into the path, like tls/node-{NODE_PLACEHOLDER}.crt"
            );
            return Err(source.invalid(&text.span(), rule));
        }
    }
    Ok(Some(Tls { ca, cert, key, tokens, http: tls.http.unwrap_or(false), allow_1_2: tls.allow_1_2.unwrap_or(false) }))
}

impl Tls {
    /// The files of this node.
    pub(super) fn for_node(self, id: u64) -> Self {
        let substitute = |path: PathBuf| match path.to_str() {
            Some(text) if text.contains(NODE_PLACEHOLDER) => text.replace(NODE_PLACEHOLDER, &id.to_string()).into(),
            _ => path,
        };
        Self {
            ca: substitute(self.ca),
            cert: substitute(self.cert),
            key: substitute(self.key),
            tokens: self.tokens.map(substitute),
            ..self
        }
    }
}
