//! Replaces the certificate authority of a running cluster in three steps: `ca add`, `renew`, `ca retire`.
//!
//! `ca.crt` holds all trusted CAs; the one whose key is in `ca.key` signs new certificates. Each step can be repeated
//! after a crash.

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::Subcommand;
use meshstore_platform::security::{
    certificates_in,
    issue::{Authority, is_authority},
    tokens::date,
};
use serde_json::json;

use super::{CA_CERT, CA_KEY, DAY, File, Validity, key_pair_files, text, write_all};
use crate::{
    failure::Failure,
    output::{Output, shell_quote},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a new CA that signs from now on; the old one stays trusted
    #[command(
        after_help = "This replaces ca.key, and adds a certificate to ca.crt.\n\nExample:\n  meshstore security ca add tls"
    )]
    Add {
        /// Directory with ca.crt
        dir: PathBuf,
    },
    /// Stop trusting all CAs but the one that signs
    #[command(after_help = "Example:\n  meshstore security ca retire tls")]
    Retire {
        /// Directory with ca.crt and ca.key
        dir: PathBuf,
    },
}

impl Command {
    pub(super) fn run(self, out: &Output, now_ms: u64) -> Result<(), Failure> {
        match self {
            Self::Add { dir } => add(out, &dir, now_ms),
            Self::Retire { dir } => retire(out, &dir),
        }
    }
}

/// Loads the signing CA.
pub(super) fn open(dir: &Path) -> Result<Authority, Failure> {
    let ca = Authority::open(&text(&dir.join(CA_CERT))?, &text(&dir.join(CA_KEY))?);
    ca.map_err(|rule| Failure::Failed(format!("{}: {rule}", dir.display())))
}

fn add(out: &Output, dir: &Path, now_ms: u64) -> Result<(), Failure> {
    let path = dir.join(CA_CERT);
    let old = text(&path)?;
    if !is_authority(&old) {
        return Err(Failure::Failed(format!("{} is not a CA certificate; nothing was written", path.display())));
    }
    // The name includes the date, because some TLS libraries look up a CA by its name alone.
    let (_, new) = Authority::found(&format!("meshstore, {}", date(now_ms)), now_ms).map_err(Failure::Failed)?;
    let both = new.cert + &old;
    let files =
        [File { path, content: &both, mode: 0o644 }, File { path: dir.join(CA_KEY), content: &new.key, mode: 0o600 }];
    write_all(&files, true)?;
    out.print(&json!({ "files": paths(&files) }), || {
        format!(
            "created a new CA; ca.crt still has the old one, too\n\
             Next: copy ca.crt to all nodes and clients. Then: meshstore security renew {}",
            shell_quote(dir)
        )
    })
}

/// Reissues all certificates in the directory, with new keys.
pub(super) fn renew(out: &Output, dir: &Path, validity: Validity, now_ms: u64) -> Result<(), Failure> {
    let ca = open(dir)?;
    let mut renewed = Vec::new();
    for Certificate { name, pem } in certificates(dir)? {
        let issued = ca.renew(&pem, now_ms, validity.days * DAY);
        let issued = issued
            .map_err(|reason| Failure::Failed(format!("cannot renew {name}.crt: {reason}; nothing was written")))?;
        renewed.push((name, issued));
    }
    if renewed.is_empty() {
        return Err(Failure::Failed(format!(
            "{} has no certificates: make them with `meshstore security cert`",
            dir.display()
        )));
    }
    let files: Vec<_> = renewed.iter().flat_map(|(name, issued)| key_pair_files(dir, name, issued)).collect();
    write_all(&files, true)?;
    let names: Vec<_> = renewed.iter().map(|(name, _)| name.as_str()).collect();
    out.print(&json!({ "files": paths(&files) }), || {
        format!("renewed {}\nNext: copy each certificate and its key to its node or client", names.join(", "))
    })
}

fn retire(out: &Output, dir: &Path) -> Result<(), Failure> {
    let ca = open(dir)?;
    if let Some(Certificate { name, .. }) = certificates(dir)?.iter().find(|found| !ca.has_signed(&found.pem)) {
        return Err(Failure::Failed(format!(
            "{name}.crt is signed by an old CA; nothing was written. Run `meshstore security renew {}` first, or delete \
             the file if nobody needs it",
            shell_quote(dir)
        )));
    }
    let path = dir.join(CA_CERT);
    let retired = certificates_in(text(&path)?.as_bytes()).len().saturating_sub(1);
    write_all(&[File { path, content: &ca.certificate(), mode: 0o644 }], true)?;
    out.print(&json!({ "retired": retired }), || match retired {
        0 => "ca.crt has no old CA".into(),
        _ => format!(
            "ca.crt now has only the new CA\n\
             Next: check with `meshstore doctor --ca {}` that every node has its new certificate. Then copy ca.crt to all nodes and clients",
            shell_quote(dir.join(CA_CERT))
        ),
    })
}

/// The certificate of a node or a client.
struct Certificate {
    /// Its file name, without `.crt`.
    name: String,
    pem: String,
}

fn certificates(dir: &Path) -> Result<Vec<Certificate>, Failure> {
    let unreadable = |error| Failure::Failed(format!("cannot read {}: {error}", dir.display()));
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        if let Some(name) = entry.file_name().to_str().and_then(|name| name.strip_suffix(".crt")) {
            found.push(Certificate { name: name.into(), pem: text(&entry.path())? });
        }
    }
    found.retain(|certificate| !is_authority(&certificate.pem));
    found.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(found)
}

fn paths(files: &[File<'_>]) -> Vec<String> {
    files.iter().map(|file| file.path.display().to_string()).collect()
}
