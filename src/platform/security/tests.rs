//! Tests of TLS over real sockets, with files that change, and a clock that the tests set.

use std::{
    fs, io,
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    version::TLS13,
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

use super::{issue::Authority, *};
use crate::net::{Certified, Io, Listener, RealNet};

const NOW: u64 = 1_795_000_000_000;
const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1_000;

struct SetClock(AtomicU64);

impl Clock for SetClock {
    fn wall_ms(&self) -> u64 {
        self.0.load(Relaxed)
    }

    fn random(&self) -> u128 {
        0
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

/// A CA with its directory, and the clock of all its nodes.
struct TestPki {
    directory: TempDir,
    authority: Authority,
    clock: Arc<SetClock>,
}

impl TestPki {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let (issuer, ca) = Authority::found("test", NOW).unwrap();
        let pki = Self { directory, authority: issuer, clock: Arc::new(SetClock(NOW.into())) };
        pki.write("ca.crt", &ca.cert);
        pki.write("tokens.toml", "");
        for id in [1, 2] {
            pki.issue_node(&format!("node-{id}"), id);
        }
        pki
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write(&self, name: &str, content: &str) {
        fs::write(self.path(name), content).unwrap();
    }

    fn issue_node(&self, name: &str, id: u64) {
        let issued = self.authority.node(id, &["127.0.0.1".into()], NOW, YEAR).unwrap();
        self.write(&format!("{name}.crt"), &issued.cert);
        self.write(&format!("{name}.key"), &issued.key);
    }

    fn issue_client(&self, name: &str) {
        let issued = self.authority.client(&name.replace('-', "/").parse().unwrap(), NOW, YEAR).unwrap();
        self.write(&format!("{name}.crt"), &issued.cert);
        self.write(&format!("{name}.key"), &issued.key);
    }

    fn files(&self, name: &str) -> Tls {
        Tls {
            ca: self.path("ca.crt"),
            cert: self.path(&format!("{name}.crt")),
            key: self.path(&format!("{name}.key")),
            tokens: Some(self.path("tokens.toml")),
            http: false,
            allow_1_2: false,
            common_names: false,
            spiffe: Vec::new(),
            jwt: Vec::new(),
        }
    }

    fn try_open(&self, name: &str, node: u64) -> std::result::Result<Arc<Security>, String> {
        let clock: Arc<dyn Clock> = self.clock.clone();
        Security::open(&self.files(name), node, &clock).map_err(|fault| fault.to_string())
    }

    fn open(&self, node: u64) -> Arc<Security> {
        self.try_open(&format!("node-{node}"), node).unwrap()
    }

    /// A client that trusts the nodes of this CA, with a certificate of another CA.
    fn client_with(&self, other: &Self, name: &str) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.path("ca.crt")).unwrap()).unwrap();
        let chain = vec![CertificateDer::from_pem_file(other.path(&format!("{name}.crt"))).unwrap()];
        let key = PrivateKeyDer::from_pem_file(other.path(&format!("{name}.key"))).unwrap();
        let time = Arc::new(credentials::Time(self.clock.clone()));
        let config = ClientConfig::builder_with_details(Arc::new(meshstore_api::tls::provider()), time);
        let config = config.with_protocol_versions(&[&TLS13]).unwrap().with_root_certificates(roots);
        Arc::new(config.with_client_auth_cert(chain, key).unwrap())
    }

    /// The reason why a node does not start with these files.
    fn refusal(&self, name: &str, node: u64) -> String {
        self.try_open(name, node).err().expect("the files cannot be used")
    }
}

fn net(security: &Arc<Security>, callers: Callers) -> Arc<dyn Net> {
    let plain: Arc<dyn Net> = Arc::new(RealNet);
    security.net(&plain, callers)
}

async fn listener(security: &Arc<Security>, callers: Callers) -> (Box<dyn Listener>, String) {
    let listener = net(security, callers).listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_address().unwrap().to_string();
    (listener, address)
}

/// Connects two nodes and sends a byte back and forth. Returns what each end has proven.
async fn connect_peers(caller: &Arc<Security>, server: &Arc<Security>) -> io::Result<(Proof, Proof)> {
    let (mut listener, address) = listener(server, Callers::Peers).await;
    let serve = tokio::spawn(async move {
        let mut io: Io = listener.accept().await?;
        let byte = io.read_u8().await?;
        io.write_u8(byte).await?;
        io.flush().await?;
        Ok::<_, io::Error>(io.proof().clone())
    });
    let connected = async {
        let mut io = net(caller, Callers::Peers).connect(&address).await?;
        io.write_u8(7).await?;
        io.flush().await?;
        assert_eq!(io.read_u8().await?, 7);
        Ok::<_, io::Error>(io.proof().clone())
    };
    let connected = connected.await;
    let Ok(connected) = connected else {
        serve.abort();
        return Err(connected.unwrap_err());
    };
    Ok((connected, serve.await.unwrap()?))
}

fn name(proof: &Proof) -> &str {
    match proof {
        Proof::Certified(certified) => &certified.name,
        _ => "",
    }
}

#[tokio::test]
async fn nodes_with_the_same_ca_authenticate_each_other() {
    let pki = TestPki::new();
    let node1 = pki.open(1);
    let node2 = pki.open(2);
    let (server_proof, caller_proof) = connect_peers(&node1, &node2).await.unwrap();
    assert_eq!((name(&server_proof), name(&caller_proof)), ("node/2", "node/1"));
}

#[tokio::test]
async fn foreign_and_expired_certificates_are_refused() {
    let pki = TestPki::new();
    let other = TestPki::new();
    let node1 = pki.open(1);
    let foreign_node = other.open(2);
    let error = connect_peers(&node1, &foreign_node).await.unwrap_err().to_string();
    assert!(error.contains("is not signed by a certificate of ca"), "{error}");
    assert!(connect_peers(&foreign_node, &node1).await.is_err());
    // A client's certificate cannot be used by a node, even at a node's address.
    pki.issue_client("service-billing");
    let billing = pki.refusal("service-billing", 1);
    assert!(billing.contains("the certificate is for service/billing, but this is node/1"), "{billing}");
    let node2 = pki.open(2);
    pki.clock.0.store(NOW + YEAR_MS + 1_000, Relaxed);
    let error = connect_peers(&node1, &node2).await.unwrap_err().to_string();
    assert!(error.contains("has expired"), "{error}");
}

#[tokio::test]
async fn a_client_of_another_ca_connects_but_fails_authentication() {
    let pki = TestPki::new();
    let other = TestPki::new();
    let node1 = pki.open(1);
    for (caller, expected) in [(&pki, "node/2"), (&other, "")] {
        let (mut listener, address) = listener(&node1, Callers::Clients).await;
        let accepted = tokio::spawn(async move { listener.accept().await.unwrap().proof().clone() });
        let connector = TlsConnector::from(pki.client_with(caller, "node-2"));
        let stream = TcpStream::connect(&address).await.unwrap();
        let _stream = connector.connect("127.0.0.1".try_into().unwrap(), stream).await.unwrap();
        let proof = accepted.await.unwrap();
        assert_eq!(name(&proof), expected, "{proof:?}");
        if expected.is_empty() {
            let refused = node1.authenticate(&proof, &HeaderMap::new());
            assert_unauthenticated(refused, "which is not signed by a certificate of ca");
            assert_unauthenticated(node1.authenticate(&proof, &with_token("x")), "the token is unknown");
        }
    }
}

#[tokio::test]
async fn a_plaintext_caller_gets_an_explanatory_error() {
    let pki = TestPki::new();
    let node1 = pki.open(1);
    for (callers, sends, expected) in [
        (Callers::Clients, "GET / HTTP/1.1\r\n\r\n", &b"HTTP/1.1 400"[..]),
        (Callers::Peers, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &b"\0\0\0\x04"[..]),
        (Callers::Watchers, "GET /livez HTTP/1.1\r\n\r\n", &b"HTTP/1.1 400"[..]),
    ] {
        let (mut listener, address) = listener(&node1, callers).await;
        let serve = tokio::spawn(async move { listener.accept().await.map(drop) });
        let mut io = RealNet.connect(&address).await.unwrap();
        io.write_all(sends.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        io.read_to_end(&mut response).await.unwrap();
        assert!(response.starts_with(expected), "{response:?}");
        assert!(String::from_utf8_lossy(&response).contains("this address speaks TLS"));
        serve.abort();
    }
    // A gRPC client gets the reason in the responses to its calls.
    let (mut listener, address) = listener(&node1, Callers::Clients).await;
    let mut io = RealNet.connect(&address).await.unwrap();
    io.write_all(b"PRI").await.unwrap();
    let mut accepted = listener.accept().await.unwrap();
    assert_eq!(accepted.proof(), &Proof::Plain);
    let mut read = [0; 3];
    accepted.read_exact(&mut read).await.unwrap();
    assert_eq!(&read, b"PRI");
}

#[tokio::test]
async fn a_slow_handshake_does_not_block_others() {
    let pki = TestPki::new();
    let node1 = pki.open(1);
    let node2 = pki.open(2);
    let (mut listener, address) = listener(&node2, Callers::Peers).await;
    let _silent = RealNet.connect(&address).await.unwrap();
    let dial = net(&node1, Callers::Peers);
    let (accepted, dialled) = tokio::join!(listener.accept(), dial.connect(&address));
    assert_eq!(name(accepted.unwrap().proof()), "node/1");
    assert_eq!(name(dialled.unwrap().proof()), "node/2");
}

#[test]
fn errors_name_missing_and_mismatched_tls_files() {
    let pki = TestPki::new();
    let other = TestPki::new();
    let error = pki.refusal("node-3", 3);
    assert!(error.contains("cannot read the cert ") && error.contains("node-3.crt"), "{error}");
    assert!(pki.refusal("node-2", 1).contains("the certificate is for node/2, but this is node/1"));
    pki.write("node-2.key", &fs::read_to_string(pki.path("node-1.key")).unwrap());
    let error = pki.refusal("node-2", 2);
    assert!(error.contains("the key does not belong to the certificate"), "{error}");
    pki.write("node-2.crt", &fs::read_to_string(other.path("node-2.crt")).unwrap());
    assert!(pki.refusal("node-2", 2).contains("is not signed by a certificate of ca"));
    pki.write("node-2.crt", "no PEM");
    assert!(pki.refusal("node-2", 2).contains("there is no certificate in cert"));
    pki.write("node-1.key", "no PEM");
    assert!(pki.refusal("node-1", 1).contains("the key is not PEM"));
    pki.issue_node("node-1", 1);
    pki.write("tokens.toml", "[[token]]\nid = 3\n");
    let error = pki.refusal("node-1", 1);
    assert!(error.contains("tokens.toml:2: must be a string, is the number 3: write it in quotes"), "{error}");
    pki.write("tokens.toml", "");
    pki.clock.0.store(NOW + YEAR_MS + 1_000, Relaxed);
    assert!(pki.refusal("node-1", 1).contains("the certificate has expired"));
}

#[tokio::test]
async fn a_reload_applies_valid_files_and_ignores_broken_ones() {
    let pki = TestPki::new();
    let node1 = pki.open(1);
    let node2 = pki.open(2);
    assert_eq!(node2.reload(), [], "nothing has changed");

    // The new certificate has arrived, but not its key. They do not match, so the old pair stays in use.
    let old_key = fs::read_to_string(pki.path("node-2.key")).unwrap();
    pki.issue_node("node-2", 2);
    let new_key = fs::read_to_string(pki.path("node-2.key")).unwrap();
    pki.write("node-2.key", &old_key);
    let Ok([Reloaded::Kept(rule)]): std::result::Result<[Reloaded; 1], _> = node2.reload().try_into() else { panic!() };
    assert!(rule.contains("the key does not belong to the certificate"), "{rule}");
    assert_eq!(node2.reload(), [], "it is said once");
    connect_peers(&node1, &node2).await.unwrap();
    pki.write("node-2.key", &new_key);
    assert_eq!(node2.reload(), [Reloaded::Taken("certificates")]);
    connect_peers(&node1, &node2).await.unwrap();

    // A CA is replaced in three steps, and the nodes trust each other during all of them.
    let (issuer, ca) = Authority::found("next", NOW).unwrap();
    let old_ca = fs::read_to_string(pki.path("ca.crt")).unwrap();
    let reload = |security: &Arc<Security>| security.reload();
    pki.write("ca.crt", &format!("{old_ca}{}", ca.cert));
    assert_eq!(reload(&node1), [Reloaded::Taken("certificates")]);
    connect_peers(&node1, &node2).await.unwrap();
    assert_eq!(reload(&node2), [Reloaded::Taken("certificates")]);
    let pki = TestPki { authority: issuer, ..pki };
    pki.issue_node("node-1", 1);
    assert_eq!(reload(&node1), [Reloaded::Taken("certificates")]);
    connect_peers(&node1, &node2).await.unwrap();
    connect_peers(&node2, &node1).await.unwrap();
    pki.issue_node("node-2", 2);
    pki.write("ca.crt", &ca.cert);
    assert_eq!(reload(&node2), [Reloaded::Taken("certificates")]);
    connect_peers(&node1, &node2).await.unwrap();
    assert_eq!(reload(&node1), [Reloaded::Taken("certificates")]);
    connect_peers(&node2, &node1).await.unwrap();
}

fn with_token(token: &str) -> HeaderMap {
    HeaderMap::from_iter([(AUTHORIZATION, format!("Bearer {token}").parse().unwrap())])
}

#[track_caller]
fn assert_unauthenticated(result: Result<Principal>, expected: &str) {
    match result {
        Err(Error::Unauthenticated(reason)) => assert!(reason.contains(expected), "{reason}"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn tokens_are_valid_from_reload_until_expiry() {
    let pki = TestPki::new();
    let node1 = pki.open(1);
    let mut tokens = Tokens::default();
    let billing = tokens.add(Principal::Service("billing".into()), NOW, Some(NOW + 60_000)).unwrap();
    let ada = tokens.add(Principal::Person("ada".into()), NOW, None).unwrap();
    let authenticate = |token: &str| node1.authenticate(&Proof::Encrypted, &with_token(token));
    assert_unauthenticated(authenticate(&billing), "unknown");
    pki.write("tokens.toml", &tokens.text());
    assert_eq!(node1.reload(), [Reloaded::Taken("tokens")]);
    assert_eq!(authenticate(&billing), Ok(Principal::Service("billing".into())));
    assert_eq!(authenticate(&ada), Ok(Principal::Person("ada".into())));

    pki.write("tokens.toml", "no tokens");
    assert!(matches!(node1.reload().as_slice(), [Reloaded::Kept(rule)] if rule.contains("tokens.toml:1")));
    assert_eq!(authenticate(&billing), Ok(Principal::Service("billing".into())), "the old list goes on");
    fs::remove_file(pki.path("tokens.toml")).unwrap();
    assert!(matches!(node1.reload().as_slice(), [Reloaded::Kept(rule)] if rule.contains("cannot read the tokens")));
    assert!(authenticate(&billing).is_ok());

    pki.clock.0.store(NOW + 60_000, Relaxed);
    assert_unauthenticated(authenticate(&billing), "has expired, on 2026-11-18T");
    let id = tokens.iter().find(|token| token.expires_ms.is_none()).unwrap().id.clone();
    tokens.revoke(&id).unwrap();
    pki.write("tokens.toml", &tokens.text());
    assert_eq!(node1.reload(), [Reloaded::Taken("tokens")]);
    assert_unauthenticated(authenticate(&ada), "unknown here, or was revoked");
}

#[test]
fn only_a_token_or_certificate_identifies_the_caller() {
    let pki = TestPki::new();
    let node1 = pki.open(1);
    let proof_for = |name: &str| Proof::Certified(Arc::new(Certified { name: name.into(), until_ms: NOW + 1 }));
    let no_headers = HeaderMap::new();
    assert_eq!(
        node1.authenticate(&proof_for("service/billing"), &no_headers),
        Ok(Principal::Service("billing".into()))
    );
    assert_eq!(node1.authenticate(&proof_for("node/2"), &no_headers), Ok(Principal::Node(2)));
    assert_unauthenticated(node1.authenticate(&proof_for(""), &no_headers), "names no principal");
    assert_unauthenticated(node1.authenticate(&proof_for(""), &no_headers), "write common_names = true");
    assert_unauthenticated(node1.authenticate(&proof_for("root/x"), &no_headers), "is not a principal");
    assert_unauthenticated(node1.authenticate(&Proof::Encrypted, &no_headers), "neither a token nor a certificate");
    assert_unauthenticated(node1.authenticate(&Proof::Plain, &with_token("x")), "TLS only");
    // A wrong token is refused, even if the certificate is valid.
    assert_unauthenticated(node1.authenticate(&proof_for("service/billing"), &with_token("x")), "unknown");
    let mut twice = with_token("x");
    twice.append(AUTHORIZATION, "Bearer y".parse().unwrap());
    for headers in [twice, HeaderMap::from_iter([(AUTHORIZATION, "Basic eDp5".parse().unwrap())])] {
        assert_unauthenticated(node1.authenticate(&proof_for("service/billing"), &headers), "must be: Bearer TOKEN");
    }
    pki.clock.0.store(NOW + 1, Relaxed);
    assert_unauthenticated(node1.authenticate(&proof_for("service/billing"), &no_headers), "has expired");
}
