//! One health check of a program, by TCP, HTTP or gRPC. It passes when Consul's would leave the instance in DNS.
//!
//! A probe connects only to the address in its URL: it follows no redirect, and uses no proxy. Each run opens a new connection, so
//! that it fails once the program accepts no more.

use std::{error::Error, fmt, time::Duration};

use reqwest::{StatusCode, Url, redirect::Policy};
use tokio::net::TcpStream;
use tonic::transport::Endpoint;
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

/// What to check.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    url: Url,
    protocol: Protocol,
}

#[derive(Clone, Debug)]
enum Protocol {
    Tcp { address: String },
    Http(reqwest::Client),
    Grpc { endpoint: Box<Endpoint>, service: String },
}

impl Probe {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let forms = "must have a URL like tcp://HOST:PORT, http[s]://HOST[:PORT]/PATH or grpc://HOST:PORT[/SERVICE]";
        let url = Url::parse(text).map_err(|_| forms)?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("must not have a user or password, since the URL is logged".into());
        }
        let host = url.host_str().ok_or(forms)?;
        let port = url.port_or_known_default().filter(|port| *port > 0).ok_or(forms)?;
        let path = url.path().trim_start_matches('/');
        let protocol = match (url.scheme(), url.query()) {
            ("tcp", None) if path.is_empty() => Protocol::Tcp { address: format!("{host}:{port}") },
            ("http" | "https", _) => Protocol::Http(http_client(&url).map_err(|error| root_cause(&error))?),
            ("grpc", None) => {
                let endpoint = Endpoint::from_shared(format!("http://{host}:{port}")).map_err(|_| forms)?;
                Protocol::Grpc { endpoint: Box::new(endpoint), service: path.into() }
            }
            _ => return Err(forms.into()),
        };
        Ok(Self { url, protocol })
    }

    /// Checks once. Errors: why the check has failed.
    pub(super) async fn run(&self, timeout: Duration) -> Result<(), String> {
        let check = async {
            match &self.protocol {
                Protocol::Tcp { address } => {
                    TcpStream::connect(address).await.map(drop).map_err(|error| error.to_string())
                }
                Protocol::Http(client) => check_http(client, &self.url).await,
                Protocol::Grpc { endpoint, service } => check_grpc(endpoint, service).await,
            }
        };
        tokio::time::timeout(timeout, check).await.unwrap_or_else(|_| Err(format!("no response within {timeout:?}")))
    }
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A query may hold a token.
        let mut url = self.url.clone();
        url.set_query(None);
        url.fmt(f)
    }
}

fn http_client(url: &Url) -> reqwest::Result<reqwest::Client> {
    meshstore_api::tls::install_provider();
    let builder = reqwest::Client::builder()
        .redirect(Policy::none())
        .no_proxy()
        .pool_max_idle_per_host(0)
        .user_agent("meshstore");
    // For plain HTTP this avoids loading the system's CAs, so the machine need not have any.
    if url.scheme() == "http" { builder.tls_certs_only([]).build() } else { builder.build() }
}

async fn check_http(client: &reqwest::Client, url: &Url) -> Result<(), String> {
    let status = client.get(url.clone()).send().await.map_err(|error| root_cause(&error))?.status();
    // An overloaded instance stays, or its load would move to the others and overload them, too.
    if status.is_success() || status == StatusCode::TOO_MANY_REQUESTS {
        Ok(())
    } else {
        Err(format!("HTTP status {status}"))
    }
}

async fn check_grpc(endpoint: &Endpoint, service: &str) -> Result<(), String> {
    let channel = endpoint.connect().await.map_err(|error| root_cause(&error))?;
    let response = HealthClient::new(channel).check(HealthCheckRequest { service: service.into() }).await;
    let response = response.map_err(|status| format!("gRPC status {:?}: {}", status.code(), status.message()))?;
    match response.into_inner().status() {
        ServingStatus::Serving => Ok(()),
        status => Err(format!("health status {}", status.as_str_name())),
    }
}

/// The innermost error, since the outer ones say only that a request has failed.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
