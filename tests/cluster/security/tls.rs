//! Clusters with TLS: keys and tokens made by `meshstore security`, access with the CLI, and replaced files.

use std::{
    fs::{
        OpenOptions, {self},
    },
    io::Write,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use meshstore::{
    Client, Error,
    client::{Keys, Target, Tls},
    proto::v1::{GetStateRequest, IdentifyRequest, mesh_client::MeshClient, peer_client::PeerClient},
};
use meshstore_api::model::audit::AuditFilter;
use meshstore_platform::config;
use meshstore_platform::{Environment, config::Flags, security::Security};
use meshstore_test_support::processes::{Cluster, Settings, binary, until};
use tonic::{
    Code,
    transport::{Certificate, Channel, ClientTlsConfig, Identity},
};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

use crate::cluster::monitoring::health::channel;

/// A cluster with TLS, and the directory of its CA.
pub struct Secured {
    pub cluster: Cluster,
    pub tls: PathBuf,
}

/// Runs the CLI. Returns the exit code, standard output and standard error.
fn run(words: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(binary());
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("MESHSTORE_")) {
        command.env_remove(name);
    }
    let output = command.args(words).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

#[track_caller]
pub fn done(words: &[&str]) -> String {
    let (code, stdout, stderr) = run(words);
    assert_eq!(code, 0, "{words:?}: {stderr}");
    stdout
}

pub fn file(directory: &Path, name: &str) -> String {
    directory.join(name).to_str().unwrap().to_owned()
}

impl Secured {
    /// Prepares a cluster, without starting its nodes.
    pub fn new(count: u64) -> Self {
        Self::with_settings(count, Settings::default())
    }

    pub fn with_settings(count: u64, settings: Settings) -> Self {
        let cluster = Cluster::new(count, settings);
        let toml = cluster.nodes[0].toml.clone();
        let tls = toml.parent().unwrap().join("tls");
        done(&["security", "init", tls.to_str().unwrap(), "--config", toml.to_str().unwrap()]);
        let secured = Self { cluster, tls };
        secured.configure(
            "[tls]\nca = \"tls/ca.crt\"\ncert = \"tls/node-{node}.crt\"\nkey = \"tls/node-{node}.key\"\n\
             [auth]\ntokens = \"tls/tokens.toml\"\n",
        );
        secured
    }

    /// Appends to `cluster.toml`.
    pub fn configure(&self, text: &str) {
        OpenOptions::new().append(true).open(&self.cluster.nodes[0].toml).unwrap().write_all(text.as_bytes()).unwrap();
    }

    /// Reads the files as node 1 does at its start.
    pub fn security(&self) -> Arc<Security> {
        let node = &self.cluster.nodes[0];
        let flags = Flags { node: Some(1), data_dir: Some(node.data.clone()), ..Flags::default() };
        let config = config::Config::load(&node.toml, &flags).unwrap();
        Security::from_config(&config, &Environment::real().clock).unwrap().unwrap()
    }

    pub async fn start(count: u64) -> Self {
        let mut secured = Self::new(count);
        secured.cluster.start_all().await;
        secured
    }

    /// Writes a value with the CLI and these flags.
    fn put(&self, flags: &[&str]) -> (i32, String, String) {
        let endpoints = self.cluster.endpoints().join(",");
        let ask = ["--endpoints", &endpoints, "--timeout", "5s", "state", "put", "key", "value"];
        run(&[flags, &ask].concat())
    }

    /// Checks that the service `billing`, which these flags authenticate, may not write yet, and then grants it write
    /// access.
    fn allow(&self, flags: &[&str]) {
        let (code, _, stderr) = self.put(flags);
        assert!(code == 5 && stderr.contains("meshstore policy grant service/billing write 'state:key'"), "{stderr}");
        let ca = self.ca();
        let admin = file(&self.tls, "admin.token");
        let endpoints = self.cluster.endpoints().join(",");
        let ask = ["--ca", &ca, "--token-file", &admin, "--endpoints", &endpoints];
        done(&[&ask[..], &["policy", "grant", "service/billing", "write", "state"]].concat());
        let (code, _, stderr) = self.put(flags);
        assert_eq!((code, stderr.as_str()), (0, ""));
    }

    pub fn ca(&self) -> String {
        file(&self.tls, "ca.crt")
    }

    /// Waits until the audit trail has an identity of this principal, and returns those that were recorded before it.
    pub async fn audited_identities_before(&self, principal: &str) -> Vec<serde_json::Value> {
        let client = Client::builder().endpoints(self.cluster.endpoints()).tls(Tls::from_file(self.ca()));
        let audit = client.token_file(self.tls.join("admin.token")).connect_lazy().unwrap().audit();
        let filter = AuditFilter { operation: "authenticate".into(), ..AuditFilter::default() };
        until("an identity in the trail", async || {
            let all = audit.list_all(&filter).await.ok()?;
            let end = all.iter().position(|audited| audited.entry.principal == principal)?;
            Some(all[..end].iter().map(|audited| serde_json::from_str(&audited.entry.filter).unwrap()).collect())
        })
        .await
    }

    /// Writes a token to a file, and returns its path.
    pub fn token_file(&self, name: &str, token: &str) -> String {
        fs::write(self.tls.join(name), token).unwrap();
        file(&self.tls, name)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_authenticated_callers_are_served() {
    let secured = Secured::start(3).await;
    let other = Secured::new(1);
    let ca = secured.ca();
    let admin = file(&secured.tls, "admin.token");
    let cert = file(&secured.tls, "admin.crt");
    let key = file(&secured.tls, "admin.key");
    let wrong_ca = other.ca();
    let wrong_token = file(&other.tls, "admin.token");
    let wrong_cert = file(&other.tls, "admin.crt");
    let wrong_key = file(&other.tls, "admin.key");

    for known in [&["--ca", &ca, "--token-file", &admin][..], &["--ca", &ca, "--cert", &cert, "--key", &key]] {
        let (code, _, stderr) = secured.put(known);
        assert_eq!((code, stderr.as_str()), (0, ""), "{known:?}");
    }
    for (flags, code, expected) in [
        (&[][..], 2, "the node speaks TLS: pass the cluster's CA certificate (--ca)"),
        (&["--ca", &ca], 5, "neither a token nor a certificate"),
        (&["--ca", &ca, "--token-file", &wrong_token], 5, "the token is unknown here, or was revoked"),
        (&["--ca", &ca, "--cert", &cert, "--key", &wrong_key], 2, "certificate and key must belong together"),
        (&["--ca", &wrong_ca, "--token-file", &admin], 2, "is not signed by the given CA (--ca)"),
        (&["--ca", &ca, "--cert", &wrong_cert, "--key", &wrong_key], 5, "which is not signed by a certificate of ca"),
    ] {
        let (found, stdout, stderr) = secured.put(flags);
        assert_eq!((found, stdout.as_str()), (code, ""), "{flags:?}: {stderr}");
        assert!(stderr.contains(expected), "{flags:?}: {stderr}");
    }
    let (code, _, stderr) = run(&["--endpoints", &secured.cluster.nodes[0].client, "status"]);
    assert_eq!(code, 4, "{stderr}");
    assert!(stderr.contains("pass the cluster's CA certificate (--ca)"), "{stderr}");
    // The client must not retry after a wrong host name, since that cannot help. With retries, the command would end at the
    // deadline, with another exit code.
    let endpoint = secured.cluster.nodes[0].client.replace("127.0.0.1", "localhost");
    let (code, _, stderr) =
        run(&["--ca", &ca, "--token-file", &admin, "--endpoints", &endpoint, "state", "get", "key"]);
    assert_eq!(code, 2, "{stderr}");
    assert!(stderr.contains("is not for the host that was called, but for 127.0.0.1: call"), "{stderr}");
    assert!(stderr.contains(&endpoint), "{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mismatch_of_tls_and_plaintext_is_explained_in_the_error() {
    let secured = Secured::start(1).await;
    let channel = channel(&secured.cluster.nodes[0].client);
    let get = MeshClient::new(channel.clone()).get_state(GetStateRequest { read: None, key: "key".into() }).await;
    let check = HealthClient::new(channel).check(HealthCheckRequest::default()).await;
    for refused in [get.unwrap_err(), check.unwrap_err()] {
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().contains("the node speaks TLS"), "{refused}");
    }
    let plain = Cluster::start(1, Settings::default()).await;
    let ca = secured.ca();
    let endpoints = plain.endpoints().join(",");
    let (code, _, stderr) = run(&["--ca", &ca, "--endpoints", &endpoints, "state", "get", "key"]);
    assert!(code == 2 && stderr.contains("the node does not speak TLS: leave out --ca"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_peer_port_refuses_callers_without_a_node_certificate() {
    let secured = Secured::start(1).await;
    let read = |name: &str| fs::read(secured.tls.join(name)).unwrap();
    let ask = async |tls: ClientTlsConfig| {
        let address = format!("https://{}", secured.cluster.nodes[0].peer);
        let tls = tls.ca_certificate(Certificate::from_pem(read("ca.crt")));
        let channel = Channel::from_shared(address).unwrap().tls_config(tls).unwrap().connect_lazy();
        PeerClient::new(channel).identify(IdentifyRequest {}).await
    };
    let identity_of = |name: &str| {
        ClientTlsConfig::new().identity(Identity::from_pem(read(&format!("{name}.crt")), read(&format!("{name}.key"))))
    };
    assert_eq!(ask(identity_of("node-1")).await.unwrap().into_inner().node_id, 1);
    let refused = ask(identity_of("admin")).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert!(refused.message().contains("the caller's certificate is for person/admin"), "{refused}");
    assert!(ask(ClientTlsConfig::new()).await.is_err(), "without a certificate there is no connection");
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_and_tokens_change_while_the_nodes_run() {
    let mut secured = Secured::start(3).await;
    let ca = secured.ca();
    let tls = secured.tls.to_str().unwrap().to_owned();
    let token = done(&["security", "token", "add", &tls, "--service", "billing"]);
    let billing = secured.token_file("billing.token", &token);
    let flags = ["--ca", &ca, "--token-file", &billing];
    until("the new token to count on all nodes", async || {
        secured.cluster.nodes.iter().all(|node| node.log().contains("tokens were reloaded")).then_some(())
    })
    .await;
    secured.allow(&flags);

    // An invalid file is not used, and the node logs that.
    let key = secured.tls.join("node-1.key");
    let old = fs::read(&key).unwrap();
    fs::write(&key, "broken").unwrap();
    secured.cluster.node(1).reload();
    until("the broken key to be told of", async || {
        secured.cluster.nodes[0].log().contains("the previous content stays in use: the key is not PEM").then_some(())
    })
    .await;
    let (code, _, stderr) = secured.put(&flags);
    assert_eq!((code, stderr.as_str()), (0, ""));
    fs::write(&key, old).unwrap();

    for id in 1..=3 {
        done(&["security", "cert", &tls, "--node", &format!("{id}=127.0.0.1,localhost"), "--replace"]);
        secured.cluster.node(id).reload();
    }
    // The new certificates are valid for another host name as well, so a connection by that name shows that they are in use.
    for node in &secured.cluster.nodes {
        let endpoint = node.client.replace("127.0.0.1", "localhost");
        until("the new certificate to be shown", async || {
            let ask = ["--endpoints", &endpoint, "--timeout", "2s", "state", "get", "key"];
            (run(&[&flags[..], &ask].concat()).0 == 0).then_some(())
        })
        .await;
    }
    // Connections between nodes use the new certificates, too: a restarted node finds the others.
    secured.cluster.node(2).kill();
    secured.cluster.start_all().await;
    let (code, _, stderr) = secured.put(&flags);
    assert_eq!((code, stderr.as_str()), (0, ""));

    // Revoking a token also ends its open watches.
    let endpoints = secured.cluster.nodes.iter().map(|node| node.client.clone());
    let ca_pem = fs::read_to_string(&ca).unwrap();
    let client = Client::builder().endpoints(endpoints).tls(Tls::new(ca_pem)).token(token.trim());
    let watching = client.connect().await.unwrap().watch(Target::State(Keys::All));
    let mut watch = watching.progress(Duration::from_millis(100)).start().await.unwrap();
    let id = token.split('_').nth(1).unwrap();
    done(&["security", "token", "revoke", &tls, id]);
    until("the token to count no longer", async || {
        let (code, _, stderr) = secured.put(&flags);
        (code == 5 && stderr.contains("the token is unknown here, or was revoked")).then_some(())
    })
    .await;
    let ended = async {
        loop {
            if let Err(error) = watch.next().await {
                return error;
            }
        }
    };
    let error = tokio::time::timeout(Duration::from_secs(60), ended).await.expect("it ends");
    assert!(matches!(error, Error::Unauthenticated(_)), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_tls_key_prevents_startup() {
    let mut secured = Secured::new(1);
    fs::remove_file(secured.tls.join("node-1.key")).unwrap();
    let message = secured.cluster.nodes[0].refusal(1).await;
    assert!(
        message.starts_with("TLS cannot be used: cannot read the key ") && message.contains("node-1.key"),
        "{message}"
    );
    assert!(!secured.cluster.nodes[0].data.exists(), "nothing was touched");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_documented_commands_replace_the_ca() {
    let secured = Secured::start(3).await;
    let nodes = &secured.cluster.nodes;
    let put_as = |name: &str| {
        let [cert, key] = ["crt", "key"].map(|kind| file(&secured.tls, &format!("{name}.{kind}")));
        secured.put(&["--ca", &secured.ca(), "--cert", &cert, "--key", &key])
    };
    for name in ["admin.crt", "admin.key"] {
        fs::copy(secured.tls.join(name), secured.tls.with_file_name(name)).unwrap();
    }
    let (_, section) = include_str!("../../../docs/guides/security.md").split_once("### Rotating the CA").unwrap();
    for line in section.split("```").nth(1).unwrap().lines().skip(1) {
        assert_eq!(put_as("../admin").0, 0, "the old certificate works until the last step");
        let reloads = || nodes.iter().map(|node| node.log().matches("certificates were reloaded").count());
        let before: Vec<_> = reloads().collect();
        let words = line.split_whitespace().skip(1).take_while(|word| *word != "#");
        done(&words.map(|word| if word == "tls" { secured.tls.to_str().unwrap() } else { word }).collect::<Vec<_>>());
        nodes.iter().for_each(|node| node.reload());
        until(line, async || reloads().zip(&before).all(|(now, before)| now > *before).then_some(())).await;
        let (code, _, stderr) = put_as("admin");
        assert_eq!(code, 0, "after {line}: {stderr}");
    }
    let (code, _, stderr) = put_as("../admin");
    assert!(code == 5 && stderr.contains("is not signed by a certificate of ca"), "{stderr}");
}
