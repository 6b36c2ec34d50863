//! The settings of a client, and its first contact with the cluster.

use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use meshstore_api::{Error, Result, error::Cause, limits, model::ReadMode};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout_at},
};
use tonic::transport::{self, Channel};

use crate::{
    Client, Shared,
    coordination::{
        clock::{self, Clock},
        lock,
        renewal_rounds::RenewalRounds,
    },
    credentials::{CredentialProvider, CredentialSource, Sources, Tls},
    transport::{
        backoff::Jitter,
        endpoints::{Endpoint, Endpoints},
        pool::{Connect, PoolSettings},
        session::Session,
    },
};

/// The settings of a [`Client`]; start with [`Client::builder`].
///
/// ```no_run
/// use std::time::Duration;
///
/// use meshstore::client::{Client, Tls};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::builder()
///     .endpoints(["node-1:7401", "node-2:7401"])
///     .tls(Tls::from_file("ca.crt"))
///     .token_file("billing.token")
///     .deadline(Duration::from_secs(2))
///     .connect()
///     .await?;
/// client.state().put("greeting", "hello").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use = "a builder does nothing until connect"]
pub struct Builder {
    endpoints: Vec<String>,
    deadline: Duration,
    session_ttl: Duration,
    mode: ReadMode,
    exactly_once: bool,
    connections: usize,
    streaming: bool,
    seed: Option<u64>,
    credentials: Sources,
    connect: Connect,
    clock: Clock,
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            endpoints: Vec::new(),
            deadline: Duration::from_millis(limits::DEADLINE_DEFAULT_MS),
            session_ttl: Duration::from_secs(60),
            mode: ReadMode::Linearizable,
            exactly_once: true,
            connections: 1,
            streaming: true,
            seed: None,
            credentials: Sources::default(),
            connect: Arc::new(|endpoint: transport::Endpoint| endpoint.connect_lazy()),
            clock: clock::system(),
        }
    }
}

impl Builder {
    /// The addresses on which nodes listen for clients: `host:port`, optionally with `http://` in front, or `https://` with
    /// TLS. One is enough to discover the others; list several so that the client can start while one of them is down.
    pub fn endpoints(mut self, endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.endpoints = endpoints.into_iter().map(Into::into).collect();
        self
    }

    /// The time that a call may take, including all its attempts; at most 5 minutes. Default: 10 seconds.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// How long the session is kept after this client's last write or keep-alive, from 1 second to a day. Default: one minute.
    pub fn session_ttl(mut self, ttl: Duration) -> Self {
        self.session_ttl = ttl;
        self
    }

    /// How fresh reads must be. Default: linearizable.
    pub fn read_mode(mut self, mode: ReadMode) -> Self {
        self.mode = mode;
        self
    }

    /// Whether writes are made in a session, so that they can be retried until their outcome is known. Default: `true`. Without
    /// a session the first write is cheaper, but a write whose outcome is unknown ends with that error.
    pub fn exactly_once(mut self, exactly_once: bool) -> Self {
        self.exactly_once = exactly_once;
        self
    }

    /// How many connections to keep to each endpoint, from 1 to 64. Default: 1, which is best unless a single core cannot keep
    /// up with the traffic of the connection. Watches and requests over 64 KiB open connections of their own.
    pub fn connections(mut self, connections: usize) -> Self {
        self.connections = connections;
        self
    }

    /// Whether small calls share one stream on each connection, which is much cheaper for both sides than separate calls. Default:
    /// `true`. Use `false` if a proxy in between only understands ordinary gRPC calls.
    pub fn streaming(mut self, streaming: bool) -> Self {
        self.streaming = streaming;
        self
    }

    /// Uses TLS for all connections. Default: plain text.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.credentials.tls = Some(tls);
        self
    }

    /// Authenticates the client by this token, which is sent with every call. Needs [`tls`](Self::tls), unless it is from
    /// `meshstore etcd login`.
    pub fn token(self, token: impl Into<String>) -> Self {
        self.token_file(CredentialSource::preloaded(token.into(), None))
    }

    /// Like [`token`](Self::token), with the path of a file. The client reads it again when it changes.
    pub fn token_file(mut self, file: impl Into<CredentialSource>) -> Self {
        self.credentials.token = Some(file.into());
        self
    }

    /// Makes the waits between attempts reproducible, for simulations.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Replaces TCP with a custom connector, for simulations: usually `|endpoint|
    /// endpoint.connect_with_connector_lazy(connector.clone())`.
    #[doc(hidden)] // For the simulation.
    pub fn connector(mut self, connect: impl Fn(transport::Endpoint) -> Channel + Send + Sync + 'static) -> Self {
        self.connect = Arc::new(connect);
        self
    }

    /// Replaces the clock used for lease expiry, for simulations. `now` returns the time since a fixed moment.
    #[doc(hidden)] // For the simulation.
    pub fn clock(mut self, now: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        self.clock = Arc::new(now);
        self
    }

    /// Creates the client, and returns it once a node has responded.
    ///
    /// Errors: `InvalidArgument` if a setting is wrong; `Unauthenticated` if the nodes do not accept the client's token or
    /// certificate; `Unavailable` if no endpoint responds within the deadline.
    pub async fn connect(self) -> Result<Client> {
        let client = self.connect_lazy()?;
        let deadline = Instant::now() + client.deadline;
        let mut failures = 0;
        loop {
            let reason = match timeout_at(deadline, discover_members(&client, client.shared.endpoints.all())).await {
                Ok(Ok(())) => return Ok(client),
                Ok(Err(error)) if !error.is_retryable() => return Err(error),
                Ok(Err(Error::Unavailable { reason, .. })) => reason,
                Ok(Err(error)) => error.to_string(),
                Err(_) => "no answer".into(),
            };
            failures += 1;
            let retry_at = Instant::now() + client.shared.jitter.backoff(failures);
            if retry_at >= deadline {
                return Err(Error::unavailable(Cause::Unreachable, format!("no endpoint can be reached: {reason}")));
            }
            tokio::time::sleep_until(retry_at).await;
        }
    }

    /// Creates a client that connects when it is first used. Must be called within a tokio runtime.
    ///
    /// Errors: `InvalidArgument` if a setting is wrong, or a file cannot be read.
    pub fn connect_lazy(self) -> Result<Client> {
        let max_deadline = Duration::from_millis(limits::DEADLINE_MAX_MS);
        if self.deadline < Duration::from_millis(1) || self.deadline > max_deadline {
            let rule = format!("must be from 1 ms to {} ms", max_deadline.as_millis());
            return Err(Error::invalid("deadline", format!("{:?}", self.deadline), rule));
        }
        let ttl_ms = self.session_ttl.as_millis();
        if ttl_ms < u128::from(limits::SESSION_TTL_MIN_MS) || ttl_ms > u128::from(limits::SESSION_TTL_MAX_MS) {
            let rule = format!("must be from {} ms to {} ms", limits::SESSION_TTL_MIN_MS, limits::SESSION_TTL_MAX_MS);
            return Err(Error::invalid("session_ttl", format!("{:?}", self.session_ttl), rule));
        }
        if !(1..=64).contains(&self.connections) {
            return Err(Error::invalid("connections", self.connections.to_string(), "must be from 1 to 64"));
        }
        let credentials = CredentialProvider::start(self.credentials)?;
        let pool_settings = PoolSettings {
            connect: self.connect,
            credentials: Arc::clone(&credentials),
            connections: self.connections,
            streaming: self.streaming,
        };
        let shared = Shared {
            credentials,
            endpoints: Endpoints::new(&self.endpoints, pool_settings)?,
            session: Session::new(self.session_ttl),
            jitter: Jitter::new(self.seed),
            retry_budget: Default::default(),
            trace_ids: Jitter::new(self.seed.map(u64::reverse_bits)),
            failed_writes: Default::default(),
            cleanups: Default::default(),
            exactly_once: self.exactly_once,
            deadline: self.deadline,
            mode: self.mode,
            last_seen: AtomicU64::new(0),
            created_at: Instant::now(),
            clock: self.clock,
            renewal_rounds: RenewalRounds::default(),
            next_refresh_ms: AtomicU64::new(crate::shared::FAST_REFRESH_INTERVAL_MS),
            refresh_lock: tokio::sync::Mutex::default(),
            lock_waits: tokio::sync::Semaphore::new(lock::MAX_CONCURRENT_WAITS),
        };
        Ok(Client::new(Arc::new(shared)))
    }
}

/// Requests the status of the endpoints, until one knows the leader or all have responded. Errors: only if none
/// responded; the error is `Unavailable` if a later attempt may succeed.
pub(crate) async fn discover_members(client: &Client, endpoints: Vec<Arc<Endpoint>>) -> Result<()> {
    let mut requests = JoinSet::new();
    for endpoint in endpoints {
        let client = client.clone();
        requests.spawn(async move {
            let sent_at = Instant::now();
            let response = client.call_once(endpoint.clone(), meshstore_api::proto::v1::StatusRequest::default()).await;
            if response.is_ok() {
                endpoint.record_round_trip(sent_at.elapsed());
            }
            (endpoint, response)
        });
    }
    let mut any_responded = false;
    let mut reasons = Vec::new();
    let mut last_error = None;
    while let Some(joined) = requests.join_next().await {
        match joined {
            Ok((endpoint, Ok(status))) => {
                any_responded = true;
                client.shared.endpoints.update_from_status(&endpoint, &status);
                if status.leader_id != 0 {
                    break;
                }
            }
            Ok((endpoint, Err(error))) => {
                reasons.push(format!("{}: {error}", endpoint.address));
                // A retryable error wins over a permanent one, since that endpoint may still respond later.
                last_error = last_error.filter(Error::is_retryable).or(Some(error));
            }
            Err(error) => reasons.push(error.to_string()),
        }
    }
    // The slower requests keep running, so that their round-trip times are measured, too.
    requests.detach_all();
    reasons.sort();
    match last_error {
        _ if any_responded => Ok(()),
        Some(error) if !error.is_retryable() => Err(error),
        _ => Err(Error::unavailable(Cause::Unreachable, reasons.join("; "))),
    }
}
