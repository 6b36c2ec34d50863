//! JWTs from external issuers: which are accepted, at every edge, and while keys change or the issuer fails.

use std::{fs, time::Duration};

use futures_util::future::join_all;
use http::{HeaderMap, header::AUTHORIZATION};
use meshstore::{
    Client,
    client::{Tls, mailbox::Mail},
    proto::v1,
};
use meshstore_etcd::wire;
use meshstore_platform::{net::Proof, security::Security};
use meshstore_test_support::processes::{run, until};
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::{
    assert_outcomes,
    issuer::{DISCOVERY, Issuer, Key, changed, now, table},
    tls::Secured,
};
use crate::cluster::edges::{
    calls,
    edge::{Call, Caller, Edge},
};

/// Trusts the issuer `test` with this key set.
fn with_key_file(keys: &Value, more: &str) -> Secured {
    let secured = Secured::new(1);
    fs::write(secured.tls.join("keys.json"), keys.to_string()).unwrap();
    secured.configure(&format!("{}jwks_file = 'tls/keys.json'\n{more}", table("test")));
    secured
}

fn headers(token: &str) -> HeaderMap {
    HeaderMap::from_iter([(AUTHORIZATION, format!("Bearer {token}").parse().unwrap())])
}

/// The principal and roles of a token, or why it is rejected.
pub(super) fn outcome(security: &Security, token: &str) -> String {
    let outcome = match security.identify(&Proof::Encrypted, &headers(token)) {
        Ok(caller) => format!("is {} with [{}]", caller.principal, Vec::from_iter(caller.roles.clone()).join(", ")),
        Err(error) => error.to_string(),
    };
    assert!(token.split('.').all(|part| part.is_empty() || !outcome.contains(part)), "{outcome}");
    outcome
}

async fn start(count: u64, issuer: &Issuer) -> Secured {
    let mut secured = Secured::new(count);
    secured.configure(&table(&issuer.url));
    secured.cluster.start_all().await;
    secured
}

async fn caller(secured: &Secured, node: usize, edge: Edge, token: &str) -> Caller {
    Caller::new(edge, &secured.cluster.nodes[node], secured.ca().as_ref(), Some(token)).await
}

async fn put(secured: &Secured, edge: Edge, token: &str) -> Status {
    caller(secured, 0, edge, token).await.ask(&calls::put(edge, "key", 1)).await
}

/// Runs the CLI with a token. Returns its exit code and all its output.
fn command(secured: &Secured, token: &str, words: &str) -> (i32, String) {
    let token = secured.token_file("caller.jwt", token);
    let flags = ["--ca", &secured.ca(), "--token-file", &token, "--endpoints", &secured.cluster.endpoints().join(",")];
    let (code, out, error) = run(&flags.into_iter().chain(words.split(' ')).collect::<Vec<_>>());
    (code, out + &error)
}

#[test]
fn each_refusal_has_its_reason() {
    let for_encryption = changed(Key(3).public(), &json!({ "use": "enc" }));
    let for_another_algorithm = changed(Key(4).public(), &json!({ "alg": "ES256" }));
    let keys =
        json!({ "keys": [Key(1).public(), for_encryption, for_another_algorithm, { "kty": "oct", "k": "AAAA" }] });
    let security = with_key_file(&keys, "algorithms = ['EdDSA', 'ES256']").security();
    let claims = |claims| Key(1).sign("test", &json!({}), &claims);
    let header = |key: Key, header| key.sign("test", &header, &json!({}));
    let email =
        |email: &str, verified: Value| claims(json!({ "sub": "7", "email": email, "email_verified": verified }));
    let cases = [
        (claims(json!({})), "is service/cart"),
        (claims(json!({ "aud": ["other", "meshstore"], "nbf": now() + 30 })), "is service/cart"),
        (claims(json!({ "sub": "7", "job": { "name": "sums" } })), "is service/job-sums"),
        (header(Key(1), json!({ "kid": null })), "is service/cart"),
        (email("ada@example.com", true.into()), "is person/ada"),
        (email("ada@example.com", false.into()), "has not verified it"),
        (email("ada@example.com", Value::Null), "write assume_email_verified = true"),
        (email("Ada@Example.COM", true.into()), "is person/Ada"),
        (email("ada+tag@example.com", true.into()), "no placeholder matches '+'"),
        (email("o'brien@example.com", true.into()), "add a rule that has this value in full"),
        (header(Key(1), json!({ "typ": "refresh+jwt" })), "is a refresh token"),
        (header(Key(1), json!({ "alg": "ES512" })), "have its issuer sign with one of [EdDSA, ES256]"),
        (email("admin@example.com", true.into()), "only a rule that names it in full"),
        (claims(json!({ "sub": "bank:cart" })), "email is missing and whose sub is \"bank:cart\""),
        (claims(json!({ "exp": 1_700_000_000 })), "has expired, on 2023-11-14T22:13:20Z"),
        (Key(2).sign("test", &json!({}), &json!({ "exp": 1 })), "has expired, on 1970"),
        (claims(json!({ "sub": "shop:registry" })), "only a rule that names it in full"),
        (claims(json!({ "exp": null })), "has no expiry"),
        (claims(json!({ "exp": "never" })), "exp must be a number"),
        (claims(json!({ "nbf": now() + 3_000 })), "is not valid before"),
        (claims(json!({ "aud": ["vault"] })), "not for the audience meshstore, but for \"vault\""),
        (claims(json!({ "aud": null })), "not for the audience"),
        (claims(json!({ "iss": "test/" })), "issuer \"test/\" is not configured"),
        (claims(json!({ "events": {} })), "reports an event"),
        (claims(json!({ "cnf": { "jkt": "x" } })), "is bound to a key"),
        (claims(json!({ "groups": vec!["group"; 2_000] })), "longer than 12288 bytes"),
        (header(Key(1), json!({ "alg": "nOne" })), "is not signed"),
        (claims(json!({})).trim_end_matches(|char| char != '.').into(), "is not signed"),
        (header(Key(1), json!({ "alg": "HS256" })), "algorithm \"HS256\" is not accepted"),
        (header(Key(1), json!({ "alg": "RS256" })), "algorithm \"RS256\" is not accepted"),
        (header(Key(1), json!({ "alg": "ES256" })), "signature is wrong"),
        (header(Key(1), json!({ "crit": ["b64"] })), "critical extensions"),
        (header(Key(2), json!({ "kid": "1", "jwk": Key(2).public() })), "signature is wrong"),
        (header(Key(2), json!({})), "the key \"2\", which test does not list"),
        (header(Key(3), json!({})), "the key \"3\", which test does not list"),
        (header(Key(4), json!({})), "signature is wrong"),
        (claims(json!({})) + ".AAAA", "is malformed"),
    ];
    assert_outcomes(cases.map(|(token, expected)| (outcome(&security, &token), expected)));
}

#[test]
fn a_rule_matches_only_with_its_type_and_all_its_claims() {
    let secured = Secured::new(1);
    fs::write(secured.tls.join("keys.json"), json!({ "keys": [Key(1).public()] }).to_string()).unwrap();
    secured.configure(
        "[[auth.jwt]]\nissuer = 'test'\naudience = 'meshstore'\njwks_file = 'tls/keys.json'\ntoken_type = 'at+jwt'\n\
         require = { azp = ['cli', 'web'] }\nrules = [\n\
         { value = \"o'brien\", principal = 'person/admin', require = { amr = 'mfa', '/org/id' = '7' } },\n\
         { value = \"o'brien\", principal = 'person/obrien' }]\n",
    );
    let security = secured.security();
    let claims = json!({ "sub": "o'brien", "azp": "web", "amr": ["pwd", "mfa"], "org": { "id": 7 } });
    let with = |token_type: Value, changes: Value| {
        outcome(&security, &Key(1).sign("test", &json!({ "typ": token_type }), &changed(claims.clone(), &changes)))
    };
    assert_outcomes([
        (with("application/AT+JWT".into(), json!({})), "is person/admin"),
        (with("at+jwt".into(), json!({ "amr": ["pwd"] })), "is person/obrien"),
        (with("at+jwt".into(), json!({ "org": null })), "is person/obrien"),
        (with("at+jwt".into(), json!({ "azp": "wiki" })), "whose azp is \"wiki\" (required: cli or web)"),
        (with("JWT".into(), json!({})), "is \"JWT\", but token_type requires at+jwt"),
        (with(Value::Null, json!({})), "(typ) is missing"),
    ]);
}

/// The keys and tokens were made with the module `crypto` of Node.js.
#[test]
fn signatures_of_another_library_are_verified() {
    let fixture: Value = serde_json::from_str(include_str!("algorithms.json")).unwrap();
    let security = with_key_file(&fixture, "").security();
    let other = Key(1).sign("test", &json!({}), &json!({}));
    for (algorithm, token) in fixture["tokens"].as_object().unwrap() {
        let token = token.as_str().unwrap();
        assert_eq!(outcome(&security, token), "is service/cart with []", "{algorithm}");
        let forged = token.replace(token.split('.').nth(1).unwrap(), other.split('.').nth(1).unwrap());
        assert!(outcome(&security, &forged).contains("signature is wrong"), "{algorithm}");
    }
}

#[tokio::test]
async fn a_key_file_is_read_again_unless_it_is_broken() {
    let secured = with_key_file(&json!({ "keys": [Key(1).public()] }), "");
    let security = secured.security();
    let token = Key(1).sign("test", &json!({}), &json!({}));
    for (content, expected) in [("{\"ke", "is service/cart"), ("{\"keys\": []}", "does not list")] {
        fs::write(secured.tls.join("keys.json"), content).unwrap();
        security.fetch_keys().await;
        assert_outcomes([(outcome(&security, &token), expected)]);
    }
}

#[tokio::test]
async fn invalid_responses_of_an_issuer_are_reported() {
    let issuer = Issuer::start().await;
    let secured = Secured::new(1);
    secured.configure(&table(&issuer.url));
    let mut outcomes = Vec::new();
    for (path, head, body, expected) in [
        ("/keys", "200 OK", json!("x".repeat(1 << 20)), "longer than 1048576 bytes"),
        ("/keys", "200 OK", json!({ "keys": vec![Key(1).public(); 101] }), "more than 100 keys"),
        ("/keys", "302 Found\r\nlocation: /elsewhere", json!({}), "returned 302"),
        ("/keys", "403 Forbidden", json!({}), "token_file must have a token"),
        (DISCOVERY, "200 OK", json!({ "issuer": "other", "jwks_uri": "" }), "is that of the issuer \"other\""),
        (DISCOVERY, "200 OK", json!({ "issuer": issuer.url, "jwks_uri": "urn:keys" }), "must be a URL with https://"),
    ] {
        issuer.set_response(path, head, &body);
        let security = secured.security();
        security.fetch_keys().await;
        outcomes.push((security.report(&[]).issuers.remove(0).problem, expected));
    }
    assert_outcomes(outcomes);
}

#[tokio::test]
async fn tokens_with_unknown_keys_share_a_fetch() {
    let issuer = Issuer::start().await;
    let secured = Secured::new(1);
    secured.configure(&table(&issuer.url));
    let security = secured.security();
    let calls: Vec<_> = (2..100).map(|key| headers(&issuer.token(Key(key), &json!({})))).collect();
    tokio::spawn(security.clone().follow_issuers(secured.tls.clone()));
    join_all(calls.iter().map(|call| security.fetch_missing_key(call))).await;
    assert!((1..=2).contains(&issuer.key_fetches()), "{}", issuer.key_fetches());
}

#[tokio::test(flavor = "multi_thread")]
async fn group_roles_apply_at_every_edge_of_every_node() {
    let issuer = Issuer::start().await;
    let secured = start(3, &issuer).await;
    let ada = json!({ "sub": "7", "email": "ada@example.com", "email_verified": true });
    let dba = issuer.token(Key(1), &changed(ada.clone(), &json!({ "groups": ["staff", "dba"] })));
    let support = issuer.token(Key(1), &changed(ada, &json!({ "groups": "support" })));
    let claimed_roles = format!("admin;{}", crc32c::crc32c(b"person/ada admin"));
    let without_groups =
        issuer.token(Key(1), &json!({ "sub": "7", "email": "ada@example.com", "email_verified": true }));
    for node in 0..3 {
        for edge in [Edge::Grpc, Edge::StreamOfCalls, Edge::Connect, Edge::GrpcWeb, Edge::EtcdGrpc, Edge::EtcdGateway] {
            for (token, call, expected) in [
                (&dba, calls::put(edge, "key", 1), Code::Ok),
                (&support, calls::list(edge, b'k'), Code::Ok),
                (&support, calls::put(edge, "key", 1), Code::PermissionDenied),
                (&without_groups, calls::put(edge, "key", 1), Code::PermissionDenied),
            ] {
                let caller = caller(&secured, node, edge, token).await;
                let call = caller.write(&call).with_header("x-meshstore-roles", &claimed_roles);
                let status = until("an answer with a leader", async || {
                    let status = caller.connect().await.send(call.clone()).await.end().await;
                    (status.code() != Code::Unavailable).then_some(status)
                })
                .await;
                assert_eq!(status.code(), expected, "{edge:?} of node {node}: {status}");
            }
        }
    }

    let done = |words: &str| {
        let (code, output) = command(&secured, &dba, words);
        assert_eq!(code, 0, "{words}: {output}");
        output
    };
    let transaction = done("kv begin");
    done(&format!("state put inside 1 --transaction {}", transaction.trim()));
    done(&format!("kv commit {}", transaction.trim()));
    done("state get inside");

    // The documents layer evaluates access rules itself, for the collections that a call reaches through references.
    done("broker declare shop.teas");
    done(r#"broker declare shop.orders --schema {"fields":{"tea":{"references":"teas"}}}"#);
    done(r#"doc insert shop.teas {"_id":"green"}"#);
    done(r#"doc insert shop.orders {"tea":"green"}"#);
    let trail = done("audit list --operation insert --json");
    assert!(trail.contains("\"person/ada\"") && trail.contains("\"role\""), "{trail}");

    let me: Value = serde_json::from_str(&done("whoami --json")).unwrap();
    let expected = json!({
        "principal": "person/ada", "method": "jwt", "issuer": issuer.url, "subject": "ada@example.com",
        "rule": "email {name}@example.com -> person/{name}", "expires_at": me["expires_at"].as_str().unwrap(),
        "groups": ["staff", "dba"], "groups_omitted": false, "roles": ["admin"], "held": [{ "rule": "admin *", "through": "role admin", "to": "its groups" }],
    });
    assert_eq!(me, expected);
    assert_outcomes([(command(&secured, &without_groups, "whoami").1, "nothing was granted to it")]);

    let with = |claims| issuer.token(Key(1), &claims);
    let others = done("policy why-denied person/bob write state:key");
    assert!(
        others.contains(&format!("? admin * (role admin, if its token has the group dba of {})", issuer.url)),
        "{others}"
    );
    assert!(!others.contains("support"), "{others}");
    assert_outcomes([
        (done("policy why-denied person/ada write state:key"), "+ admin * (role admin, to its groups)"),
        (done("policy why-denied service/root write state:key"), "lacks this permission"),
        (
            command(&secured, &with(json!({ "_claim_names": { "groups": "src1" } })), "whoami").1,
            "omitted by the issuer",
        ),
        (command(&secured, &with(json!({ "hasgroups": true })), "whoami").1, "omitted by the issuer"),
    ]);
}

#[tokio::test(flavor = "multi_thread")]
async fn subjects_of_every_edge_appear_in_the_audit_trail() {
    let issuer = Issuer::start().await;
    let secured = start(1, &issuer).await;
    let token = |subject: &str| issuer.token(Key(1), &json!({ "sub": subject, "groups": ["dba"] }));
    let mut expected = Vec::new();
    for edge in [Edge::Grpc, Edge::StreamOfCalls, Edge::Connect, Edge::GrpcWeb, Edge::EtcdGrpc, Edge::EtcdGateway] {
        let subject = format!("shop:{edge:?}").to_lowercase();
        assert_eq!(put(&secured, edge, &token(&subject)).await.code(), Code::Ok, "{edge:?}");
        expected.push(json!({ "subject": subject, "issuer": issuer.url, "method": "jwt", "roles": ["admin"] }));
    }
    let forged = issuer.token(Key(2), &json!({ "sub": "shop:forged" }));
    assert_eq!(put(&secured, Edge::Grpc, &forged).await.code(), Code::Unauthenticated);
    assert_eq!(command(&secured, &token("shop:last"), "whoami").0, 0);
    let mut recorded = secured.audited_identities_before("service/last").await;
    // An identity is audited again if a new hour begins during a call.
    recorded.dedup();
    assert_eq!(recorded, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_rotate_and_outlast_their_issuer() {
    let issuer = Issuer::start().await;
    let mut secured = start(1, &issuer).await;
    let token = |key| issuer.token(Key(key), &json!({ "groups": ["dba"] }));
    let watcher = caller(&secured, 0, Edge::Grpc, &token(1)).await;
    let mut watch = watcher.connect().await.send(watcher.write(&calls::watch(Edge::Grpc))).await;
    assert!(watch.read(1).await.is_none());
    for (key, edge) in [(2, Edge::Grpc), (3, Edge::Connect), (4, Edge::EtcdGrpc)] {
        issuer.list(&[Key(key)]);
        let status = put(&secured, edge, &token(key)).await;
        assert_eq!(status.code(), Code::Ok, "{edge:?}: {status}");
    }
    assert!(watch.end().await.message().contains("signed with the key \"1\""));

    issuer.fail();
    secured.cluster.kill_all();
    secured.cluster.start_all().await;
    assert_eq!(put(&secured, Edge::Grpc, &token(4)).await.code(), Code::Ok);
    assert_eq!(put(&secured, Edge::Grpc, &token(5)).await.code(), Code::Unavailable);
    assert_outcomes([(command(&secured, &token(4), "doctor --json").1, "the known keys still work")]);
    assert_outcomes([(command(&secured, &token(4), "status").1, "ALARM node 1 cannot fetch the keys of the issuer")]);
    assert_eq!(secured.cluster.nodes[0].metric("issuers_unreachable").await, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_end_when_their_token_expires() {
    let issuer = Issuer::start().await;
    let secured = start(1, &issuer).await;
    let expire = async |edge, call: Call| {
        let stream = until("a stream that opens in time", async || {
            let token = issuer.token(Key(1), &json!({ "groups": ["support"], "exp": now() + 3 }));
            let caller = caller(&secured, 0, edge, &token).await;
            let call = if edge == Edge::StreamOfCalls { caller.write(&call).left_open() } else { caller.write(&call) };
            let mut stream = caller.connect().await.send(call).await;
            stream.read(1).await.is_none().then_some(stream)
        });
        assert_eq!(stream.await.end().await.code(), Code::Unauthenticated, "{edge:?}");
    };
    let watches = [Edge::Grpc, Edge::Connect, Edge::EtcdGrpc].map(|edge| expire(edge, calls::watch(edge)));
    tokio::join!(join_all(watches), expire(Edge::StreamOfCalls, calls::list(Edge::Grpc, b'k')));
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_wait_do_not_outlive_their_token() {
    let issuer = Issuer::start().await;
    let secured = start(1, &issuer).await;
    let token = |seconds: u64| issuer.token(Key(1), &json!({ "groups": ["dba"], "exp": now() + seconds }));
    let builder = Client::builder().endpoints(secured.cluster.endpoints()).tls(Tls::from_file(secured.ca()));
    let admin = builder.clone().token(token(3_600)).connect().await.unwrap();
    let hour = Duration::from_secs(3_600);
    let holder = admin.leases().grant_only(hour, None).await.unwrap();
    let waiter = admin.leases().grant_only(hour, None).await.unwrap();
    let acquire = |lease| {
        let request = v1::AcquireLockRequest { name: "lock".into(), lease, ..Default::default() };
        Call::new("/meshstore.v1.Lock/Acquire", &request)
    };
    let campaign = |lease: u64| {
        Call::new(wire::path::LOCK, &wire::LockRequest { name: "lock".into(), lease: lease.cast_signed() })
    };
    for (edge, call) in [(Edge::Grpc, acquire(holder)), (Edge::EtcdGrpc, campaign(holder))] {
        assert_eq!(caller(&secured, 0, edge, &token(3_600)).await.ask(&call).await.code(), Code::Ok);
    }
    let receive = || {
        let request = v1::ReceiveRequest { mailbox: "empty".into(), wait_ms: 20_000, ..Default::default() };
        Call::new("/meshstore.v1.Mailbox/Receive", &request)
    };

    let expiring = token(2);
    let expire = async |(edge, call): (Edge, Call)| {
        let status = caller(&secured, 0, edge, &expiring).await.ask(&call).await;
        assert_eq!(status.code(), Code::Unauthenticated, "{edge:?} {}: {status}", call.path);
    };
    let calls = [
        (Edge::Grpc, receive()),
        (Edge::StreamOfCalls, receive()),
        (Edge::Connect, receive()),
        (Edge::Grpc, acquire(waiter)),
        (Edge::EtcdGrpc, campaign(waiter)),
        (Edge::Grpc, calls::read_at_future_revision().within(Duration::from_millis(2_500))),
    ];
    // The native client continues with its renewed token.
    let rotating = builder.token_file(secured.token_file("rotating.jwt", &expiring)).connect_lazy().unwrap();
    let send_later = async {
        secured.token_file("rotating.jwt", &token(3_600));
        join_all(calls.map(expire)).await;
        admin.mailboxes().commit_mail(vec![Mail::new("a", "later", "content")]).await.unwrap();
    };
    let mailbox = rotating.mailbox("later");
    let (received, ()) = tokio::join!(biased; mailbox.next(), send_later);
    assert_eq!(received.unwrap().delivery_count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_client_logs_in_with_a_token_or_gets_the_reason() {
    let issuer = Issuer::start().await;
    let secured = start(1, &issuer).await;
    let stranger = Caller::new(Edge::EtcdGrpc, &secured.cluster.nodes[0], secured.ca().as_ref(), None).await;
    let login =
        |password| Call::new(wire::path::AUTHENTICATE, &wire::AuthenticateRequest { name: "cart".into(), password });
    assert_eq!(stranger.ask(&login(issuer.token(Key(1), &json!({})))).await.code(), Code::Ok);
    let expired = issuer.token(Key(1), &json!({ "exp": 1 }));
    let refused = put(&secured, Edge::EtcdGrpc, &expired).await;
    assert_outcomes([
        (refused.message().into(), "etcdserver: invalid auth token"),
        (format!("{:?}", refused.metadata().get("meshstore-reason")), "the token has expired"),
        (stranger.ask(&login(expired)).await.message().into(), "the token has expired"),
    ]);
}
