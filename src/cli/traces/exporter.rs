//! The OTLP exporter as the environment variables configure it: protocol, endpoint, TLS, headers and timeout.

use std::{error::Error, fs, time::Duration};

use meshstore_api::model::settings_file;
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig, WithHttpConfig, WithTonicConfig};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use tokio::runtime::Runtime;
use tonic::{
    metadata::MetadataMap,
    transport::{Certificate, ClientTlsConfig, Identity},
};

use super::variables::Variables;

/// How to reach the collector.
struct Collector {
    url: String,
    headers: HeaderMap,
    timeout: Duration,
    /// The CA to trust instead of the system's, as PEM.
    ca: Option<Vec<u8>>,
    identity: Option<ClientIdentity>,
}

/// A certificate and its key, as PEM.
struct ClientIdentity {
    certificate: Vec<u8>,
    key: Vec<u8>,
}

/// Builds the exporter. `runtime` drives its connection if that is gRPC. Errors: why no spans can be sent.
pub(super) fn build(variables: &mut Variables, runtime: &Runtime) -> Result<SpanExporter, String> {
    let name = variables.exporter_variable("PROTOCOL");
    if variables.get(&name).is_some_and(|protocol| protocol.eq_ignore_ascii_case("http/json")) {
        return Err(format!("the protocol http/json is not supported; set {name} to http/protobuf or grpc"));
    }
    let is_grpc = variables.choice(&name, &["http/protobuf", "grpc"]) == Some("grpc");
    // The exporter reads this variable itself; this call only warns of an unsupported value.
    variables.choice(&variables.exporter_variable("COMPRESSION"), &["gzip", "none"]);
    let collector = Collector {
        url: if is_grpc { grpc_url(variables) } else { http_url(variables)? },
        headers: headers(variables),
        timeout: timeout(variables),
        ca: pem(variables, "CERTIFICATE")?,
        identity: identity(variables)?,
    };
    if !collector.is_secure() && (collector.ca.is_some() || collector.identity.is_some()) {
        variables.ignore("OTEL_EXPORTER_OTLP_*CERTIFICATE", "the endpoint does not use https://");
    }
    let exporter = if is_grpc { collector.grpc_exporter(runtime) } else { collector.http_exporter() };
    exporter.map_err(|error| format!("check the variables OTEL_EXPORTER_OTLP_*: {error}"))
}

impl Collector {
    fn is_secure(&self) -> bool {
        self.url.to_ascii_lowercase().starts_with("https://")
    }

    fn grpc_exporter(self, runtime: &Runtime) -> Result<SpanExporter, Box<dyn Error>> {
        let mut exporter = SpanExporter::builder().with_tonic().with_endpoint(&self.url).with_timeout(self.timeout);
        if self.is_secure() {
            let mut tls = match self.ca {
                Some(ca) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca)),
                None => ClientTlsConfig::new().with_enabled_roots(),
            };
            if let Some(ClientIdentity { certificate, key }) = self.identity {
                tls = tls.identity(Identity::from_pem(certificate, key));
            }
            exporter = exporter.with_tls_config(tls);
        }
        let _entered = runtime.enter();
        Ok(exporter.with_metadata(MetadataMap::from_headers(self.headers)).build()?)
    }

    fn http_exporter(self) -> Result<SpanExporter, Box<dyn Error>> {
        let mut client = reqwest::blocking::Client::builder().timeout(self.timeout).default_headers(self.headers);
        if let Some(ca) = self.ca {
            client = client.tls_certs_only(reqwest::Certificate::from_pem_bundle(&ca)?);
        }
        if let Some(ClientIdentity { certificate, key }) = self.identity {
            client = client.identity(reqwest::Identity::from_pem(&[certificate, key].join(&b'\n'))?);
        }
        let exporter = SpanExporter::builder().with_http().with_protocol(Protocol::HttpBinary);
        Ok(exporter.with_endpoint(self.url).with_timeout(self.timeout).with_http_client(client.build()?).build()?)
    }
}

/// The gRPC endpoint URL. An endpoint without a scheme uses TLS, unless the `INSECURE` variable is set.
fn grpc_url(variables: &mut Variables) -> String {
    let is_insecure = variables.flag(&variables.exporter_variable("INSECURE"));
    match variables.get(&variables.exporter_variable("ENDPOINT")).unwrap_or("http://localhost:4317") {
        url if url.contains("://") => url.into(),
        address if is_insecure => format!("http://{address}"),
        address => format!("https://{address}"),
    }
}

/// The HTTP endpoint URL. The traces-specific endpoint is used as is; the generic one is a base URL.
fn http_url(variables: &Variables) -> Result<String, String> {
    let name = variables.exporter_variable("ENDPOINT");
    let url = variables.get(&name).unwrap_or("http://localhost:4318");
    if !reqwest::Url::parse(url).is_ok_and(|url| ["http", "https"].contains(&url.scheme())) {
        return Err(format!("{name} must be a URL with http:// or https://, unless the protocol is grpc"));
    }
    Ok(if name.contains("_TRACES_") { url.into() } else { format!("{}/v1/traces", url.trim_end_matches('/')) })
}

fn headers(variables: &mut Variables) -> HeaderMap {
    let name = variables.exporter_variable("HEADERS");
    let mut headers = HeaderMap::new();
    for (number, pair) in (1..).zip(variables.pairs(&name)) {
        match pair.map(|(key, value)| (HeaderName::try_from(key), HeaderValue::try_from(value))) {
            Some((Ok(key), Ok(value))) => drop(headers.insert(key, value)),
            // The entry is not quoted, since it may be a secret.
            _ => variables.ignore(format!("entry {number} of {name}"), "it must be an HTTP header as name=value"),
        }
    }
    headers
}

/// The export timeout: the lower of the exporter's and the batch processor's timeouts, where 0 means no limit.
fn timeout(variables: &mut Variables) -> Duration {
    let exporter_variable = variables.exporter_variable("TIMEOUT");
    let mut limit_ms = |name: &str, default_ms| match variables.number(name, 0..=u32::MAX) {
        Some(0) => u32::MAX,
        configured => configured.unwrap_or(default_ms),
    };
    Duration::from_millis(limit_ms(&exporter_variable, 10_000).min(limit_ms("OTEL_BSP_EXPORT_TIMEOUT", 30_000)).into())
}

fn identity(variables: &Variables) -> Result<Option<ClientIdentity>, String> {
    match (pem(variables, "CLIENT_CERTIFICATE")?, pem(variables, "CLIENT_KEY")?) {
        (Some(certificate), Some(key)) => Ok(Some(ClientIdentity { certificate, key })),
        (None, None) => Ok(None),
        _ => Err("set both OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY, or neither".into()),
    }
}

/// The content of the PEM file that a setting names.
fn pem(variables: &Variables, setting: &str) -> Result<Option<Vec<u8>>, String> {
    let name = variables.exporter_variable(setting);
    let Some(path) = variables.get(&name) else { return Ok(None) };
    let content = fs::File::open(path)
        .and_then(settings_file::read)
        .map_err(|error| format!("cannot read {path}, which {name} names: {error}"))?;
    if !String::from_utf8_lossy(&content).contains("-----BEGIN ") {
        return Err(format!("{path}, which {name} names, is not in the PEM format"));
    }
    Ok(Some(content))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";

    #[test]
    fn endpoints_become_urls_as_specified() {
        let http = |set: &[_]| http_url(&Variables::of(set));
        assert_eq!(http(&[(ENDPOINT, "https://c/base/")]).unwrap(), "https://c/base/v1/traces");
        assert_eq!(
            http(&[(ENDPOINT, "http://c"), ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://t/x")]).unwrap(),
            "http://t/x"
        );
        assert!(http(&[(ENDPOINT, "c:4318")]).unwrap_err().starts_with(ENDPOINT));
        let grpc =
            |url, insecure| grpc_url(&mut Variables::of(&[(ENDPOINT, url), ("OTEL_EXPORTER_OTLP_INSECURE", insecure)]));
        assert_eq!(grpc("c:4317", ""), "https://c:4317");
        assert_eq!(grpc("c:4317", "True"), "http://c:4317");
        assert_eq!(grpc("https://c:4317", "true"), "https://c:4317");
    }

    #[test]
    fn a_malformed_header_is_named_but_not_quoted() {
        let mut variables = Variables::of(&[
            ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Basic%20YQ==,secret"),
            ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", ""),
        ]);
        assert_eq!(headers(&mut variables)["authorization"], "Basic YQ==");
        let expected = "entry 2 of OTEL_EXPORTER_OTLP_HEADERS is ignored: it must be an HTTP header as name=value";
        assert_eq!(variables.warnings, [expected]);
    }

    #[test]
    fn the_shorter_timeout_wins_and_zero_means_none() {
        let timeout_ms = |export, batch| {
            let set = [("OTEL_EXPORTER_OTLP_TIMEOUT", export), ("OTEL_BSP_EXPORT_TIMEOUT", batch)];
            timeout(&mut Variables::of(&set)).as_millis()
        };
        assert_eq!(timeout_ms("", ""), 10_000);
        assert_eq!(timeout_ms("-5", "700"), 700);
        assert_eq!(timeout_ms("0", ""), 30_000);
    }
}
