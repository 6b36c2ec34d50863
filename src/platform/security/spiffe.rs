//! SPIFFE: what makes a certificate an X.509-SVID, and the identity that its ID yields.

use meshstore_api::model::identity::{Identity, Method};
use x509_parser::certificate::X509Certificate;

use super::{credentials::uris, quoted};
use crate::{config::TrustDomain, net::Certified};

/// Longest SPIFFE ID, in bytes.
const ID_BYTES: usize = 2_048;

/// The trust domain of a URI; `None` if it is not a SPIFFE ID.
pub(super) fn trust_domain_of(uri: &str) -> Option<&str> {
    uri.strip_prefix("spiffe://")?.split('/').next()
}

/// Checks what the specification demands of a workload's certificate with this ID. Errors: what is wrong with it.
pub(super) fn check_svid(certificate: &X509Certificate<'_>, id: &str) -> Result<(), &'static str> {
    if uris(certificate).len() != 1 {
        return Err("it must have exactly one URI among its alternative names");
    }
    let usage = certificate.key_usage().map_err(|_| "its key usage is malformed")?;
    if certificate.is_ca() || usage.as_ref().is_some_and(|usage| usage.value.key_cert_sign() || usage.value.crl_sign())
    {
        return Err("it may sign certificates or revocation lists");
    }
    if usage.is_some_and(|usage| !usage.value.digital_signature()) {
        return Err("its key usage must include digitalSignature");
    }
    let is_segment = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    };
    let path = id.splitn(4, '/').nth(3).unwrap_or_default();
    if id.len() > ID_BYTES || !path.split('/').all(is_segment) {
        return Err("its SPIFFE ID must have a path whose parts are letters, digits, and . _ -");
    }
    Ok(())
}

/// The identity of a verified SVID, by the first rule that matches. Errors: no rule matches, or the matching rule
/// refuses the ID.
pub(super) fn identity(domain: &TrustDomain, svid: &Certified) -> Result<Identity, String> {
    let id = &svid.name;
    for rule in &domain.rules {
        if let Some(principal) =
            rule.apply(id).map_err(|reason| format!("the SPIFFE ID {} is refused: {reason}", quoted(id)))?
        {
            let mut identity = Identity::new(principal, Method::Spiffe, Some(svid.until_ms));
            identity.issuer = domain.name.clone();
            identity.subject = id.clone();
            identity.rule = rule.to_string();
            return Ok(identity);
        }
    }
    Err(format!("no rule of the trust domain {} matches the SPIFFE ID {}", domain.name, quoted(id)))
}
