//! Tests of TLS over real sockets, with files that change, and a clock that the tests set.

use std::{
    fs, io,
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use rustls::{
    ClientConfig, RootCertStore,
    crypto::ring,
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
        let (authority, ca) = Authority::found("test", NOW).unwrap();
        let pki = Self { directory, authority, clock: Arc::new(SetClock(NOW.into())) };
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
        let config = ClientConfig::builder_with_details(Arc::new(ring::default_provider()), time);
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
async fn connect_peers(caller: &Arc<Security>, called: &Arc<Security>) -> io::Result<(Proof, Proof)> {
    let (mut listener, address) = listener(called, Callers::Peers).await;
    let serve = tokio::spawn(async move {
        let mut io: Io = listener.accept().await?;
        let byte = io.read_u8().await?;
        io.write_u8(byte).await?;
        io.flush().await?;
        Ok::<_, io::Error>(io.proof().clone())
    });
    let met = async {
        let mut io = net(caller, Callers::Peers).connect(&address).await?;
        io.write_u8(7).await?;
        io.flush().await?;
        assert_eq!(io.read_u8().await?, 7);
        Ok::<_, io::Error>(io.proof().clone())
    };
    let met = met.await;
    let Ok(met) = met else {
        serve.abort();
        return Err(met.unwrap_err());
    };
    Ok((met, serve.await.unwrap()?))
}

fn name(proof: &Proof) -> &str {
    match proof {
        Proof::Certified(certified) => &certified.name,
        _ => "",
    }
}

#[tokio::test]
async fn nodes_of_one_authority_know_each_other() {
    let pki = TestPki::new();
    let one = pki.open(1);
    let two = pki.open(2);
    let (of_called, of_caller) = connect_peers(&one, &two).await.unwrap();
    assert_eq!((name(&of_called), name(&of_caller)), ("node/2", "node/1"));
}

#[tokio::test]
async fn what_is_not_of_the_authority_or_has_expired_is_refused() {
    let pki = TestPki::new();
    let other = TestPki::new();
    let one = pki.open(1);
    let stranger = other.open(2);
    let error = connect_peers(&one, &stranger).await.unwrap_err().to_string();
    assert!(error.contains("is not signed by a certificate of ca"), "{error}");
    assert!(connect_peers(&stranger, &one).await.is_err());
    // A client's certificate cannot be used by a node, even at a node's address.
    pki.issue_client("service-billing");
    let billing = pki.refusal("service-billing", 1);
    assert!(billing.contains("the certificate is for service/billing, but this is node/1"), "{billing}");
    let two = pki.open(2);
    pki.clock.0.store(NOW + YEAR_MS + 1_000, Relaxed);
    let error = connect_peers(&one, &two).await.unwrap_err().to_string();
    assert!(error.contains("has expired"), "{error}");
}

#[tokio::test]
async fn a_client_of_another_authority_is_told_so_and_is_nobody() {
    let pki = TestPki::new();
    let other = TestPki::new();
    let one = pki.open(1);
    for (caller, expected) in [(&pki, "node/2"), (&other, "")] {
        let (mut listener, address) = listener(&one, Callers::Clients).await;
        let accepted = tokio::spawn(async move { listener.accept().await.unwrap().proof().clone() });
        let connector = TlsConnector::from(pki.client_with(caller, "node-2"));
        let stream = TcpStream::connect(&address).await.unwrap();
        let _stream = connector.connect("127.0.0.1".try_into().unwrap(), stream).await.unwrap();
        let proof = accepted.await.unwrap();
        assert_eq!(name(&proof), expected, "{proof:?}");
        if expected.is_empty() {
            let refused = one.authenticate(&proof, &HeaderMap::new());
            assert_unauthenticated(refused, "which is not signed by a certificate of ca");
            assert_unauthenticated(one.authenticate(&proof, &with_token("x")), "the token is unknown");
        }
    }
}

#[tokio::test]
async fn plain_text_is_told_what_is_spoken_here() {
    let pki = TestPki::new();
    let one = pki.open(1);
    for (callers, sends, expected) in [
        (Callers::Clients, "GET / HTTP/1.1\r\n\r\n", &b"HTTP/1.1 400"[..]),
        (Callers::Peers, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &b"\0\0\0\x04"[..]),
        (Callers::Watchers, "GET /livez HTTP/1.1\r\n\r\n", &b"HTTP/1.1 400"[..]),
    ] {
        let (mut listener, address) = listener(&one, callers).await;
        let serve = tokio::spawn(async move { listener.accept().await.map(drop) });
        let mut io = RealNet.connect(&address).await.unwrap();
        io.write_all(sends.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        io.read_to_end(&mut answer).await.unwrap();
        assert!(answer.starts_with(expected), "{answer:?}");
        assert!(String::from_utf8_lossy(&answer).contains("this address speaks TLS"));
        serve.abort();
    }
    // A gRPC client gets the reason in the responses to its calls.
    let (mut listener, address) = listener(&one, Callers::Clients).await;
    let mut io = RealNet.connect(&address).await.unwrap();
    io.write_all(b"PRI").await.unwrap();
    let mut accepted = listener.accept().await.unwrap();
    assert_eq!(accepted.proof(), &Proof::Plain);
    let mut read = [0; 3];
    accepted.read_exact(&mut read).await.unwrap();
    assert_eq!(&read, b"PRI");
}

#[tokio::test]
async fn a_slow_handshake_keeps_nobody_waiting() {
    let pki = TestPki::new();
    let one = pki.open(1);
    let two = pki.open(2);
    let (mut listener, address) = listener(&two, Callers::Peers).await;
    let _silent = RealNet.connect(&address).await.unwrap();
    let dial = net(&one, Callers::Peers);
    let (accepted, dialled) = tokio::join!(listener.accept(), dial.connect(&address));
    assert_eq!(name(accepted.unwrap().proof()), "node/1");
    assert_eq!(name(dialled.unwrap().proof()), "node/2");
}

#[test]
fn files_that_do_not_fit_are_named() {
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
async fn what_changes_is_taken_over_and_what_is_broken_is_not() {
    let pki = TestPki::new();
    let one = pki.open(1);
    let two = pki.open(2);
    assert_eq!(two.reload(), [], "nothing has changed");

    // The new certificate has arrived, but not its key. They do not match, so the old pair stays in use.
    let old_key = fs::read_to_string(pki.path("node-2.key")).unwrap();
    pki.issue_node("node-2", 2);
    let new_key = fs::read_to_string(pki.path("node-2.key")).unwrap();
    pki.write("node-2.key", &old_key);
    let Ok([Reloaded::Kept(rule)]): std::result::Result<[Reloaded; 1], _> = two.reload().try_into() else { panic!() };
    assert!(rule.contains("the key does not belong to the certificate"), "{rule}");
    assert_eq!(two.reload(), [], "it is said once");
    connect_peers(&one, &two).await.unwrap();
    pki.write("node-2.key", &new_key);
    assert_eq!(two.reload(), [Reloaded::Taken("certificates")]);
    connect_peers(&one, &two).await.unwrap();

    // A CA is replaced in three steps, and the nodes trust each other during all of them.
    let (authority, ca) = Authority::found("next", NOW).unwrap();
    let old_ca = fs::read_to_string(pki.path("ca.crt")).unwrap();
    let reload = |security: &Arc<Security>| security.reload();
    pki.write("ca.crt", &format!("{old_ca}{}", ca.cert));
    assert_eq!(reload(&one), [Reloaded::Taken("certificates")]);
    connect_peers(&one, &two).await.unwrap();
    assert_eq!(reload(&two), [Reloaded::Taken("certificates")]);
    let pki = TestPki { authority, ..pki };
    pki.issue_node("node-1", 1);
    assert_eq!(reload(&one), [Reloaded::Taken("certificates")]);
    connect_peers(&one, &two).await.unwrap();
    connect_peers(&two, &one).await.unwrap();
    pki.issue_node("node-2", 2);
    pki.write("ca.crt", &ca.cert);
    assert_eq!(reload(&two), [Reloaded::Taken("certificates")]);
    connect_peers(&one, &two).await.unwrap();
    assert_eq!(reload(&one), [Reloaded::Taken("certificates")]);
    connect_peers(&two, &one).await.unwrap();
}

fn with_token(token: &str) -> HeaderMap {
    HeaderMap::from_iter([(AUTHORIZATION, format!("Bearer {token}").parse().unwrap())])
}

#[track_caller]
fn assert_unauthenticated(answer: Result<Principal>, expected: &str) {
    match answer {
        Err(Error::Unauthenticated(why)) => assert!(why.contains(expected), "{why}"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn tokens_count_from_when_they_are_read_until_they_end() {
    let pki = TestPki::new();
    let one = pki.open(1);
    let mut tokens = Tokens::default();
    let billing = tokens.add(Principal::Service("billing".into()), NOW, Some(NOW + 60_000)).unwrap();
    let ada = tokens.add(Principal::Person("ada".into()), NOW, None).unwrap();
    let authenticate = |token: &str| one.authenticate(&Proof::Encrypted, &with_token(token));
    assert_unauthenticated(authenticate(&billing), "unknown");
    pki.write("tokens.toml", &tokens.text());
    assert_eq!(one.reload(), [Reloaded::Taken("tokens")]);
    assert_eq!(authenticate(&billing), Ok(Principal::Service("billing".into())));
    assert_eq!(authenticate(&ada), Ok(Principal::Person("ada".into())));

    pki.write("tokens.toml", "no tokens");
    assert!(matches!(one.reload().as_slice(), [Reloaded::Kept(rule)] if rule.contains("tokens.toml:1")));
    assert_eq!(authenticate(&billing), Ok(Principal::Service("billing".into())), "the old list goes on");
    fs::remove_file(pki.path("tokens.toml")).unwrap();
    assert!(matches!(one.reload().as_slice(), [Reloaded::Kept(rule)] if rule.contains("cannot read the tokens")));
    assert!(authenticate(&billing).is_ok());

    pki.clock.0.store(NOW + 60_000, Relaxed);
    assert_unauthenticated(authenticate(&billing), "has expired, on 2026-11-18T");
    let id = tokens.iter().find(|token| token.expires_ms.is_none()).unwrap().id.clone();
    tokens.revoke(&id).unwrap();
    pki.write("tokens.toml", &tokens.text());
    assert_eq!(one.reload(), [Reloaded::Taken("tokens")]);
    assert_unauthenticated(authenticate(&ada), "unknown here, or was revoked");
}

#[test]
fn who_calls_is_said_by_token_or_certificate_and_by_nothing_else() {
    let pki = TestPki::new();
    let one = pki.open(1);
    let proof_for = |name: &str| Proof::Certified(Arc::new(Certified { name: name.into(), until_ms: NOW + 1 }));
    let none = HeaderMap::new();
    assert_eq!(one.authenticate(&proof_for("service/billing"), &none), Ok(Principal::Service("billing".into())));
    assert_eq!(one.authenticate(&proof_for("node/2"), &none), Ok(Principal::Node(2)));
    assert_unauthenticated(one.authenticate(&proof_for(""), &none), "names nobody");
    assert_unauthenticated(one.authenticate(&proof_for(""), &none), "write common_names = true");
    assert_unauthenticated(one.authenticate(&proof_for("root/x"), &none), "is not a principal");
    assert_unauthenticated(one.authenticate(&Proof::Encrypted, &none), "neither a token nor a certificate");
    assert_unauthenticated(one.authenticate(&Proof::Plain, &with_token("x")), "TLS only");
    // A wrong token is refused, even if the certificate is valid.
    assert_unauthenticated(one.authenticate(&proof_for("service/billing"), &with_token("x")), "unknown");
    let mut twice = with_token("x");
    twice.append(AUTHORIZATION, "Bearer y".parse().unwrap());
    for headers in [twice, HeaderMap::from_iter([(AUTHORIZATION, "Basic eDp5".parse().unwrap())])] {
        assert_unauthenticated(one.authenticate(&proof_for("service/billing"), &headers), "must be: Bearer TOKEN");
    }
    pki.clock.0.store(NOW + 1, Relaxed);
    assert_unauthenticated(one.authenticate(&proof_for("service/billing"), &none), "has expired");
}
