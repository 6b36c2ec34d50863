//! Verifies nodes by their SPIFFE ID instead of their host name, which the certificates of a service mesh usually lack.

use std::sync::Arc;

use meshstore_api::{Error, Result, proto::status::ENDPOINT};
use rustls::{
    CertificateError, DigitallySignedStruct, OtherError, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};

/// Accepts a certificate that a trusted authority has signed, and whose only URI matches a pattern.
#[derive(Debug)]
pub(super) struct ServerIdVerifier {
    pattern: String,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerIdVerifier {
    /// `bundle` has the authorities, in PEM. Errors: `InvalidArgument` if the pattern is malformed.
    pub(super) fn new(pattern: &str, bundle: &[u8]) -> Result<Self> {
        if !is_pattern(pattern) {
            let rule = "must be a SPIFFE ID with at most one * in its path, like spiffe://prod/meshstore/node/*";
            return Err(Error::invalid("server_id", pattern, rule));
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(bundle).flatten());
        let algorithms = crypto::ring::default_provider().signature_verification_algorithms;
        Ok(Self { pattern: pattern.into(), roots, algorithms })
    }

    fn check_id(&self, certificate: &CertificateDer<'_>) -> Result<(), CertificateError> {
        let certificate = webpki::EndEntityCert::try_from(certificate).map_err(|_| CertificateError::BadEncoding)?;
        let found = match certificate.valid_uri_names().collect::<Vec<_>>().as_slice() {
            [id] if matches(&self.pattern, id) => return Ok(()),
            [id] => format!("is for {}", id.escape_debug()),
            ids => format!("has {} URIs instead of one", ids.len()),
        };
        let rule = format!("the node's certificate does not match the server ID {}: it {found}", self.pattern);
        Err(CertificateError::Other(OtherError(Arc::new(Error::invalid(ENDPOINT, "", rule)))))
    }
}

impl ServerCertVerifier for ServerIdVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)?;
        self.check_id(certificate)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn is_pattern(pattern: &str) -> bool {
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    };
    let parts = pattern.strip_prefix("spiffe://").and_then(|rest| rest.split_once('/'));
    parts
        .is_some_and(|(trust_domain, path)| is_name(trust_domain) && path.replacen('*', "x", 1).split('/').all(is_name))
}

/// A `*` stands for one or more characters within a segment of the path.
fn matches(pattern: &str, id: &str) -> bool {
    let Some((prefix, suffix)) = pattern.split_once('*') else { return pattern == id };
    let matched = id.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix));
    matched.is_some_and(|matched| !matched.is_empty() && !matched.contains('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stays_within_its_segment() {
        for pattern in
            ["spiffe://prod/db/node-1", "spiffe://prod/db/*", "spiffe://prod/db/node-*", "spiffe://prod/*/node-1"]
        {
            assert!(is_pattern(pattern) && matches(pattern, "spiffe://prod/db/node-1"), "{pattern}");
            for other in ["spiffe://prod/db/node-1/x", "spiffe://prod.x/db/node-1", "spiffe://prod/db/"] {
                assert!(!matches(pattern, other), "{pattern} {other}");
            }
        }
    }

    #[test]
    fn a_pattern_names_a_trust_domain_and_a_path() {
        for wrong in [
            "",
            "*",
            "prod/db",
            "spiffe://prod",
            "spiffe://prod/",
            "spiffe://*/db",
            "spiffe://a/*/*",
            "spiffe://a/{id}",
        ] {
            assert!(!is_pattern(wrong), "{wrong}");
        }
    }
}
