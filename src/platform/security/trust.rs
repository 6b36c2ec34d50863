//! Verifies the certificates of clients and other nodes, and determines which CAs may vouch for which names.
//!
//! The name in a certificate selects the CAs: the bundle of its trust domain for a SPIFFE ID, `ca` for all others. They are
//! never pooled, so a bundle vouches neither for another domain nor for a `meshstore://` name. An SVID need not name a host: its
//! ID says which node it is.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use super::{
    bundle::Bundle,
    credentials::{Pem, SCHEME, certified, common_name, describe_certificate_error, uris},
    quoted,
    spiffe::{self, trust_domain_of},
};
use crate::{
    config::{Tls, TrustDomain},
    net::Certified,
};

/// The CAs that a node trusts.
#[derive(Debug)]
pub(super) struct Trust {
    ca: Option<Anchors>,
    /// By the name of the trust domain.
    bundles: BTreeMap<String, Anchors>,
    domains: Vec<TrustDomain>,
    /// Whether a certificate that names hosts is identified by its common name.
    common_names: bool,
    /// The subjects of all CAs, by which some clients choose their certificate.
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// The CAs of one file.
#[derive(Debug)]
struct Anchors {
    roots: Arc<RootCertStore>,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl Anchors {
    /// `name` is the file's name in error messages.
    fn parse(name: &str, pem: &str) -> Result<Self, String> {
        Self::new(name, Bundle::parse(name, pem)?.all())
    }

    fn new(name: &str, ca_certs: Vec<CertificateDer<'static>>) -> Result<Self, String> {
        let mut roots = RootCertStore::empty();
        for certificate in ca_certs {
            roots.add(certificate).map_err(|error| format!("a certificate of {name} cannot be used: {error}"))?;
        }
        let roots = Arc::new(roots);
        let builder =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::new(meshstore_api::tls::provider()));
        let verifier = builder.build().map_err(|_| format!("there is no certificate in {name}"))?;
        Ok(Self { roots, verifier })
    }
}

impl Trust {
    pub(super) fn new(pem: &Pem, tls: &Tls) -> Result<Self, String> {
        let ca = pem.ca.as_ref().map(|ca| Anchors::parse("ca", ca)).transpose()?;
        let bundles = anchors_by_domain(&tls.spiffe, &pem.bundles)?;
        let hints = ca.iter().chain(bundles.values()).flat_map(|anchors| anchors.roots.subjects()).collect();
        let algorithms = meshstore_api::tls::provider().signature_verification_algorithms;
        Ok(Self { ca, bundles, domains: tls.spiffe.clone(), common_names: tls.common_names, hints, algorithms })
    }

    /// Verifies the chain of a client or a node. The name of an SVID is its SPIFFE ID. Errors: a text that completes a sentence
    /// which begins with "the certificate".
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>], now_ms: u64) -> Result<Certified, String> {
        let (leaf, intermediates) = chain.split_first().ok_or("is missing")?;
        self.verify_client(leaf, intermediates, UnixTime::since_unix_epoch(Duration::from_millis(now_ms)))
    }

    /// The trust domain of a name; `None` if it is not a SPIFFE ID of a configured domain.
    pub(super) fn domain_of(&self, name: &str) -> Option<&TrustDomain> {
        let name = trust_domain_of(name)?;
        self.domains.iter().find(|domain| domain.name == name)
    }

    /// Replaces a SPIFFE ID by its principal, if it has one.
    pub(super) fn with_principal(&self, certified: Certified) -> Certified {
        match self.domain_of(&certified.name).map(|domain| spiffe::identity(domain, &certified)) {
            Some(Ok(identity)) => Certified { name: identity.principal.to_string(), ..certified },
            _ => certified,
        }
    }

    fn verify_client(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Certified, String> {
        self.verify_with(leaf, &|anchors| anchors.verifier.verify_client_cert(leaf, intermediates, now).map(drop))
    }

    /// Uses `check` to verify a certificate against the CAs that may vouch for its name.
    fn verify_with(
        &self,
        leaf: &CertificateDer<'_>,
        check: &dyn Fn(&Anchors) -> Result<(), Error>,
    ) -> Result<Certified, String> {
        let (_, parsed) = x509_parser::parse_x509_certificate(leaf).map_err(|_| "is malformed")?;
        let uris = uris(&parsed);
        let has_own_name = uris.iter().any(|uri| uri.starts_with(SCHEME));
        let spiffe_id = uris.iter().find_map(|uri| Some((*uri, trust_domain_of(uri)?))).filter(|_| !has_own_name);
        if let Some((id, domain)) = spiffe_id
            && let Some(bundle) = self.bundles.get(domain)
        {
            spiffe::check_svid(&parsed, id).map_err(|reason| format!("is not a valid SVID: {reason}"))?;
            check(bundle).map_err(|error| describe(&error, &format!("the bundle of {domain}")))?;
            return Ok(Certified { name: id.into(), ..certified(leaf) });
        }
        match (self.ca.as_ref().map(check), spiffe_id) {
            (Some(Ok(())), _) if self.common_names && uris.is_empty() => {
                Ok(Certified { name: common_name(&parsed).unwrap_or_default(), ..certified(leaf) })
            }
            (Some(Ok(())), _) => Ok(certified(leaf)),
            (_, Some((_, domain))) => Err(format!(
                "is of the trust domain {}, and that is not configured under [[auth.spiffe]]",
                quoted(domain)
            )),
            (Some(Err(error)), None) => Err(describe(&error, "ca")),
            (None, None) => Err("is no SVID, and there is no ca under [tls] for others".into()),
        }
    }
}

/// The CAs of each trust domain. `files` has the content of their bundles, in the same order.
fn anchors_by_domain(domains: &[TrustDomain], files: &[String]) -> Result<BTreeMap<String, Anchors>, String> {
    let file_name = |domain: &TrustDomain| format!("bundle {}", domain.bundle.display());
    let bundles = domains.iter().zip(files).map(|(domain, pem)| Ok((domain, Bundle::parse(&file_name(domain), pem)?)));
    let bundles: Vec<_> = bundles.collect::<Result<_, String>>()?;
    let mut anchors = BTreeMap::new();
    for (domain, bundle) in &bundles {
        let name = &domain.name;
        let file = file_name(domain);
        let others = bundles.iter().filter(|(other, _)| other.name != *name).map(|(_, bundle)| bundle);
        let domain_certs = if domain.shared_bundle { Some(bundle.all()) } else { bundle.of_domain(name, others) };
        let domain_certs = domain_certs.ok_or_else(|| {
            format!(
                "the {file} mixes the CAs of several trust domains, and none of them names spiffe://{name}: give {name} \
                 a file with only its own CAs, or write shared_bundle = true in its table if all of them may sign for it"
            )
        })?;
        anchors.insert(name.clone(), Anchors::new(&file, domain_certs)?);
    }
    Ok(anchors)
}

/// Whether a text has usable CA certificates.
pub(super) fn is_bundle(pem: &str) -> bool {
    Anchors::parse("bundle", pem).is_ok()
}

fn describe(error: &Error, ca_name: &str) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            format!("is not signed by a certificate of {ca_name}")
        }
        Error::InvalidCertificate(CertificateError::Other(OtherError(error)))
            if error.downcast_ref() == Some(&webpki::Error::NameConstraintViolation) =>
        {
            "is outside the name constraints of its CA, or under constraints on URIs or directory names, which are not \
             supported: have it issued by a CA without those"
                .into()
        }
        Error::InvalidCertificate(error) => describe_certificate_error(error),
        error => format!("cannot be used: {error}"),
    }
}

/// Fails a handshake, for a reason that [`describe_certificate_error`] returns.
fn refuse(reason: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(io::Error::other(reason)))).into()
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        let check = |anchors: &Anchors| {
            verify_server_cert_signed_by_trust_anchor(&parsed, &anchors.roots, intermediates, now, self.algorithms.all)
        };
        let certified = self.verify_with(leaf, &check).map_err(refuse)?;
        if self.domain_of(&certified.name).is_none() {
            verify_server_name(&parsed, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The check of a caller's certificate during the handshake.
#[derive(Debug)]
pub(super) struct CallerVerifier {
    pub(super) trust: Arc<Trust>,
    /// Whether a valid certificate is required. If not, any certificate whose key the caller has is accepted. In TLS
    /// 1.3 a client considers the connection established before the server has verified its certificate. If the
    /// handshake failed then, the client would only see a lost call, without a reason. So the client is admitted, and
    /// its calls are refused with the reason. It can do no more than a client without a certificate.
    pub(super) is_mandatory: bool,
}

impl ClientCertVerifier for CallerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.is_mandatory {
            self.trust.verify_client(leaf, intermediates, now).map_err(refuse)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.supported_verify_schemes()
    }
}
