//! What a node's connections depend on, for `meshstore doctor`: authorities, tokens, host names, and the files themselves.
//!
//! The report only states facts, which the command evaluates. It contains no secrets.

use std::sync::PoisonError;

use meshstore_api::proto::v1::{Credential, TlsReport};
use rustls::pki_types::{CertificateDer, pem::PemObject};

use super::{Security, credentials::certified, tokens::Token};
use crate::config::Address;

impl Security {
    /// Describes the certificates and tokens in use. `addresses` are those at which the node is called with TLS.
    pub fn report(&self, addresses: &[Address]) -> TlsReport {
        let describe_token = |token: &Token| Credential {
            name: format!("{} of {}", token.id, token.principal),
            expires_at_ms: token.expires_ms,
        };
        let uncovered = addresses.iter().filter(|address| !self.is_valid_for(address.host()));
        TlsReport {
            authorities: self.credentials().authorities.clone(),
            tokens: self.tokens.load().iter().map(describe_token).collect(),
            uncovered_addresses: uncovered.map(ToString::to_string).collect(),
            files_problem: self.check_files().err().unwrap_or_default(),
        }
    }

    /// Checks the content that was read last as a start would. The node may still use an earlier one.
    fn check_files(&self) -> Result<(), String> {
        let contents = self.contents.lock().unwrap_or_else(PoisonError::into_inner);
        contents.parse_credentials(&self.files, self.node, &self.clock)?;
        contents.parse_tokens(&self.files).map(drop)
    }
}

/// Subject and expiry of each certificate in a PEM file, in their order. What is not a certificate is left out.
pub fn certificates_in(pem: &[u8]) -> Vec<Credential> {
    let describe = |der: CertificateDer<'_>| {
        let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
        Some(Credential { name: parsed.subject().to_string(), expires_at_ms: Some(certified(&der).until_ms) })
    };
    CertificateDer::pem_slice_iter(pem).flatten().filter_map(describe).collect()
}
