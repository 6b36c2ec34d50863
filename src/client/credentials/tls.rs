//! TLS settings: how the client authenticates the nodes, and itself to them.
//!
//! A node is trusted if its certificate is signed by the cluster's certificate authority and is valid for the host that was
//! called, or has the expected SPIFFE ID. The client authenticates by a certificate of its own, or by a token.

use std::sync::Arc;

use meshstore_api::{Error, Result, model::pem::check_unencrypted};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use super::{CredentialSource, server_id::ServerIdVerifier};

/// The certificates that a client needs for TLS; see [`Builder::tls`](crate::Builder::tls).
///
/// ```
/// use meshstore::client::Tls;
///
/// let tls = Tls::from_file("/run/spiffe/bundle.pem")
///     .identity_files("/run/spiffe/svid.pem", "/run/spiffe/svid.key")
///     .server_id("spiffe://prod/meshstore/node/*");
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Tls {
    ca: CredentialSource,
    identity: Option<ClientIdentity>,
    server_id: Option<String>,
}

/// A client certificate and its private key, in PEM.
#[derive(Clone, PartialEq, Eq)]
struct ClientIdentity {
    cert: CredentialSource,
    key: CredentialSource,
}

impl Tls {
    /// Trusts nodes whose certificates are signed by one of these CAs, in PEM (`ca.crt`).
    pub fn new(ca: impl Into<Vec<u8>>) -> Self {
        Self::from_file(CredentialSource::preloaded(ca, None))
    }

    /// Like [`new`](Self::new), with the path of a file. The client reads it again when it changes.
    pub fn from_file(ca: impl Into<CredentialSource>) -> Self {
        Self { ca: ca.into(), identity: None, server_id: None }
    }

    /// Authenticates the client by this certificate and its private key, both in PEM.
    #[must_use]
    pub fn identity(self, cert: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        self.identity_files(CredentialSource::preloaded(cert, None), CredentialSource::preloaded(key, None))
    }

    /// Like [`identity`](Self::identity), with the paths of files. They may be replaced while the client runs, in any order.
    #[must_use]
    pub fn identity_files(self, cert: impl Into<CredentialSource>, key: impl Into<CredentialSource>) -> Self {
        Self { identity: Some(ClientIdentity { cert: cert.into(), key: key.into() }), ..self }
    }

    /// Verifies nodes by this SPIFFE ID instead of by their host name. One `*` may stand for a segment of the path, or
    /// for a part of one.
    #[must_use]
    pub fn server_id(self, id: impl Into<String>) -> Self {
        Self { server_id: Some(id.into()), ..self }
    }

    pub(crate) fn has_identity(&self) -> bool {
        self.identity.is_some()
    }

    pub(super) fn named_sources(&mut self) -> impl Iterator<Item = (&'static str, &mut CredentialSource)> {
        let identity = self.identity.iter_mut().flat_map(|ClientIdentity { cert, key }| [("cert", cert), ("key", key)]);
        std::iter::once(("ca", &mut self.ca)).chain(identity)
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
            let certificates: std::result::Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
            certificates.is_ok_and(|certificates| !certificates.is_empty())
        };
        let ca = self.ca.content();
        if !is_chain(ca) {
            return Err(Error::invalid("ca", "", "must be a certificate in PEM"));
        }
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let mut config = ClientTlsConfig::new().domain_name(host);
        if let Some(ClientIdentity { cert, key }) = &self.identity {
            let cert = cert.content();
            let key = key.content();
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
        let endpoint = match &self.server_id {
            Some(id) => endpoint.tls_config_with_verifier(config, Arc::new(ServerIdVerifier::new(id, ca)?)),
            None => endpoint.tls_config(config.ca_certificate(Certificate::from_pem(ca))),
        };
        endpoint.map_err(|error| {
            let cause = std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string);
            Error::invalid("tls", "", format!("certificate and key must belong together: {cause}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_ca_is_refused() {
        assert!(matches!(Tls::new("x").check(), Err(Error::InvalidArgument { field, .. }) if field == "ca"));
    }
}
