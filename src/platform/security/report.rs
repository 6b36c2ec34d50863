//! The TLS report for `meshstore doctor`, which covers what a node's connections depend on: CAs, tokens, host names,
//! and the files themselves.
//!
//! The report only states facts, which the CLI evaluates. It contains no secrets.

use std::sync::PoisonError;

use meshstore_api::proto::v1::{Credential, TlsReport};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use x509_parser::time::ASN1Time;

use super::{
    Security,
    credentials::uris,
    reload::{DAY_MS, EXPIRY_WARNING_MS},
    spiffe::trust_domain_of,
    tokens::Token,
};
use crate::config::Address;

impl Security {
    /// Describes the certificates and tokens in use. `addresses` are those at which the node is called with TLS.
    pub fn report(&self, addresses: &[Address]) -> TlsReport {
        let describe_token = |token: &Token| Credential {
            name: format!("{} of {}", token.id, token.principal),
            expires_at_ms: token.expires_ms,
            renew_by_ms: None,
        };
        let uncovered = addresses.iter().filter(|address| !self.is_valid_for(address.host()));
        TlsReport {
            authorities: self.credentials().authorities.clone(),
            tokens: self.tokens.load().iter().map(describe_token).collect(),
            uncovered_addresses: uncovered.map(ToString::to_string).collect(),
            files_problem: self.check_files().err().unwrap_or_default(),
            renew_by_ms: self.credentials().renew_by_ms,
            issuers: self.issuers.report(),
        }
    }

    /// Validates the most recently read file contents as at startup. The node may still use earlier ones.
    pub(super) fn check_files(&self) -> Result<(), String> {
        let contents = self.contents.lock().unwrap_or_else(PoisonError::into_inner);
        contents.parse_credentials(&self.files, self.node, &self.clock)?;
        contents.parse_tokens(&self.files).map(drop)
    }
}

/// Subject and expiry of each certificate in a PEM file, in their order. Other items are skipped.
pub fn certificates_in(pem: &[u8]) -> Vec<Credential> {
    CertificateDer::pem_slice_iter(pem).flatten().filter_map(|der| describe(&der, false)).collect()
}

/// The CA of a SPIFFE bundle that expires last. The others are being rotated out.
pub fn newest_authority(bundle: &[u8]) -> Option<Credential> {
    let ca_certs = CertificateDer::pem_slice_iter(bundle).flatten().filter_map(|der| describe(&der, true));
    ca_certs.max_by_key(|ca| ca.expires_at_ms)
}

fn describe(der: &CertificateDer<'_>, is_in_bundle: bool) -> Option<Credential> {
    let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
    let to_ms = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1_000);
    let until_ms = to_ms(parsed.validity().not_after);
    let lifetime_ms = until_ms.saturating_sub(to_ms(parsed.validity().not_before));
    let is_renewed_automatically =
        is_in_bundle || lifetime_ms <= DAY_MS || uris(&parsed).iter().any(|uri| trust_domain_of(uri).is_some());
    // Agents usually renew when half or a third of the lifetime is left.
    let renew_by_ms = is_renewed_automatically.then(|| until_ms - EXPIRY_WARNING_MS.min(lifetime_ms / 6));
    Some(Credential { name: parsed.subject().to_string(), expires_at_ms: Some(until_ms), renew_by_ms })
}
