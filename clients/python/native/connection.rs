//! The Rust client as Python sees it: any unary call by its name, and the operations that need streams or several calls.

use std::{path::PathBuf, time::Duration};

use meshstore_api::{Error, model::glob::pattern_of_prefix, proto::v1, telemetry};
use meshstore_client::{
    Builder, Client, CredentialSource, Isolation, Tls,
    mailbox::{Mail, Recipient},
    transaction::BeginOptions,
};
use pyo3::prelude::*;

use crate::{
    decoded::Decoded,
    errors::{self, Failure},
    graph::GraphFollower,
    lease::LeaseGuard,
    message::{self, text},
    pending::Pending,
    receive::{Consumer, Received, mailbox_of},
    run::{EngineSettings, RunSettings, Runner},
    runtime::{ProcessLocal, ProcessRuntime},
    transaction::Transaction,
    watch::Watch,
};

/// A handle on a cluster.
#[pyclass(frozen, module = "meshstore._native")]
pub(crate) struct Connection(pub(crate) ProcessLocal<Client>);

/// A connection string with credentials. Certificates and the key are in PEM.
#[derive(FromPyObject)]
struct Settings {
    url: String,
    ca: Option<Source>,
    identity: Option<(Source, Source)>,
    token: Option<Source>,
    server_id: Option<String>,
}

/// A certificate, a key or a token, and the file from which it was read.
#[derive(FromPyObject)]
struct Source {
    content: Vec<u8>,
    path: Option<PathBuf>,
}

impl From<Source> for CredentialSource {
    fn from(source: Source) -> Self {
        Self::preloaded(source.content, source.path)
    }
}

impl Settings {
    fn builder(self) -> PyResult<Builder> {
        let mut builder = Builder::parse(&self.url).map_err(errors::to_exception)?;
        if let Some(mut tls) = self.ca.map(Tls::from_file) {
            if let Some(id) = self.server_id {
                tls = tls.server_id(id);
            }
            builder = builder.tls(match self.identity {
                Some((cert, key)) => tls.identity_files(cert, key),
                None => tls,
            });
        }
        Ok(match self.token {
            Some(token) => builder.token_file(token),
            None => builder,
        })
    }
}

#[pymethods]
impl Connection {
    /// Connects, and completes once a node has responded.
    #[staticmethod]
    fn open(settings: Settings) -> PyResult<Pending> {
        let runtime = ProcessRuntime::current()?;
        let builder = settings.builder()?;
        Ok(Pending::new(runtime, async move { Ok(Self(runtime.bind(builder.connect().await?))) }))
    }

    /// A handle that connects when it is first used.
    #[staticmethod]
    fn lazy(settings: Settings) -> PyResult<Self> {
        let runtime = ProcessRuntime::current()?;
        let _context = runtime.tokio.enter();
        Ok(Self(runtime.bind(settings.builder()?.connect_lazy().map_err(errors::to_exception)?)))
    }

    fn with_deadline(&self, ms: u64) -> PyResult<Self> {
        Ok(Self(self.0.runtime.bind(self.0.get()?.clone().with_deadline(Duration::from_millis(ms)))))
    }

    /// Begins a transaction, which sends nothing yet.
    fn begin(&self, is_serializable: bool, timeout_ms: u64, sends_each_write: bool) -> PyResult<Transaction> {
        let isolation = if is_serializable { Isolation::Serializable } else { Isolation::ReadCommitted };
        let options = BeginOptions { isolation, timeout: Duration::from_millis(timeout_ms), sends_each_write };
        Ok(Transaction(self.0.runtime.bind(self.0.get()?.begin_with(options))))
    }

    /// Makes a unary call, such as `Storage/Get`, within the caller's span if it has one.
    #[pyo3(signature = (method, request, traceparent = None, tracestate = None))]
    fn call(
        &self,
        method: &Bound<'_, PyAny>,
        request: &Bound<'_, PyAny>,
        traceparent: Option<&str>,
        tracestate: Option<&str>,
    ) -> PyResult<Pending> {
        let (path, method) = message::method(&text("method", method)?)?;
        let request = message::encode(method.input(), request)?;
        self.pending(|client| {
            let call = async move { Ok(Decoded::new(method.output(), client.call_encoded(path, request).await?)) };
            telemetry::within_headers(traceparent, tracestate, call)
        })
    }

    /// Claims messages as specified by a `ReceiveRequest`.
    #[pyo3(signature = (request, traceparent = None, tracestate = None))]
    fn receive(
        &self,
        request: &Bound<'_, PyAny>,
        traceparent: Option<&str>,
        tracestate: Option<&str>,
    ) -> PyResult<Pending> {
        let runtime = self.0.runtime;
        let request: v1::ReceiveRequest = convert("ReceiveRequest", request)?;
        self.pending(|client| {
            let call = async move {
                let mailbox = mailbox_of(&client, &request);
                let deliveries = mailbox.receive(request.max_messages, Duration::from_millis(request.wait_ms)).await?;
                Ok(Received::new(runtime, mailbox, deliveries))
            };
            telemetry::within_headers(traceparent, tracestate, call)
        })
    }

    /// A consumer that prefetches up to the `max_messages` of a `ReceiveRequest`.
    fn consumer(&self, request: &Bound<'_, PyAny>) -> PyResult<Consumer> {
        let request: v1::ReceiveRequest = convert("ReceiveRequest", request)?;
        let mailbox = mailbox_of(self.0.get()?, &request);
        Consumer::start(self.0.runtime, mailbox, request.max_messages).map_err(errors::to_exception)
    }

    /// Makes the request that a `RequestReplyRequest` describes. The outcome is a `RequestReplyResponse`.
    #[pyo3(signature = (request, traceparent = None, tracestate = None))]
    fn request(
        &self,
        request: &Bound<'_, PyAny>,
        traceparent: Option<&str>,
        tracestate: Option<&str>,
    ) -> PyResult<Pending> {
        let v1::RequestReplyRequest { from, to, service, mesh, content, timeout_ms, envelope, dedup_key, .. } =
            convert("RequestReplyRequest", request)?;
        let recipient = if service.is_empty() { Recipient::Mailbox(to) } else { Recipient::Service(service) };
        let mut mail = Mail::of(content).with_dedup_key(dedup_key);
        mail.message.envelope = envelope.map(Into::into).unwrap_or_default();
        self.pending(|client| {
            let call = async move {
                let mailbox = client.mailbox(from).of_engine(&mesh, 0, None);
                let reply = mailbox.request(recipient, mail, Duration::from_millis(timeout_ms)).await?;
                let response = v1::RequestReplyResponse {
                    from: reply.from,
                    content: reply.content,
                    headers: reply.headers,
                    ..Default::default()
                };
                Ok(Decoded::from_typed("RequestReplyResponse", &response)?)
            };
            telemetry::within_headers(traceparent, tracestate, call)
        })
    }

    /// A runner for the mailbox that a `ReceiveRequest` names.
    fn mailbox_runner(&self, request: &Bound<'_, PyAny>, settings: RunSettings) -> PyResult<Runner> {
        let mailbox = mailbox_of(self.0.get()?, &convert("ReceiveRequest", request)?);
        Runner::of_mailbox(self.0.runtime, self.0.get()?, &mailbox, &settings).map_err(errors::to_exception)
    }

    fn engine_runner(&self, engine: EngineSettings, settings: RunSettings) -> PyResult<Runner> {
        Runner::of_engine(self.0.runtime, self.0.get()?, engine, &settings).map_err(errors::to_exception)
    }

    /// Follows the graph of the mesh of a node.
    fn follow_graph(&self, node: String, address: String) -> PyResult<GraphFollower> {
        let topology = self.0.get()?.topology();
        Ok(GraphFollower::start(self.0.runtime, node, move || {
            let topology = topology.clone();
            let address = address.clone();
            async move { topology.follow_paths(&address).await }
        }))
    }

    /// Starts the watch that a `WatchRequest` describes.
    fn watch(&self, request: &Bound<'_, PyAny>) -> PyResult<Pending> {
        let runtime = self.0.runtime;
        let request = encode_as("WatchRequest", request)?;
        self.pending(|client| async move { Ok(Watch::new(runtime, client.watch_encoded(request)?.start().await?)) })
    }

    /// Grants a lease, and keeps it alive.
    fn lease(&self, ttl_ms: u64) -> PyResult<Pending> {
        let runtime = self.0.runtime;
        let ttl = Duration::from_millis(ttl_ms);
        self.pending(|client| async move { Ok(LeaseGuard::from_lease(runtime, client.leases().grant(ttl).await?)) })
    }

    /// Acquires a lock. With `wait_ms` 0 it does not wait, and the outcome is `None` if somebody else holds it.
    fn lock(&self, name: &Bound<'_, PyAny>, value: Vec<u8>, ttl_ms: u64, wait_ms: u64) -> PyResult<Pending> {
        let runtime = self.0.runtime;
        let name = text("name", name)?;
        self.pending(|client| async move {
            let lock = client.election(name).with_ttl(Duration::from_millis(ttl_ms)).candidate(value);
            let guard = match wait_ms {
                0 => lock.try_acquire().await?,
                _ => Some(lock.acquire(Duration::from_millis(wait_ms)).await?),
            };
            Ok(guard.map(|guard| LeaseGuard::from_lock(runtime, guard)))
        })
    }

    /// Joins a mesh as a node, and keeps the presence alive.
    fn join(
        &self,
        mesh: &Bound<'_, PyAny>,
        node: &Bound<'_, PyAny>,
        ttl_ms: u64,
        state_json: Option<String>,
    ) -> PyResult<Pending> {
        let runtime = self.0.runtime;
        let mesh = text("mesh", mesh)?;
        let node = text("node", node)?;
        self.pending(|client| async move {
            let mut presence = client.presence(mesh, node).ttl(Duration::from_millis(ttl_ms));
            if let Some(state_json) = state_json {
                presence = presence.state_json(state_json);
            }
            Ok(LeaseGuard::from_presence(runtime, presence.join().await?))
        })
    }

    /// Stores a `Message` in chunks, and returns the revision.
    fn store_large(&self, message: &Bound<'_, PyAny>) -> PyResult<Pending> {
        let message: v1::Message = convert("Message", message)?;
        self.pending(|client| async move { Ok(client.messages().store_large(message.into()).await?.revision) })
    }

    /// Reads a message of any size as a `GetMessageResponse`.
    fn get_large(&self, id: String) -> PyResult<Pending> {
        self.pending(|client| async move {
            let stored = client.messages().get_large(&id).await?;
            Ok(Decoded::from_typed("GetMessageResponse", &v1::GetMessageResponse::from(stored))?)
        })
    }

    /// Updates any number of documents, or without `update` deletes them. Returns how many matched, and how many changed.
    fn in_batches(
        &self,
        service: String,
        collection: String,
        filter: String,
        update: Option<String>,
    ) -> PyResult<Pending> {
        self.pending(|client| async move {
            let batches = client.broker(service).collection(collection).in_batches_text(&filter)?;
            let progress = match update {
                Some(update) => batches.update_text(&update, |_| {}).await?,
                None => batches.delete(|_| {}).await?,
            };
            Ok((progress.matched, progress.modified))
        })
    }

    /// Deletes the values of a namespace whose keys begin with a prefix, and returns how many there were.
    #[pyo3(signature = (namespace, prefix, traceparent = None, tracestate = None))]
    fn delete_prefix(
        &self,
        namespace: &Bound<'_, PyAny>,
        prefix: &Bound<'_, PyAny>,
        traceparent: Option<&str>,
        tracestate: Option<&str>,
    ) -> PyResult<Pending> {
        let namespace = text("namespace", namespace)?;
        let pattern = pattern_of_prefix(&text("prefix", prefix)?);
        self.pending(|client| {
            let call = async move { Ok(client.kv(namespace).delete_matching(&pattern).await?) };
            telemetry::within_headers(traceparent, tracestate, call)
        })
    }

    fn close_session(&self) -> PyResult<Pending> {
        self.pending(|client| async move { Ok(client.close_session().await?) })
    }
}

impl Connection {
    fn pending<T, F>(&self, work: impl FnOnce(Client) -> F) -> PyResult<Pending>
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        Ok(Pending::new(self.0.runtime, work(self.0.get()?.clone())))
    }
}

fn encode_as(message_name: &str, fields: &Bound<'_, PyAny>) -> PyResult<bytes::Bytes> {
    message::encode(message::descriptor(message_name).map_err(errors::to_exception)?, fields)
}

/// Converts a dictionary into the generated type of this name.
pub(crate) fn convert<T: prost::Message + Default>(message_name: &str, fields: &Bound<'_, PyAny>) -> PyResult<T> {
    let decoded = T::decode(encode_as(message_name, fields)?);
    decoded.map_err(|error| errors::to_exception(Error::invalid("request", "", error.to_string())))
}
