//! Verifies nodes by their SPIFFE ID instead of their host name, which the certificates of a service mesh usually lack.

use std::{collections::BTreeSet, sync::Arc};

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

/// Bits in the first byte of a key usage (RFC 5280, 4.2.1.3).
const KEY_CERT_SIGN: u8 = 0x04;
const CRL_SIGN: u8 = 0x02;

/// Accepts a certificate that a trusted CA has signed, and whose only URI matches a pattern.
#[derive(Debug)]
pub(super) struct ServerIdVerifier {
    pattern: String,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerIdVerifier {
    /// Creates a verifier from a SPIFFE ID pattern and a PEM bundle of CAs. Errors: `InvalidArgument` if the pattern is
    /// malformed, or the bundle has no CA for it.
    pub(super) fn new(pattern: &str, bundle: &[u8]) -> Result<Self> {
        if !is_pattern(pattern) {
            let rule = "must be a SPIFFE ID with at most one * in its path, like spiffe://prod/meshstore/node/*";
            return Err(Error::invalid("server_id", pattern, rule));
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(ca_certs_of(trust_domain(pattern).unwrap_or_default(), bundle)?);
        let algorithms = meshstore_api::tls::provider().signature_verification_algorithms;
        Ok(Self { pattern: pattern.into(), roots, algorithms })
    }

    fn check_id(&self, certificate: &CertificateDer<'_>) -> Result<(), CertificateError> {
        let may_sign = key_usage(certificate).is_some_and(|usage| usage & (KEY_CERT_SIGN | CRL_SIGN) != 0);
        let certificate = webpki::EndEntityCert::try_from(certificate).map_err(|_| CertificateError::BadEncoding)?;
        let found = match certificate.valid_uri_names().collect::<Vec<_>>().as_slice() {
            // X509-SVID, 5.2. The check of the chain has already refused a certificate that is marked as a CA.
            _ if may_sign => "may sign certificates or revocation lists".into(),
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

fn trust_domain(id: &str) -> Option<&str> {
    id.strip_prefix("spiffe://")?.split('/').next()
}

/// The CAs that may sign for a trust domain. If the bundle also contains CAs of other domains, as SPIFFE helpers write
/// it for a federation, only the CAs that name this domain are used. Errors: `InvalidArgument` if there are none.
fn ca_certs_of(domain: &str, bundle: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    let domain_of = |ca: &CertificateDer<'_>| {
        webpki::EndEntityCert::try_from(ca).ok()?.valid_uri_names().find_map(trust_domain).map(str::to_owned)
    };
    let mut ca_certs: Vec<_> = CertificateDer::pem_slice_iter(bundle).flatten().collect();
    let domains: BTreeSet<Option<String>> = ca_certs.iter().map(domain_of).collect();
    if domains.len() > 1 && domains.iter().flatten().any(|name| name != domain) {
        ca_certs.retain(|ca| domain_of(ca).as_deref() == Some(domain));
    }
    if ca_certs.is_empty() {
        let rule =
            format!("mixes the CAs of several trust domains, and none names spiffe://{domain}: give only its own");
        return Err(Error::invalid("ca", "", rule));
    }
    Ok(ca_certs)
}

/// The first byte of a certificate's key usage, which webpki does not expose; `None` if it has none.
fn key_usage(certificate: &[u8]) -> Option<u8> {
    const EXTENSIONS_TAG: u8 = 0xa3;
    const KEY_USAGE_OID: [u8; 3] = [0x55, 0x1d, 0x0f];
    let first = |der| der_elements(der).next().map(|element| element.content);
    let to_be_signed = first(first(certificate)?)?;
    let extensions = der_elements(to_be_signed).find(|element| element.tag == EXTENSIONS_TAG)?;
    let mut extensions = der_elements(first(extensions.content)?).map(|extension| extension.content);
    let extension = extensions.find(|extension| first(extension).is_some_and(|oid| oid == KEY_USAGE_OID))?;
    // The value wraps a bit string, whose first byte counts its unused bits.
    first(der_elements(extension).last()?.content)?.get(1).copied()
}

struct DerElement<'a> {
    tag: u8,
    content: &'a [u8],
}

/// Iterates over consecutive DER elements, up to the first that is malformed.
fn der_elements(mut der: &[u8]) -> impl Iterator<Item = DerElement<'_>> {
    std::iter::from_fn(move || {
        let (&[tag, length], rest) = der.split_first_chunk()?;
        let (length, rest) = match length.checked_sub(0x80) {
            None => (usize::from(length), rest),
            Some(count) => {
                let (bytes, rest) = rest.split_at_checked(count.into())?;
                (bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest)
            }
        };
        let (content, rest) = rest.split_at_checked(length)?;
        der = rest;
        Some(DerElement { tag, content })
    })
}

fn is_pattern(pattern: &str) -> bool {
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    };
    let parts = pattern.strip_prefix("spiffe://").and_then(|rest| rest.split_once('/'));
    parts
        .is_some_and(|(trust_domain, path)| is_name(trust_domain) && path.replacen('*', "x", 1).split('/').all(is_name))
}

/// Whether a SPIFFE ID matches a pattern, in which `*` stands for one or more characters within a segment of the path.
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
        for invalid in [
            "",
            "*",
            "prod/db",
            "spiffe://prod",
            "spiffe://prod/",
            "spiffe://*/db",
            "spiffe://a/*/*",
            "spiffe://a/{id}",
        ] {
            assert!(!is_pattern(invalid), "{invalid}");
        }
    }
}
