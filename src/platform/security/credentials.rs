//! Certificates and keys: verifies them and creates the TLS configurations.
//!
//! TLS 1.3 is used, and for clients 1.2 if that is allowed, with the cipher suites of `ring`. Sessions are never resumed, because
//! that would skip the verification of the certificate. Connections live long, so resumption would save nothing. The time comes
//! from the node's clock.

use std::{fmt, io, sync::Arc, time::Duration};

use meshstore_api::{
    model::{Principal, pem::check_unencrypted},
    proto::v1::Credential,
};
use rustls::{
    CertificateError, ClientConfig, OtherError, ServerConfig, SupportedProtocolVersion,
    client::{Resumption, verify_server_name},
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::{NoServerSessionStorage, ParsedCertificate, danger::ClientCertVerifier},
    time_provider::TimeProvider,
    version::{TLS12, TLS13},
};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName};

use super::{
    report::{certificates_in, newest_authority},
    spiffe::trust_domain_of,
    trust::{CallerVerifier, Trust},
};
use crate::{Clock, config::Tls, net::Certified};

/// Prefix of a principal among a certificate's alternative names.
pub(super) const SCHEME: &str = "meshstore://";

/// The content of the files, in PEM.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Pem {
    pub(super) ca: Option<String>,
    /// In the order of the trust domains.
    pub(super) bundles: Vec<String>,
    pub(super) cert: String,
    pub(super) key: String,
}

/// The TLS configurations of a node.
pub(super) struct Credentials {
    /// The PEM texts that they were built from.
    pub(super) pem: Pem,
    pub(super) trust: Arc<Trust>,
    /// For the listener of clients. A client's certificate is optional, and verified only after the handshake.
    pub(super) clients: Arc<ServerConfig>,
    /// For the listener of peers, which must have a certificate.
    pub(super) peers: Arc<ServerConfig>,
    /// For the HTTP listener, which requests no client certificate.
    pub(super) http: Arc<ServerConfig>,
    /// For connections to other nodes.
    pub(super) dial: Arc<ClientConfig>,
    /// When this node's certificate expires, in milliseconds since 1970.
    pub(super) until_ms: u64,
    /// The time by which this node's certificate should have been renewed, if it is renewed automatically.
    pub(super) renew_by_ms: Option<u64>,
    is_svid: bool,
    /// This node's certificate, and those of intermediate CAs.
    chain: Vec<CertificateDer<'static>>,
    /// The trusted CAs, and the intermediate ones of the chain.
    pub(super) authorities: Vec<Credential>,
}

impl Credentials {
    /// Checks that the files belong together, and to this node. Errors: what is wrong.
    pub(super) fn new(pem: &Pem, node: u64, clock: &Arc<dyn Clock>, files: &Tls) -> Result<Self, String> {
        let trust = Arc::new(Trust::new(pem, files)?);
        let chain: Vec<CertificateDer<'static>> = certificates(&pem.cert)?;
        check_unencrypted(pem.key.as_bytes()).map_err(|rule| format!("the key {rule}"))?;
        let key = PrivateKeyDer::from_pem_slice(pem.key.as_bytes())
            .map_err(|error| format!("the key is not PEM: {error}"))?;
        let time = Arc::new(Time(Arc::clone(clock)));
        let provider = Arc::new(meshstore_api::tls::provider());

        let verifier = |is_mandatory| Arc::new(CallerVerifier { trust: Arc::clone(&trust), is_mandatory });
        let Certified { name, until_ms } = check_node_certificate(&chain, &trust, node, clock.wall_ms())?;
        let server = |verifier: Option<Arc<dyn ClientCertVerifier>>,
                      alpn: &[&[u8]],
                      versions: &[&'static SupportedProtocolVersion]| {
            server(verifier, &chain, &key, &provider, &time, alpn, versions).map_err(|error| unusable(&error))
        };
        let for_clients = if files.allow_1_2 { vec![&TLS13, &TLS12] } else { vec![&TLS13] };
        let clients = server(Some(verifier(false)), &[b"h2", b"http/1.1"], &for_clients)?;
        let peers = server(Some(verifier(true)), &[b"h2"], &[&TLS13])?;
        let http = server(None, &[b"http/1.1"], &[&TLS13])?;
        let mut dial = ClientConfig::builder_with_details(provider, time)
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| unusable(&error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&trust) as _)
            .with_client_auth_cert(chain.clone(), key)
            .map_err(|error| unusable(&error))?;
        dial.alpn_protocols = vec![b"h2".to_vec()];
        dial.resumption = Resumption::disabled();

        let is_svid = trust.domain_of(&name).is_some();
        let mut presented = certificates_in(pem.cert.as_bytes()).into_iter();
        let renew_by_ms = presented.next().and_then(|leaf| leaf.renew_by_ms);
        let mut ca_certs: Vec<_> = pem.ca.iter().flat_map(|ca| certificates_in(ca.as_bytes())).collect();
        // The intermediate CAs of an SVID are renewed with it.
        ca_certs.extend(presented.filter(|_| !is_svid));
        ca_certs.extend(pem.bundles.iter().filter_map(|bundle| newest_authority(bundle.as_bytes())));
        Ok(Self {
            pem: pem.clone(),
            trust,
            clients,
            peers,
            http,
            dial: Arc::new(dial),
            until_ms,
            renew_by_ms,
            is_svid,
            chain,
            authorities: ca_certs,
        })
    }

    /// Whether the node's certificate is valid for this host. An SVID always is, since callers verify its SPIFFE ID
    /// instead of the host.
    pub(super) fn is_valid_for(&self, host: &str) -> bool {
        if self.is_svid {
            return true;
        }
        let leaf = self.chain.first().and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
        leaf.zip(ServerName::try_from(host).ok()).is_some_and(|(leaf, name)| verify_server_name(&leaf, &name).is_ok())
    }
}

fn unusable(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InconsistentKeys(_) => "the key does not belong to the certificate".into(),
        error => format!("certificate and key cannot be used: {error}"),
    }
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let chain = chain.map_err(|error| format!("the certificate is not PEM: {error}"))?;
    if chain.is_empty() { Err("there is no certificate in cert".into()) } else { Ok(chain) }
}

/// Verifies this node's own certificate as the other nodes will.
fn check_node_certificate(
    chain: &[CertificateDer<'static>],
    trust: &Trust,
    node: u64,
    now_ms: u64,
) -> Result<Certified, String> {
    let certified = trust.verify(chain, now_ms).map_err(|reason| format!("the certificate {reason}"))?;
    let expected = Principal::Node(node).to_string();
    let found = trust.with_principal(certified.clone()).name;
    if found == expected {
        return Ok(certified);
    }
    let found = if found.is_empty() { "nobody" } else { &found };
    let requirement = match trust.domain_of(&certified.name) {
        Some(_) => format!("a SPIFFE ID that a rule under [[auth.spiffe]] maps to {expected}"),
        None => format!("{SCHEME}{expected} among its alternative names"),
    };
    Err(format!("the certificate is for {found}, but this is {expected}: it needs {requirement}"))
}

/// Describes what is wrong with a certificate. The text completes a sentence that begins with "the certificate".
pub(super) fn describe_certificate_error(error: &CertificateError) -> String {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired".into(),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => "is not valid yet".into(),
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "is not for the host that was called".into()
        }
        // `Trust` has refused the certificate, and the error already holds its description.
        CertificateError::Other(OtherError(reason)) if reason.is::<io::Error>() => reason.to_string(),
        CertificateError::Other(OtherError(error)) => format!("cannot be used: {error}"),
        error => format!("cannot be used: {error}"),
    }
}

fn server(
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    chain: &[CertificateDer<'static>],
    key: &PrivateKeyDer<'static>,
    provider: &Arc<CryptoProvider>,
    time: &Arc<Time>,
    alpn: &[&[u8]],
    versions: &[&'static SupportedProtocolVersion],
) -> Result<Arc<ServerConfig>, rustls::Error> {
    let builder = ServerConfig::builder_with_details(Arc::clone(provider), Arc::clone(time) as _)
        .with_protocol_versions(versions)?;
    let builder = match verifier {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let mut server = builder.with_single_cert(chain.to_vec(), key.clone_key())?;
    server.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    Ok(Arc::new(server))
}

/// The content of a verified certificate. The name is empty if it names no principal.
pub(super) fn certified(certificate: &CertificateDer<'_>) -> Certified {
    let unnamed = Certified { name: String::new(), until_ms: 0 };
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return unnamed };
    let until_ms = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0).saturating_mul(1_000);
    Certified { name: name_of(&parsed).unwrap_or_default(), until_ms }
}

/// The principal among the alternative names; `None` unless there is exactly one. If the certificate has no alternative
/// names at all, its common name is used as a service name.
fn name_of(certificate: &X509Certificate<'_>) -> Option<String> {
    if certificate.subject_alternative_name().ok()?.is_none() {
        return common_name(certificate);
    }
    let mut names = uris(certificate).into_iter().filter_map(|uri| uri.strip_prefix(SCHEME));
    let name = names.next()?.to_owned();
    // A `meshstore://` name must not pass for a SPIFFE ID.
    (names.next().is_none() && trust_domain_of(&name).is_none()).then_some(name)
}

/// The service that the common name stands for; `None` unless there is exactly one.
pub(super) fn common_name(certificate: &X509Certificate<'_>) -> Option<String> {
    let mut common_names = certificate.subject().iter_common_name();
    let name = common_names.next()?.as_str().ok()?;
    (common_names.next().is_none() && !certificate.is_ca()).then(|| format!("service/{name}"))
}

/// The URIs among the alternative names.
pub(super) fn uris<'a>(certificate: &X509Certificate<'a>) -> Vec<&'a str> {
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return Vec::new() };
    let uri = |name: &GeneralName<'a>| if let GeneralName::URI(uri) = name { Some(*uri) } else { None };
    names.value.general_names.iter().filter_map(uri).collect()
}

/// The node's clock, as TLS needs it.
pub(super) struct Time(pub(super) Arc<dyn Clock>);

impl TimeProvider for Time {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.0.wall_ms())))
    }
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Time")
    }
}
