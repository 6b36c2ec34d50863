//! A client for a cluster that speaks etcd's API. Failed calls are retried at other addresses, so they must be idempotent.

use std::{path::Path, time::Duration};

use meshstore_api::model::pem::check_unencrypted;
use meshstore_client::Client;
use meshstore_etcd::{
    errors::{INVALID_TOKEN, TOO_LARGE},
    wire::{AuthenticateRequest, AuthenticateResponse, path},
};
use prost::Message;
use tonic::{
    Code, Request, Status,
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity},
};
use tonic_prost::ProstCodec;

use crate::{failure::Failure, input::options::file};

/// How many times a call is tried at each address. With `RETRY_DELAY` between attempts, the retries outlast an
/// election.
const ROUNDS: usize = 5;
const RETRY_DELAY: Duration = Duration::from_millis(300);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long one attempt may take without `--timeout`. A page of a large range takes longer than an ordinary call.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The files for TLS.
#[derive(Clone, Copy)]
pub(super) struct TlsFiles<'a> {
    pub(super) ca: Option<&'a Path>,
    pub(super) cert: Option<&'a Path>,
    pub(super) key: Option<&'a Path>,
}

/// The connection to one member of the cluster.
enum Member {
    Etcd(Channel),
    /// A client pinned to one meshstore node. It holds the credentials, and reloads their files.
    Meshstore(Client),
}

pub(super) struct Remote {
    /// The name of the cluster in messages.
    name: String,
    /// The members in failover order; the first is tried next.
    members: Vec<Member>,
    token: Option<String>,
    /// The credentials with which an expired token is renewed.
    login: Option<AuthenticateRequest>,
    /// The deadline of a call with all its retries, if the user has set one.
    timeout: Option<Duration>,
}

impl Remote {
    pub(super) fn meshstore(client: &Client, addresses: &[String], timeout: Option<Duration>) -> Result<Self, Failure> {
        let members = addresses.iter().map(|address| client.clone().pin(address).map(Member::Meshstore));
        Ok(Self::new("meshstore", addresses, members.collect::<Result<_, _>>()?, timeout))
    }

    pub(super) fn etcd(addresses: &[String], files: TlsFiles<'_>, timeout: Option<Duration>) -> Result<Self, Failure> {
        let name = "etcd";
        let mut tls = None;
        if let Some(ca) = files.ca {
            let config = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(file(name, ca)?));
            tls = Some(match files.cert.zip(files.key) {
                Some((cert, key)) => {
                    let key = file(name, key)?;
                    check_unencrypted(&key).map_err(|rule| Failure::usage(format!("the key for {name} {rule}")))?;
                    config.identity(Identity::from_pem(file(name, cert)?, key))
                }
                None => config,
            });
        }
        let scheme = if tls.is_some() { "https://" } else { "http://" };
        let member = |address: &String| {
            let usage_error =
                |reason: &dyn std::fmt::Display| Failure::usage(format!("cannot call {name} at {address}: {reason}"));
            let bare = address.trim().trim_start_matches(scheme);
            if bare.contains("://") {
                return Err(usage_error(&"https:// needs --etcd-ca, and http:// excludes it"));
            }
            let endpoint = Endpoint::from_shared(format!("{scheme}{bare}")).map_err(|error| usage_error(&error))?;
            let endpoint = endpoint.connect_timeout(CONNECT_TIMEOUT).timeout(timeout.unwrap_or(CALL_TIMEOUT));
            let secured = tls.clone().map_or(Ok(endpoint.clone()), |tls| endpoint.tls_config(tls));
            Ok(Member::Etcd(secured.map_err(|error| usage_error(&error))?.connect_lazy()))
        };
        Ok(Self::new(name, addresses, addresses.iter().map(member).collect::<Result<_, _>>()?, timeout))
    }

    fn new(name: &str, addresses: &[String], members: Vec<Member>, timeout: Option<Duration>) -> Self {
        Self { name: format!("{name} at {}", addresses.join(",")), members, token: None, login: None, timeout }
    }

    pub(super) async fn log_in(&mut self, user: &str, password: String) -> Result<(), Failure> {
        self.login = Some(AuthenticateRequest { name: user.into(), password });
        self.renew_token().await.map_err(|status| self.failure(&status))
    }

    pub(super) async fn call<Req, Resp>(&mut self, path: &'static str, request: &Req) -> Result<Resp, Status>
    where
        Req: Message + Clone + 'static,
        Resp: Message + Default + 'static,
    {
        match self.call_with_deadline(path, request).await {
            Err(status) if INVALID_TOKEN.is(&status) && self.login.is_some() => self.renew_token().await?,
            response => return response,
        }
        self.call_with_deadline(path, request).await
    }

    /// Converts the status of a failed call into the command's failure.
    pub(super) fn failure(&self, status: &Status) -> Failure {
        let advice = match TOO_LARGE.is(status) {
            true => "raise its limit (`request_kib` under [etcd], or etcd's --max-request-bytes)",
            false => "repeat the command to continue",
        };
        Failure::Failed(format!("{}: {}; {advice}", self.name, status.message()))
    }

    async fn renew_token(&mut self) -> Result<(), Status> {
        self.token = None;
        let login = self.login.clone().unwrap_or_default();
        self.token = Some(self.call_with_deadline::<_, AuthenticateResponse>(path::AUTHENTICATE, &login).await?.token);
        Ok(())
    }

    async fn call_with_deadline<Req, Resp>(&mut self, path: &'static str, message: &Req) -> Result<Resp, Status>
    where
        Req: Message + Clone + 'static,
        Resp: Message + Default + 'static,
    {
        let Some(timeout) = self.timeout else { return self.call_with_failover(path, message, CALL_TIMEOUT).await };
        let response = tokio::time::timeout(timeout, self.call_with_failover(path, message, timeout)).await;
        response.map_err(|_| Status::deadline_exceeded(format!("no response within {} ms", timeout.as_millis())))?
    }

    async fn call_with_failover<Req, Resp>(
        &mut self,
        path: &'static str,
        message: &Req,
        attempt_timeout: Duration,
    ) -> Result<Resp, Status>
    where
        Req: Message + Clone + 'static,
        Resp: Message + Default + 'static,
    {
        let mut last_error = Status::unavailable("there is no address");
        for _ in 0..ROUNDS * self.members.len() {
            let (channel, mut request) = match self.members.first() {
                Some(Member::Etcd(channel)) => (channel.clone(), Request::new(message.clone())),
                Some(Member::Meshstore(client)) => client.prepare_call(message.clone())?,
                None => break,
            };
            request.set_timeout(attempt_timeout);
            if let Some(token) = self.token.as_ref().and_then(|token| token.trim().parse().ok()) {
                request.metadata_mut().insert("token", token);
            }
            let mut grpc = Grpc::new(channel).max_decoding_message_size(usize::MAX);
            grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
            match grpc.unary(request, PathAndQuery::from_static(path), ProstCodec::default()).await {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) if matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Cancelled) => {
                    last_error = status
                }
                Err(status) => return Err(status),
            }
            self.members.rotate_left(1);
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(last_error)
    }
}
