//! `[tls]` and `[auth]`: the certificates (mutual TLS) and tokens that authenticate nodes and callers.
//!
//! This module handles only the paths. `security` reads the files, and reads them again when they change. The file
//! describes all nodes, so `{node}` in a path stands for the id of the node that reads it.

use std::path::{Path, PathBuf};

use serde::Deserialize;
use toml::Spanned;

use super::{
    Invalid, JwtIssuer, KeySource, TrustDomain,
    file::Source,
    identities::{JwtTable, Reader, SpiffeTable},
};

/// Stands for the node's id in a path.
const NODE_PLACEHOLDER: &str = "{node}";

/// The TLS and authentication settings of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// The CA's certificates, in PEM. A certificate that it has signed is accepted. Empty if only trust domains are trusted.
    pub ca: PathBuf,
    /// This node's certificate, in PEM.
    pub cert: PathBuf,
    /// Its private key, in PEM.
    pub key: PathBuf,
    /// The file with the tokens of clients.
    pub tokens: Option<PathBuf>,
    /// Whether health and metrics are served over TLS, too.
    pub http: bool,
    /// Whether clients may use TLS 1.2, which older etcd clients need. Connections between nodes never use it.
    pub allow_1_2: bool,
    /// Whether a certificate that names hosts is identified by its common name.
    pub common_names: bool,
    /// The trust domains whose certificates are accepted.
    pub spiffe: Vec<TrustDomain>,
    /// The issuers whose tokens are accepted.
    pub jwt: Vec<JwtIssuer>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TlsTable {
    ca: Option<Spanned<String>>,
    cert: Spanned<String>,
    key: Spanned<String>,
    http: Option<bool>,
    allow_1_2: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AuthTable {
    tokens: Option<Spanned<String>>,
    common_names: Option<Spanned<bool>>,
    #[serde(default)]
    spiffe: Vec<SpiffeTable>,
    #[serde(default)]
    jwt: Vec<JwtTable>,
}

/// Checks both tables, and returns the paths as they are written.
pub(super) fn read(
    source: &Source<'_>,
    tls: Option<&TlsTable>,
    auth: Option<&AuthTable>,
    nodes: usize,
) -> Result<Option<Tls>, Invalid> {
    let path = |name, text| file_path(source, name, text);
    let no_auth = AuthTable::default();
    let auth = auth.unwrap_or(&no_auth);
    let tokens = auth.tokens.as_ref().map(|tokens| path("tokens", tokens)).transpose()?;
    let Some(tls) = tls else { return check_needs_no_tls(source, auth).map(|()| None) };
    let mut reader = Reader::new(source);
    let spiffe = auth.spiffe.iter().map(|table| reader.trust_domain(table)).collect::<Result<_, _>>()?;
    let jwt = auth.jwt.iter().map(|table| reader.issuer(table)).collect::<Result<_, _>>()?;
    let ca = match &tls.ca {
        Some(ca) => path("ca", ca)?,
        None if auth.spiffe.is_empty() => {
            return Err(source.invalid(&tls.cert.span(), "[tls] needs ca, unless there is an [[auth.spiffe]]"));
        }
        None => PathBuf::new(),
    };
    let cert = path("cert", &tls.cert)?;
    let key = path("key", &tls.key)?;
    for (name, text) in [("cert", &tls.cert), ("key", &tls.key)] {
        if nodes > 1 && !text.get_ref().contains(NODE_PLACEHOLDER) && Path::new(text.get_ref()).is_relative() {
            // Absolute paths are exempt, since one may refer to a different file on each machine.
            let rule = format!(
                "each node needs its own {name}: put {NODE_PLACEHOLDER} into the path, like tls/node-{NODE_PLACEHOLDER}.crt"
            );
            return Err(source.invalid(&text.span(), rule));
        }
    }
    Ok(Some(Tls {
        ca,
        cert,
        key,
        tokens,
        http: tls.http.unwrap_or(false),
        allow_1_2: tls.allow_1_2.unwrap_or(false),
        common_names: auth.common_names.as_ref().is_some_and(|setting| *setting.get_ref()),
        spiffe,
        jwt,
    }))
}

fn check_needs_no_tls(source: &Source<'_>, auth: &AuthTable) -> Result<(), Invalid> {
    if let Some(tokens) = auth.tokens.as_ref().or(auth.jwt.first().map(|table| &table.issuer)) {
        let rule = "tokens need [tls]: in plain text, anybody who sees the traffic could steal them";
        return Err(source.invalid(&tokens.span(), rule));
    }
    if let Some(common_names) = &auth.common_names {
        return Err(source.invalid(&common_names.span(), "common_names needs [tls]: it concerns client certificates"));
    }
    match auth.spiffe.first() {
        Some(table) => {
            Err(source.invalid(&table.trust_domain.span(), "[[auth.spiffe]] needs [tls], with the node's cert and key"))
        }
        None => Ok(()),
    }
}

/// Resolves a path relative to the directory of the configuration file.
pub(super) fn file_path(source: &Source<'_>, name: &str, text: &Spanned<String>) -> Result<PathBuf, Invalid> {
    if text.get_ref().is_empty() {
        return Err(source.invalid(&text.span(), format!("{name} must not be empty")));
    }
    Ok(source.path.parent().unwrap_or(Path::new("")).join(text.get_ref()))
}

impl Tls {
    /// The file `ca`, if there is one.
    pub fn authority(&self) -> Option<&PathBuf> {
        Some(&self.ca).filter(|ca| !ca.as_os_str().is_empty())
    }

    /// Whether clients may have tokens, our own or those of an issuer.
    pub fn accepts_tokens(&self) -> bool {
        self.tokens.is_some() || !self.jwt.is_empty()
    }

    /// Replaces `{node}` in all paths with the id of a node.
    pub(super) fn for_node(self, id: u64) -> Self {
        let substitute = |path: PathBuf| match path.to_str() {
            Some(text) if text.contains(NODE_PLACEHOLDER) => text.replace(NODE_PLACEHOLDER, &id.to_string()).into(),
            _ => path,
        };
        let domain = |domain: TrustDomain| TrustDomain { bundle: substitute(domain.bundle), ..domain };
        let issuer = |issuer: JwtIssuer| JwtIssuer {
            keys: match issuer.keys {
                KeySource::File(path) => KeySource::File(substitute(path)),
                other => other,
            },
            ca: issuer.ca.map(substitute),
            token_file: issuer.token_file.map(substitute),
            ..issuer
        };
        Self {
            ca: substitute(self.ca),
            cert: substitute(self.cert),
            key: substitute(self.key),
            tokens: self.tokens.map(substitute),
            spiffe: self.spiffe.into_iter().map(domain).collect(),
            jwt: self.jwt.into_iter().map(issuer).collect(),
            ..self
        }
    }
}
