//! TLS settings: how the client authenticates the nodes, and itself to them.
//!
//! A node is trusted if its certificate is signed by the cluster's certificate authority and is valid for the host that was
//! called. The client authenticates by a certificate of its own, or by a token, which is sent with each call, and only over
//! TLS.

use meshstore_api::{
    Error, Result,
    model::{pem::check_unencrypted, text_file},
};
use tonic::{
    metadata::AsciiMetadataValue,
    transport::{Certificate, ClientTlsConfig, Endpoint, Identity},
};

/// The certificates that a client needs for TLS; see [`Builder::tls`](crate::Builder::tls).
#[derive(Clone)]
pub struct Tls {
    ca: Vec<u8>,
    identity: Option<ClientIdentity>,
}

/// A client certificate and its private key, in PEM.
#[derive(Clone)]
struct ClientIdentity {
    cert: Vec<u8>,
    key: Vec<u8>,
}

impl Tls {
    /// Trusts nodes whose certificates are signed by one of these authorities, in PEM (`ca.crt`).
    pub fn new(ca: impl Into<Vec<u8>>) -> Self {
        Self { ca: to_utf8(ca.into()), identity: None }
    }

    /// Authenticates the client by this certificate and its private key, both in PEM.
    #[must_use]
    pub fn identity(self, cert: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        Self { identity: Some(ClientIdentity { cert: to_utf8(cert.into()), key: to_utf8(key.into()) }), ..self }
    }

    /// Checks the certificates and the key. Errors: `InvalidArgument`.
    pub(crate) fn check(&self) -> Result<()> {
        self.endpoint("localhost:1").map(drop)
    }

    /// The tonic endpoint of `host:port`. Errors: `InvalidArgument` if a certificate or the key cannot be read, or they do not
    /// match.
    pub(crate) fn endpoint(&self, address: &str) -> Result<Endpoint> {
        use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
        let is_chain = |pem: &[u8]| {
            let all: std::result::Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
            all.is_ok_and(|all| !all.is_empty())
        };
        if !is_chain(&self.ca) {
            return Err(Error::invalid("ca", "", "must be a certificate in PEM"));
        }
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let mut config = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&self.ca)).domain_name(host);
        if let Some(ClientIdentity { cert, key }) = &self.identity {
            if !is_chain(cert) {
                return Err(Error::invalid("cert", "", "must be a certificate in PEM"));
            }
            check_unencrypted(key).map_err(|rule| Error::invalid("key", "", rule))?;
            if PrivateKeyDer::from_pem_slice(key).is_err() {
                return Err(Error::invalid("key", "", "must be a private key in PEM"));
            }
            config = config.identity(Identity::from_pem(cert, key));
        }
        let endpoint = Endpoint::from_shared(format!("https://{address}"));
        let endpoint = endpoint.map_err(|error| Error::invalid("endpoint", address, error.to_string()))?;
        endpoint.tls_config(config).map_err(|error| {
            let cause = std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string);
            Error::invalid("tls", "", format!("certificate and key must belong together: {cause}"))
        })
    }
}

/// Converts a PEM file to plain UTF-8, whatever encoding it was saved in: after a byte order mark the first certificate would
/// be overlooked.
fn to_utf8(file: Vec<u8>) -> Vec<u8> {
    text_file::text(file.clone()).map_or(file, String::into_bytes)
}

/// The `authorization` header for a token. Errors: `InvalidArgument`, which never contains the token.
pub(crate) fn bearer(token: &str) -> Result<AsciiMetadataValue> {
    let invalid = || Error::invalid("token", "", "must be as it was given: printable characters without spaces");
    let token = token.trim_matches(|char: char| char.is_whitespace() || char == text_file::MARK);
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid());
    }
    let mut value: AsciiMetadataValue = format!("Bearer {token}").parse().map_err(|_| invalid())?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_token_is_refused_and_never_printed() {
        for wrong in ["", " ", "a b", "a\nb", "ä"] {
            let error = bearer(wrong).unwrap_err();
            assert!(
                matches!(&error, Error::InvalidArgument { field, value, .. } if field == "token" && value.is_empty())
            );
        }
        let value = bearer("\u{feff} mst_1 \r\n").unwrap();
        assert_eq!(value.to_str().unwrap(), "Bearer mst_1");
        assert!(!format!("{value:?}").contains("mst_1"));
    }

    #[test]
    fn an_invalid_ca_is_refused() {
        assert!(matches!(Tls::new("x").check(), Err(Error::InvalidArgument { field, .. }) if field == "ca"));
    }
}
