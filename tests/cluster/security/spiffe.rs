//! SPIFFE certificates of clients and nodes, and their rotation. Most tests use plain gRPC, which does not retry.

use std::{fs, sync::Arc, time::Duration};

use meshstore::{
    Client,
    client::Tls,
    proto::v1::{self, mesh_client::MeshClient, policy_client::PolicyClient, watch_client::WatchClient},
};
use meshstore_etcd::wire::{self, watch_request::RequestUnion};
use meshstore_platform::{
    net::{Net, RealNet, to_node::to_node},
    security::Callers,
};
use meshstore_test_support::processes::{Settings, json, run, text, until};
use rcgen::{BasicConstraints, CustomExtension, DnType, IsCa, KeyUsagePurpose, SanType};
use tonic::{
    Code, Request,
    client::Grpc,
    transport::{Certificate, Channel, ClientTlsConfig, Identity},
};
use tonic_prost::ProstCodec;

use super::{
    assert_outcomes,
    svids::{Authority, HOUR, Svid, uri},
    tls::Secured,
};

/// Long enough that a busy machine causes no election.
const ELECTION: &str = "election_min_ms = 3000\nelection_max_ms = 4000\n";
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const CART: &str = "spiffe://prod/ns/shop/sa/cart";
const OPERATOR: &str = "spiffe://prod/operator";
const PROD: &str = "[[auth.spiffe]]\ntrust_domain = 'prod'\nbundle = 'tls/prod.pem'\nrules = [
    { id = 'spiffe://prod/ns/shop/sa/{name}', principal = 'service/{name}' },
    { id = 'spiffe://prod/operator', principal = 'person/admin' },
    { id = 'spiffe://prod/node/{id}', principal = 'node/{id}' }]\n";

/// A cluster whose clients may have SVIDs of this CA.
fn trusting(count: u64, prod: &Authority) -> Secured {
    let secured = Secured::with_settings(count, Settings { raft: ELECTION, ..Settings::default() });
    secured.configure(PROD);
    fs::write(secured.tls.join("prod.pem"), prod.bundle()).unwrap();
    secured
}

/// A cluster whose nodes have SVIDs, too, and trust nothing else.
fn of_svids(count: u64, prod: &Authority) -> Secured {
    let secured = trusting(count, prod);
    let toml = &secured.cluster.nodes[0].toml;
    fs::write(toml, fs::read_to_string(toml).unwrap().replace("ca = \"tls/ca.crt\"\n", "")).unwrap();
    issue_to_nodes(&secured, prod);
    secured
}

/// The name `mesh` is for plain clients. Nodes are dialled by IP address, which the SVIDs do not contain.
fn issue_to_nodes(secured: &Secured, ca: &Authority) {
    for node in &secured.cluster.nodes {
        let name = SanType::DnsName("mesh".try_into().unwrap());
        let svid =
            ca.svid_with(&format!("spiffe://prod/node/{}", node.id), |params| params.subject_alt_names.push(name));
        svid.write(&secured.tls, &format!("node-{}", node.id));
    }
}

fn short_lived(prod: &Authority) -> Svid {
    prod.svid_with(OPERATOR, |params| params.not_after = params.not_before + Duration::from_secs(4))
}

fn channel(address: &str, host: &str, ca: &str, svid: &Svid) -> Channel {
    let tls = ClientTlsConfig::new().domain_name(host).ca_certificate(Certificate::from_pem(ca));
    let tls = tls.identity(Identity::from_pem(&svid.cert, &svid.key));
    Channel::from_shared(format!("https://{address}")).unwrap().tls_config(tls).unwrap().connect_lazy()
}

/// Connects to the first node of a cluster that has its own CA.
fn channel_to(secured: &Secured, svid: &Svid) -> Channel {
    channel(&secured.cluster.nodes[0].client, "127.0.0.1", &fs::read_to_string(secured.ca()).unwrap(), svid)
}

async fn who_am_i(channel: Channel) -> String {
    match PolicyClient::new(channel).who_am_i(v1::WhoAmIRequest::default()).await.map(tonic::Response::into_inner) {
        Ok(me) => format!("is {} by {} {}", me.principal, me.method, me.subject),
        Err(status) => status.message().into(),
    }
}

/// Starts a watch. The future resolves when it ends.
async fn watch(channel: Channel) -> Option<impl Future<Output = tonic::Status>> {
    let keys = v1::WatchKeys { keys: Some(v1::watch_keys::Keys::Key("quiet".into())) };
    let request = v1::WatchRequest { what: Some(v1::watch_request::What::State(keys)), ..Default::default() };
    let mut stream = WatchClient::new(channel).watch(request).await.ok()?.into_inner();
    let end = async move {
        loop {
            match stream.message().await {
                Ok(message) => assert!(message.is_some()),
                Err(status) => return status,
            }
        }
    };
    Some(async { tokio::time::timeout(WAIT_TIMEOUT, end).await.expect("the watch ends") })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bundle_vouches_only_for_valid_svids_of_its_domain() {
    let prod = Authority::new("prod");
    let lab = Authority::new("lab");
    let mut secured = trusting(1, &prod);
    secured.configure("[[auth.spiffe]]\ntrust_domain = 'lab'\nbundle = 'tls/lab.pem'\n");
    secured.configure("rules = [{ id = 'spiffe://lab/{name}', principal = 'person/{name}' }]\n");
    fs::write(secured.tls.join("lab.pem"), lab.bundle()).unwrap();
    secured.cluster.start_all().await;
    let mut outcomes = Vec::new();
    for (svid, expected) in [
        (prod.svid(CART), "is service/cart by spiffe spiffe://prod/ns/shop/sa/cart"),
        (lab.svid("spiffe://lab/ada"), "is person/ada"),
        (lab.svid("spiffe://lab/admin"), "only a rule that names it in full"),
        (lab.svid(CART), "is not signed by a certificate of the bundle of prod"),
        (prod.svid("meshstore://person/admin"), "is not signed by a certificate of ca"),
        (prod.svid_with(CART, |params| params.subject_alt_names.clear()), "is not signed by a certificate of ca"),
        (prod.svid("spiffe://test/cart"), "trust domain \"test\", and that is not configured"),
        (prod.svid("spiffe://prod/ns/bank/sa/cart"), "no rule of the trust domain prod matches"),
        (prod.svid("spiffe://prod/ns/shop/sa/.."), "must have a path"),
        (prod.svid("spiffe://prod"), "must have a path"),
        (prod.svid_with(CART, |params| params.subject_alt_names.push(uri(OPERATOR))), "exactly one URI"),
        (prod.svid_with(CART, |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)), "it may sign"),
        (prod.svid_with(CART, |params| params.key_usages.push(KeyUsagePurpose::CrlSign)), "it may sign"),
        (prod.svid_with(CART, |params| params.key_usages = vec![KeyUsagePurpose::KeyAgreement]), "digitalSignature"),
    ] {
        outcomes.push((who_am_i(channel_to(&secured, &svid)).await, expected));
    }
    assert_outcomes(outcomes);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_federated_partner_cannot_sign_for_another_domain() {
    let prod = Authority::of_domain("prod");
    let partner = Authority::of_domain("partner");
    let upstream = Authority::new("upstream");
    let mut secured = trusting(1, &prod);
    secured.configure("[[auth.spiffe]]\ntrust_domain = 'partner'\nbundle = 'tls/prod.pem'\n");
    secured.configure("rules = [{ id = 'spiffe://partner/{name}', principal = 'person/partner-{name}' }]\n");
    fs::write(secured.tls.join("prod.pem"), partner.bundle() + &upstream.bundle() + &prod.bundle()).unwrap();
    secured.cluster.start_all().await;
    let mut outcomes = Vec::new();
    for (svid, expected) in [
        (prod.svid(OPERATOR), "is person/admin"),
        (partner.svid("spiffe://partner/ada"), "is person/partner-ada"),
        (partner.svid(OPERATOR), "is not signed by a certificate of the bundle of prod"),
        (upstream.svid(OPERATOR), "is not signed by a certificate of the bundle of prod"),
        (prod.svid("spiffe://partner/ada"), "is not signed by a certificate of the bundle of partner"),
    ] {
        outcomes.push((who_am_i(channel_to(&secured, &svid)).await, expected));
    }
    assert_outcomes(outcomes);
}

#[test]
fn a_mixed_bundle_is_refused_unless_its_cas_name_their_domain() {
    let [one, two] = ["one", "two"].map(|name| Authority::new(name).bundle());
    let [prod, lab] = ["prod", "lab"].map(|name| Authority::of_domain(name).bundle());
    let secured = trusting(1, &Authority::new("prod"));
    secured.configure("[[auth.spiffe]]\ntrust_domain = 'lab'\nbundle = 'tls/lab.pem'\n");
    secured.configure("rules = [{ id = 'spiffe://lab/ada', principal = 'person/ada' }]\n");
    let toml = &secured.cluster.nodes[0].toml;
    let check = |of_prod: &[&str], of_lab: &[&str]| {
        fs::write(secured.tls.join("prod.pem"), of_prod.concat()).unwrap();
        fs::write(secured.tls.join("lab.pem"), of_lab.concat()).unwrap();
        let (_, out, error) = run(&["config", "check", "--config", text(toml)]);
        out + &error
    };
    assert_outcomes([
        (check(&[&one], &[&one]), "is valid"),
        (check(&[&one, &two], &[&lab]), "is valid"),
        (check(&[&prod, &one, &two], &[&one, &two]), "is valid"),
        (check(&[&one, &two], &[&two]), "none of them names spiffe://prod"),
        (check(&[&one, &lab], &[&two]), "none of them names spiffe://prod"),
        (check(&[&prod, &one], &[&prod, &one]), "none of them names spiffe://lab"),
    ]);
    secured.configure("shared_bundle = true\n");
    assert_outcomes([(check(&[&prod, &one], &[&prod, &one]), "is valid")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_in_the_formats_of_other_systems() {
    // Name constraints that permit the URIs of the host `prod`.
    let constraint = CustomExtension::from_oid_content(&[2, 5, 29, 30], b"\x30\x0a\xa0\x08\x30\x06\x86\x04prod".into());
    let constrained = Authority::with("constrained", |params| params.custom_extensions.push(constraint));
    let [prod, for_tokens, company] = ["prod", "for tokens", "company"].map(Authority::new);
    let key = |ca: &Authority, purpose: &str| {
        let base64: String = ca.bundle().lines().filter(|line| !line.starts_with("-----")).collect();
        serde_json::json!({ "use": purpose, "kty": "EC", "x5c": [base64] })
    };
    let keys = [key(&prod, "x509-svid"), key(&constrained, "x509-svid"), key(&for_tokens, "jwt-svid")];
    let mut secured = Secured::new(1);
    secured.configure(&format!("common_names = true\n{PROD}"));
    fs::write(secured.tls.join("prod.pem"), serde_json::json!({ "keys": keys }).to_string()).unwrap();
    fs::write(secured.ca(), fs::read_to_string(secured.ca()).unwrap() + &company.bundle()).unwrap();
    secured.cluster.start_all().await;
    let named = |alternative: SanType| {
        company.svid_with(CART, |params| {
            params.subject_alt_names = vec![alternative];
            params.distinguished_name.push(DnType::CommonName, "patroni");
        })
    };
    let foreign = Authority::new("other").svid("spiffe://other/app");
    let mut outcomes = Vec::new();
    for (certificate, expected) in [
        (&prod.svid(CART), "is service/cart"),
        (&for_tokens.svid(CART), "is not signed by a certificate of the bundle"),
        (&constrained.svid(CART), "under constraints on URIs or directory names, which are not supported"),
        (&named(SanType::DnsName("db-1.example".try_into().unwrap())), "is service/patroni by certificate"),
        (&named(uri("meshstore://service/cart")), "is service/cart"),
        (&named(uri("spiffe://other/app")), "names no principal"),
        (&foreign, "that is not configured"),
    ] {
        outcomes.push((who_am_i(channel_to(&secured, certificate)).await, expected));
    }
    assert_outcomes(outcomes);

    let tls = Tls::from_file(secured.ca()).identity(foreign.cert, foreign.key);
    let client = Client::builder().endpoints(secured.cluster.endpoints()).tls(tls);
    let client = client.token_file(secured.tls.join("admin.token")).connect().await.unwrap();
    assert_eq!(client.policy().who_am_i().await.unwrap().identity.principal.to_string(), "person/admin");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_is_made_to_reconnect_and_its_streams_end_with_its_certificate() {
    let prod = Authority::new("prod");
    let mut secured = trusting(1, &prod);
    secured.cluster.start_all().await;
    let (channel, end) = until("a watch that starts in time", async || {
        let channel = channel_to(&secured, &short_lived(&prod));
        Some((channel.clone(), watch(channel).await?))
    })
    .await;
    assert_outcomes([(end.await.message().into(), "the client's certificate has expired, on")]);
    // Only a new handshake produces this error text.
    until("a new connection", async || who_am_i(channel.clone()).await.contains("which has expired").then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_watch_ends_resumably_when_its_certificate_expires() {
    let prod = Authority::new("prod");
    let mut secured = trusting(1, &prod);
    secured.cluster.start_all().await;
    let mut events = until("a watch that starts in time", async || {
        let create = wire::WatchCreateRequest { key: "quiet".into(), ..Default::default() };
        let request = wire::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut etcd = Grpc::new(channel_to(&secured, &short_lived(&prod)));
        etcd.ready().await.ok()?;
        let codec = ProstCodec::<_, wire::WatchResponse>::default();
        let opened = etcd.server_streaming(Request::new(request), wire::path::WATCH.parse().unwrap(), codec);
        let mut events = opened.await.ok()?.into_inner();
        events.message().await.ok()?.filter(|created| !created.canceled).map(|_| events)
    })
    .await;
    let status = tokio::time::timeout(WAIT_TIMEOUT, events.message()).await.expect("the watch ends").unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert_eq!(status.message(), "the client's certificate has expired");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spiffe_id_appears_in_the_audit_trail() {
    let prod = Authority::new("prod");
    let mut secured = trusting(1, &prod);
    secured.cluster.start_all().await;
    for id in [OPERATOR, CART] {
        assert_outcomes([(who_am_i(channel_to(&secured, &prod.svid(id))).await, id)]);
    }
    let expected = serde_json::json!({ "subject": OPERATOR, "issuer": "prod", "method": "spiffe", "roles": [] });
    assert_eq!(secured.audited_identities_before("service/cart").await, [expected]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn nodes_rotate_their_svids_and_their_ca_without_a_failed_call() {
    let old = Authority::new("old");
    let new = Authority::new("new");
    let both = old.bundle() + &new.bundle();
    let mut secured = of_svids(3, &old);
    let bundle = secured.tls.join("prod.pem");
    fs::write(&bundle, &both).unwrap();
    secured.cluster.start_all().await;
    let nodes = &secured.cluster.nodes;
    let connect = |ca: &Authority| -> Vec<_> {
        nodes.iter().map(|node| channel(&node.client, "mesh", &both, &ca.svid(OPERATOR))).collect()
    };
    let channels = connect(&new);
    let use_all_nodes = async || {
        for mut mesh in channels.iter().cloned().map(MeshClient::new) {
            mesh.put_state(v1::PutStateRequest { key: "key".into(), ..Default::default() }).await?;
            mesh.get_state(v1::GetStateRequest { key: "key".into(), read: None }).await?;
        }
        Ok::<_, tonic::Status>(())
    };
    until("all nodes to serve", async || use_all_nodes().await.ok()).await;
    let term = nodes[0].metric("term").await.unwrap();
    let rotate = async {
        let mut watches = Vec::new();
        for channel in connect(&old) {
            watches.push(watch(channel).await.unwrap());
        }
        issue_to_nodes(&secured, &new);
        for node in nodes {
            node.reload();
            until("the new SVID", async || node.log().contains("certificates were reloaded").then_some(())).await;
        }
        fs::write(&bundle, new.bundle()).unwrap();
        // The watches end when the old connections between the nodes are closed.
        futures_util::future::join_all(watches).await;
    };
    let load = async {
        loop {
            use_all_nodes().await.unwrap()
        }
    };
    tokio::select! {
        () = rotate => {}
        () = load => {}
    }
    use_all_nodes().await.unwrap();
    assert_eq!(nodes[0].metric("term").await, Some(term));
    assert_outcomes([(who_am_i(connect(&old).remove(0)).await, "is not signed by a certificate of the bundle")]);
    assert!(nodes.iter().all(|node| !node.log().contains("renew it")));
}

#[tokio::test]
async fn a_node_cannot_impersonate_another() {
    let secured = of_svids(1, &Authority::new("prod"));
    let net = secured.security().net(&(Arc::new(RealNet) as Arc<dyn Net>), Callers::Peers);
    let mut listener = net.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_address().unwrap().to_string();
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    to_node(&net, 1).connect(&address).await.unwrap();
    let error = to_node(&net, 2).connect(&address).await.unwrap_err();
    assert_outcomes([(error.to_string(), "is for node/1, not for node/2")]);
}

#[test]
fn a_broken_bundle_does_not_keep_an_svid_from_being_renewed() {
    let prod = Authority::new("prod");
    let secured = of_svids(1, &prod);
    let security = secured.security();
    let before = security.expires_at_ms();
    fs::write(secured.tls.join("prod.pem"), "").unwrap();
    prod.svid_with("spiffe://prod/node/1", |params| params.not_after += HOUR).write(&secured.tls, "node-1");
    security.reload();
    assert!(security.expires_at_ms() > before);
    assert_outcomes([(security.report(&[]).files_problem, "there is no certificate in bundle")]);
}

#[test]
fn an_svid_is_validated_by_its_id_and_its_own_lifetime() {
    let prod = Authority::new("prod");
    let secured = of_svids(1, &prod);
    let node = &secured.cluster.nodes[0];
    let check = ["config", "check", "--config", text(&node.toml)];
    let doctor = || {
        run(&["doctor", "machine", "--config", text(&node.toml), "--node", "1", "--data", text(&node.data), "--json"]).1
    };
    json(&check);
    let findings = doctor();
    assert!(
        findings.contains("expires in") && !findings.contains("renew") && !findings.contains("security c"),
        "{findings}"
    );
    prod.svid_with("spiffe://prod/node/1", |params| params.not_before -= 9 * HOUR).write(&secured.tls, "node-1");
    assert_outcomes([(doctor(), "should have been renewed by now")]);
    prod.svid(CART).write(&secured.tls, "node-1");
    assert_outcomes([(run(&check).2, "is for service/cart, but this is node/1: it needs a SPIFFE ID")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_verifies_nodes_by_their_spiffe_id() {
    let prod = Authority::new("prod");
    let federated = |bundle: String| Tls::new(bundle + &prod.bundle()).server_id("spiffe://prod/node/*");
    let partner = Authority::of_domain("partner").bundle();
    let mut secured = of_svids(1, &prod);
    secured.cluster.start_all().await;
    let own = prod.svid(OPERATOR);
    let tls = |ca: &Authority| Tls::new(ca.bundle()).identity(own.cert.as_str(), own.key.as_str());
    let client = Client::builder().endpoints(secured.cluster.endpoints()).deadline(WAIT_TIMEOUT);
    let mut outcomes = Vec::new();
    for (tls, expected) in [
        (tls(&prod).server_id("spiffe://prod/node/*"), "accepted"),
        (tls(&prod), "name its SPIFFE ID (--server-id)"),
        (tls(&prod).server_id("spiffe://prod/*"), "it is for spiffe://prod/node/1"),
        (tls(&Authority::new("prod")).server_id("spiffe://prod/node/*"), "not signed by the given CA"),
        (federated(partner.clone()), "mixes the CAs of several trust domains"),
        (federated(partner + &Authority::of_domain("prod").bundle()), "not signed by the given CA"),
    ] {
        let outcome = client.clone().tls(tls).connect().await;
        outcomes.push((outcome.map_or_else(|error| error.to_string(), |_| "accepted".into()), expected));
    }
    assert_outcomes(outcomes);
}

/// No node starts with such a certificate, so a plain TLS server presents it.
#[tokio::test]
async fn the_client_refuses_a_server_whose_svid_may_sign() {
    use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};

    let prod = Authority::of_domain("prod");
    for usage in [KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign] {
        let svid = prod.svid_with("spiffe://prod/node/1", |params| params.key_usages.push(usage));
        let chain = vec![CertificateDer::from_pem_slice(svid.cert.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(svid.key.as_bytes()).unwrap();
        let server = rustls::ServerConfig::builder_with_provider(Arc::new(meshstore_api::tls::provider()));
        let server = server.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(server.with_single_cert(chain, key).unwrap()));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                drop(acceptor.accept(stream).await);
            }
        });
        let client =
            Client::builder().endpoints([address]).tls(Tls::new(prod.bundle()).server_id("spiffe://prod/node/*"));
        assert_outcomes([(
            client.connect().await.unwrap_err().to_string(),
            "may sign certificates or revocation lists",
        )]);
    }
}
