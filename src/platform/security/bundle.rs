//! Trust bundles: reads them, and selects the CAs that may sign for a trust domain.
//!
//! A bundle should hold the CAs of one domain, but SPIFFE helper tools may also write the CAs of all federated domains
//! into one file. Each of them could then sign for every domain that names the file. So in a file that is recognisably
//! mixed, a CA counts only if it names the domain in a SPIFFE ID of its own (X509-SVID, 3.2).

use std::collections::BTreeSet;

use rustls::pki_types::{CertificateDer, pem::PemObject};
use serde_json::Value;

use super::{credentials::uris, spiffe::trust_domain_of};

/// The CAs in a bundle file.
pub(super) struct Bundle(Vec<CertificateDer<'static>>);

/// Converts a bundle in SPIFFE's JSON form (X509-SVID, 6.2) to PEM. Returns any other text as it is.
pub(super) fn to_pem(text: String) -> String {
    let Ok(bundle) = serde_json::from_str::<Value>(&text) else { return text };
    let keys = bundle.get("keys").and_then(Value::as_array).into_iter().flatten();
    let for_certificates = keys.filter(|key| key.get("use").is_some_and(|purpose| purpose == "x509-svid"));
    let certificates = for_certificates.filter_map(|key| key.pointer("/x5c/0")?.as_str());
    certificates.flat_map(|base64| ["-----BEGIN CERTIFICATE-----\n", base64, "\n-----END CERTIFICATE-----\n"]).collect()
}

impl Bundle {
    /// Parses a bundle in PEM. `name` is the file's name in error messages.
    pub(super) fn parse(name: &str, pem: &str) -> Result<Self, String> {
        let mut ca_certs = Vec::new();
        for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            let certificate = certificate.map_err(|error| format!("the {name} is not PEM: {error}"))?;
            if !ca_certs.contains(&certificate) {
                ca_certs.push(certificate);
            }
        }
        Ok(Self(ca_certs))
    }

    pub(super) fn all(&self) -> Vec<CertificateDer<'static>> {
        self.0.clone()
    }

    /// The CAs that may sign for a domain, given the bundles of the other domains. `None` if the bundle is mixed, and none of its
    /// CAs names the domain.
    pub(super) fn of_domain<'b>(
        &self,
        domain: &str,
        mut others: impl Iterator<Item = &'b Self>,
    ) -> Option<Vec<CertificateDer<'static>>> {
        let domains: BTreeSet<Option<String>> = self.0.iter().map(domain_of).collect();
        let has_other_domain = domains.len() > 1 && domains.iter().flatten().any(|name| name != domain);
        // A bundle with a single CA is not mixed, even if several domains share it.
        let is_mixed = self.0.len() > 1 && (has_other_domain || others.any(|other| self.has_ca_certs_of(other)));
        if !is_mixed {
            return Some(self.all());
        }
        let domain_certs = self.0.iter().filter(|ca| domain_of(ca).as_deref() == Some(domain));
        Some(domain_certs.cloned().collect::<Vec<_>>()).filter(|domain_certs| !domain_certs.is_empty())
    }

    /// Whether the bundles overlap, unless that is because the other one contains this one and more.
    fn has_ca_certs_of(&self, other: &Self) -> bool {
        let shared = self.0.iter().filter(|ca| other.0.contains(ca)).count();
        shared > 0 && (shared < self.0.len() || shared == other.0.len())
    }
}

/// The trust domain that a CA names; `None` if it has no SPIFFE ID.
fn domain_of(ca: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(ca).ok()?;
    uris(&parsed).into_iter().find_map(trust_domain_of).map(Into::into)
}
