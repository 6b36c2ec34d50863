//! Certificates and keys: verifies them and creates the TLS configurations.
//!
//! TLS 1.3 is used, and for clients 1.2 if that is allowed, with the cipher suites of `ring`. Sessions are never resumed, because
//! that would skip the verification of the certificate. Connections live long, so resumption would save nothing. The time comes
//! from the node's clock.

use std::{fmt, sync::Arc, time::Duration};

use meshstore_api::{
    model::{Principal, pem::check_unencrypted},
    proto::v1::Credential,
};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, OtherError, RootCertStore, ServerConfig,
    SignatureScheme, SupportedProtocolVersion,
    client::{Resumption, danger::HandshakeSignatureValid, verify_server_name},
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::{
        NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    time_provider::TimeProvider,
    version::{TLS12, TLS13},
};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName};

use super::report::certificates_in;
use crate::{
    Clock,
    net::{Certified, Proof},
};

/// Prefix of a principal among a certificate's alternative names.
pub(super) const SCHEME: &str = "meshstore://";

/// The content of the files, in PEM.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Pem {
    pub(super) ca: String,
    pub(super) cert: String,
    pub(super) key: String,
}

/// The TLS configurations of a node.
pub(super) struct Credentials {
    /// For the listener of clients. A client's certificate is optional, and verified only after the handshake:
    /// [`Self::proof_of`].
    pub(super) clients: Arc<ServerConfig>,
    verifier: Arc<dyn ClientCertVerifier>,
    /// For the listener of peers, which must have a certificate.
    pub(super) peers: Arc<ServerConfig>,
    /// For the HTTP listener, which asks for no certificate.
    pub(super) http: Arc<ServerConfig>,
    /// For connections to other nodes.
    pub(super) dial: Arc<ClientConfig>,
    /// When this node's certificate expires, in milliseconds since 1970.
    pub(super) until_ms: u64,
    /// This node's certificate, and those of intermediate authorities.
    chain: Vec<CertificateDer<'static>>,
    /// The trusted authorities, and the intermediate ones of the chain.
    pub(super) authorities: Vec<Credential>,
}

impl Credentials {
    /// Checks that the files belong together, and to this node. Errors: what is wrong.
    pub(super) fn new(pem: &Pem, node: u64, clock: &Arc<dyn Clock>, allow_1_2: bool) -> Result<Self, String> {
        let roots = roots(&pem.ca)?;
        let chain: Vec<CertificateDer<'static>> = certificates(&pem.cert)?;
        check_unencrypted(pem.key.as_bytes()).map_err(|rule| format!("the key {rule}"))?;
        let key = PrivateKeyDer::from_pem_slice(pem.key.as_bytes())
            .map_err(|error| format!("the key is not PEM: {error}"))?;
        let time = Arc::new(Time(Arc::clone(clock)));
        let provider = Arc::new(ring::default_provider());

        let verifier = |optional: bool| {
            let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
            let builder = if optional { builder.allow_unauthenticated() } else { builder };
            builder.build().map_err(|error| format!("the CA certificates cannot be used: {error}"))
        };
        let mandatory = verifier(false)?;
        let until_ms = check_own(&chain, mandatory.as_ref(), node, clock.wall_ms())?;
        let server = |verifier: Option<Arc<dyn ClientCertVerifier>>,
                      alpn: &[&[u8]],
                      versions: &[&'static SupportedProtocolVersion]| {
            server(verifier, &chain, &key, &provider, &time, alpn, versions).map_err(|error| unusable(&error))
        };
        let for_clients = if allow_1_2 { vec![&TLS13, &TLS12] } else { vec![&TLS13] };
        let clients = server(Some(Arc::new(DeferredVerifier(verifier(true)?))), &[b"h2", b"http/1.1"], &for_clients)?;
        let peers = server(Some(Arc::clone(&mandatory)), &[b"h2"], &[&TLS13])?;
        let http = server(None, &[b"http/1.1"], &[&TLS13])?;
        let mut dial = ClientConfig::builder_with_details(provider, time)
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| unusable(&error))?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain.clone(), key)
            .map_err(|error| unusable(&error))?;
        dial.alpn_protocols = vec![b"h2".to_vec()];
        dial.resumption = Resumption::disabled();
        let intermediate = certificates_in(pem.cert.as_bytes()).into_iter().skip(1);
        let authorities = certificates_in(pem.ca.as_bytes()).into_iter().chain(intermediate).collect();
        Ok(Self { clients, verifier: mandatory, peers, http, dial: Arc::new(dial), until_ms, chain, authorities })
    }

    /// Whether those who connect to this host accept the node's certificate.
    pub(super) fn is_valid_for(&self, host: &str) -> bool {
        let own = self.chain.first().and_then(|own| ParsedCertificate::try_from(own).ok());
        own.zip(ServerName::try_from(host).ok()).is_some_and(|(own, name)| verify_server_name(&own, &name).is_ok())
    }

    /// Verifies a client's certificate chain, after the handshake.
    pub(super) fn proof_of(&self, chain: Option<&[CertificateDer<'_>]>, now_ms: u64) -> Proof {
        let Some((own, intermediates)) = chain.and_then(<[_]>::split_first) else { return Proof::Encrypted };
        let now = UnixTime::since_unix_epoch(Duration::from_millis(now_ms));
        match self.verifier.verify_client_cert(own, intermediates, now) {
            Ok(_) => Proof::Certified(Arc::new(certified(own))),
            Err(rustls::Error::InvalidCertificate(error)) => Proof::Foreign(describe_certificate_error(&error).into()),
            Err(error) => Proof::Foreign(format!("cannot be used: {error}").into()),
        }
    }
}

/// Accepts any certificate whose key the client has. In TLS 1.3 a client considers the connection established before the server
/// has verified its certificate. If the handshake failed then, the client would only see a lost call, without a reason. So it is
/// let in, and its calls are refused with the reason. It can do no more than a client without a certificate.
#[derive(Debug)]
struct DeferredVerifier(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for DeferredVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, own, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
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

fn roots(pem: &str) -> Result<Arc<RootCertStore>, String> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        let certificate = certificate.map_err(|error| format!("the ca is not PEM: {error}"))?;
        roots.add(certificate).map_err(|error| format!("a certificate of ca cannot be used: {error}"))?;
    }
    if roots.is_empty() { Err("there is no certificate in ca".into()) } else { Ok(Arc::new(roots)) }
}

/// Verifies this node's own certificate as the other nodes will. Returns when it expires, in milliseconds since 1970.
fn check_own(
    chain: &[CertificateDer<'static>],
    verifier: &dyn ClientCertVerifier,
    node: u64,
    now_ms: u64,
) -> Result<u64, String> {
    let (own, intermediates) = chain.split_first().ok_or("there is no certificate in cert")?;
    let certified = certified(own);
    let now = UnixTime::since_unix_epoch(Duration::from_millis(now_ms));
    verifier.verify_client_cert(own, intermediates, now).map_err(|error| match error {
        rustls::Error::InvalidCertificate(error) => format!("the certificate {}", describe_certificate_error(&error)),
        error => format!("the certificate cannot be used: {error}"),
    })?;
    let expected = Principal::Node(node).to_string();
    if certified.name != expected {
        let found = if certified.name.is_empty() { "nobody" } else { &certified.name };
        return Err(format!(
            "the certificate is for {found}, but this is {expected}: it needs {SCHEME}{expected} among its \
             alternative names"
        ));
    }
    Ok(certified.until_ms)
}

/// Describes what is wrong with a certificate. The text completes a sentence that begins with "the certificate".
pub(super) fn describe_certificate_error(error: &CertificateError) -> String {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired".into(),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => "is not valid yet".into(),
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not signed by a certificate of ca".into()
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "is not for the host that was called".into()
        }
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
    let nobody = Certified { name: String::new(), until_ms: 0 };
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return nobody };
    let until_ms = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0).saturating_mul(1_000);
    Certified { name: name_of(&parsed).unwrap_or_default(), until_ms }
}

/// The principal among the alternative names; `None` unless there is exactly one. Without any alternative names, the common name is
/// that of a service.
fn name_of(certificate: &X509Certificate<'_>) -> Option<String> {
    let Some(names) = certificate.subject_alternative_name().ok()? else {
        let mut common_names = certificate.subject().iter_common_name();
        let name = common_names.next()?.as_str().ok()?;
        return (common_names.next().is_none() && !certificate.is_ca()).then(|| format!("service/{name}"));
    };
    let mut ours = names.value.general_names.iter().filter_map(|name| match name {
        GeneralName::URI(uri) => uri.strip_prefix(SCHEME),
        _ => None,
    });
    let name = ours.next()?.to_owned();
    ours.next().is_none().then_some(name)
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
