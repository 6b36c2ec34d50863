//! An issuer of JWTs for tests: its keys, and its server on loopback.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::UNIX_EPOCH,
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
    task::JoinHandle,
};

pub const DISCOVERY: &str = "/.well-known/openid-configuration";

/// Seconds since 1970.
pub fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}

/// The table of an issuer in `cluster.toml`.
pub fn table(issuer: &str) -> String {
    format!(
        "[[auth.jwt]]\nissuer = '{issuer}'\naudience = 'meshstore'\nroles = {{ dba = 'admin', support = ['reader'] }}\nrules = [\n\
         {{ value = 'shop:{{name}}', principal = 'service/{{name}}' }},\n\
         {{ claim = 'email', value = '{{name}}@example.com', principal = 'person/{{name}}' }},\n\
         {{ claim = '/job/name', value = '{{name}}', principal = 'service/job-{{name}}' }}]\n"
    )
}

/// Changes members of an object; `null` removes one.
pub fn changed(mut object: Value, changes: &Value) -> Value {
    let members = object.as_object_mut().unwrap();
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    object
}

/// A signing key, made from its number.
#[derive(Clone, Copy)]
pub struct Key(pub u8);

impl Key {
    fn pair(self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[self.0; 32]).unwrap()
    }

    pub fn public(self) -> Value {
        json!({ "kid": self.0.to_string(), "kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(self.pair().public_key()) })
    }

    /// A valid token for `service/cart`, with these changes to its header and claims.
    pub fn sign(self, issuer: &str, header: &Value, claims: &Value) -> String {
        let header = changed(json!({ "alg": "EdDSA", "kid": self.0.to_string() }), header);
        let claims =
            changed(json!({ "iss": issuer, "aud": "meshstore", "sub": "shop:cart", "exp": now() + 3_600 }), claims);
        let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.pair().sign(signed.as_bytes())))
    }
}

pub struct Issuer {
    pub url: String,
    site: Arc<Mutex<Site>>,
    server: JoinHandle<()>,
}

#[derive(Default)]
struct Site {
    responses: BTreeMap<String, String>,
    key_fetches: usize,
}

impl Issuer {
    /// Starts an issuer that publishes `Key(1)`.
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let site = Arc::default();
        let issuer = Self { url: url.clone(), server: tokio::spawn(serve(listener, Arc::clone(&site))), site };
        issuer.set_response(DISCOVERY, "200 OK", &json!({ "issuer": url, "jwks_uri": format!("{url}/keys") }));
        issuer.list(&[Key(1)]);
        issuer
    }

    pub fn set_response(&self, path: &str, head: &str, body: &Value) {
        self.site.lock().unwrap().responses.insert(path.into(), format!("HTTP/1.0 {head}\r\n\r\n{body}"));
    }

    pub fn list(&self, keys: &[Key]) {
        self.set_response(
            "/keys",
            "200 OK",
            &json!({ "keys": keys.iter().map(|key| key.public()).collect::<Vec<_>>() }),
        );
    }

    pub fn key_fetches(&self) -> usize {
        self.site.lock().unwrap().key_fetches
    }

    pub fn token(&self, key: Key, claims: &Value) -> String {
        key.sign(&self.url, &json!({}), claims)
    }

    /// Makes the issuer close the connection on every further request.
    pub fn fail(&self) {
        self.site.lock().unwrap().responses.clear();
    }
}

impl Drop for Issuer {
    fn drop(&mut self) {
        self.server.abort();
    }
}

async fn serve(listener: TcpListener, site: Arc<Mutex<Site>>) {
    loop {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while stream.read_line(&mut head).await.is_ok_and(|bytes| bytes > "\r\n".len()) {}
        let path = head.split(' ').nth(1).unwrap_or_default();
        site.lock().unwrap().key_fetches += usize::from(path == "/keys");
        let response = site.lock().unwrap().responses.get(path).cloned().unwrap_or_default();
        // A node closes the connection if the response is too long.
        let _ = stream.write_all(response.as_bytes()).await;
    }
}
