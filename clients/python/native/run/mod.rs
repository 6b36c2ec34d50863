//! The runners of the Rust client. They renew, extend claims, forward and rejoin in the runtime, even while Python holds the GIL.

mod events;
mod job;

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use meshstore_api::{
    Error, Result,
    model::{mail::Mail, presence::Link, service::Service},
    proto::v1,
};
use meshstore_client::{
    Client, Mailbox,
    run::{EngineOptions, EngineRunner, Handler, Instance, MailboxRunner, RunOptions, RunStatus, StopReason},
};
use pyo3::{exceptions::PyRuntimeError, prelude::*};
use serde_json::value::RawValue;
use tokio::{sync::watch, time::timeout};
use tracing::instrument::WithSubscriber;

use self::events::{Event, Events, OutboxFields, StatusFields};
pub(crate) use self::job::Job;
use crate::{
    connection::{Connection, convert},
    errors,
    graph::GraphFollower,
    pending::Pending,
    runtime::{ProcessLocal, ProcessRuntime},
};

/// The options of any runner. `None` stands for the default.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct RunSettings {
    concurrency: Option<u32>,
    max_attempts: Option<u32>,
    retry_delay_ms: Option<u64>,
    handler_timeout_ms: Option<u64>,
    shutdown_timeout_ms: Option<u64>,
}

impl RunSettings {
    fn options(&self, events: &Events) -> RunOptions {
        let events = events.clone();
        let mut options =
            RunOptions::default().on_undeliverable(move |notice| events.push(Event::Undeliverable(notice)));
        if let Some(concurrency) = self.concurrency {
            options = options.concurrency(concurrency);
        }
        if let Some(max_attempts) = self.max_attempts {
            options = options.max_attempts(max_attempts);
        }
        if let Some(ms) = self.retry_delay_ms {
            options = options.retry_delay(Duration::from_millis(ms));
        }
        if let Some(ms) = self.handler_timeout_ms {
            options = options.handler_timeout(Duration::from_millis(ms));
        }
        if let Some(ms) = self.shutdown_timeout_ms {
            options = options.shutdown_timeout(Duration::from_millis(ms));
        }
        options
    }
}

/// The settings that only engines have.
#[derive(FromPyObject)]
pub(crate) struct EngineSettings {
    mesh: String,
    node: String,
    ttl_ms: u64,
    state_json: Option<String>,
    /// 0 selects the mailbox's setting.
    claim_ms: u64,
    cache: Option<PathBuf>,
    outbox: Option<PathBuf>,
    outbox_limit: Option<u64>,
    assume_links: bool,
    handle_transit: bool,
}

#[derive(Clone)]
enum AnyRunner {
    Mailbox(Box<MailboxRunner>),
    Engine(EngineRunner),
}

impl AnyRunner {
    async fn run(&self, handler: Arc<dyn Handler>) -> Result<StopReason> {
        match self {
            Self::Mailbox(runner) => runner.run_with(handler).await,
            Self::Engine(runner) => runner.run_with(handler).await,
        }
    }

    async fn ready(&self) -> Result<()> {
        match self {
            Self::Mailbox(runner) => runner.ready().await,
            Self::Engine(runner) => runner.ready().await,
        }
    }

    fn stop(&self) {
        match self {
            Self::Mailbox(runner) => runner.stop(),
            Self::Engine(runner) => runner.stop(),
        }
    }

    fn watch_status(&self) -> watch::Receiver<RunStatus> {
        match self {
            Self::Mailbox(runner) => runner.watch_status(),
            Self::Engine(runner) => runner.watch_status(),
        }
    }
}

/// The runner of a mailbox or an engine.
#[pyclass(frozen, weakref, module = "meshstore._native")]
pub(crate) struct Runner {
    shared: ProcessLocal<Shared>,
    has_started: AtomicBool,
}

struct Shared {
    client: Client,
    runner: AnyRunner,
    events: Events,
}

/// The fields of `Presence` in Python.
#[derive(IntoPyObject)]
struct PresenceFields {
    address: String,
    lease: u64,
    token: u64,
    connection: Connection,
}

/// The fields of `Resolved` in Python.
#[derive(IntoPyObject)]
struct ResolvedFields {
    instances: Vec<InstanceFields>,
    age: f64,
}

/// The fields of `Instance` in Python.
#[derive(IntoPyObject)]
struct InstanceFields {
    node: String,
    host: String,
    port: u16,
    tags: Vec<String>,
    cost: u64,
}

impl Runner {
    pub(crate) fn of_mailbox(
        runtime: ProcessRuntime,
        client: &Client,
        mailbox: &Mailbox,
        settings: &RunSettings,
    ) -> Result<Self> {
        let events = Events::default();
        let runner = AnyRunner::Mailbox(Box::new(mailbox.runner(settings.options(&events))?));
        Ok(Self::new(runtime, Shared { client: client.clone(), runner, events }))
    }

    pub(crate) fn of_engine(
        runtime: ProcessRuntime,
        client: &Client,
        engine: EngineSettings,
        settings: &RunSettings,
    ) -> Result<Self> {
        let events = Events::default();
        let mut builder = client.engine(engine.mesh, engine.node).ttl(Duration::from_millis(engine.ttl_ms));
        if let Some(state_json) = engine.state_json {
            builder = builder.state_json(state_json);
        }
        if engine.claim_ms > 0 {
            builder = builder.claim_time(Duration::from_millis(engine.claim_ms));
        }
        let refusals = events.clone();
        let restores = events.clone();
        let mut options = EngineOptions::from(settings.options(&events))
            .on_refused_async(move |refused| Box::pin(refusals.clone().deliver(Event::Refused(refused.into()))))
            .on_restored(move || restores.push(Event::Restored))
            .assume_links(engine.assume_links)
            .handle_transit(engine.handle_transit);
        if let Some(path) = engine.cache {
            options = options.cache(path);
        }
        if let Some(directory) = engine.outbox {
            options = options.outbox(directory);
        }
        if let Some(bytes) = engine.outbox_limit {
            options = options.outbox_limit(bytes);
        }
        // This reads the cache file, and may warn about it.
        let runner = tracing::dispatcher::with_default(&events.subscriber(), || builder.runner(options))?;
        Ok(Self::new(runtime, Shared { client: client.clone(), runner: AnyRunner::Engine(runner), events }))
    }

    fn new(runtime: ProcessRuntime, shared: Shared) -> Self {
        Self { shared: runtime.bind(shared), has_started: AtomicBool::new(false) }
    }

    fn engine(&self) -> PyResult<&EngineRunner> {
        match &self.shared.get()?.runner {
            AnyRunner::Engine(engine) => Ok(engine),
            AnyRunner::Mailbox(_) => Err(PyRuntimeError::new_err("this runner has no engine")),
        }
    }
}

#[pymethods]
impl Runner {
    /// Begins the run in the background. Its last event is `ended` or `failed`.
    fn start(&self) -> PyResult<()> {
        let Shared { runner, events, .. } = self.shared.get()?;
        if self.has_started.swap(true, Relaxed) {
            return Err(errors::to_exception(Error::Refused(
                "this runner was started before: create a new one".into(),
            )));
        }
        let handler = Arc::new(job::PythonHandler { runtime: self.shared.runtime, events: events.clone() });
        let run = run_and_report(runner.clone(), handler, events.clone());
        self.shared.runtime.tokio.spawn(run.with_subscriber(events.subscriber()));
        Ok(())
    }

    /// Waits until there are events.
    fn wait(&self) -> PyResult<Pending> {
        let events = self.shared.get()?.events.clone();
        Ok(Pending::new(self.shared.runtime, async move {
            events.wait().await;
            Ok(())
        }))
    }

    /// The next event, as its kind and its content.
    fn take(&self, py: Python<'_>) -> PyResult<Option<Py<PyAny>>> {
        self.shared.get()?.events.take().map(|event| event.into_python(py)).transpose()
    }

    fn stop(&self) -> PyResult<()> {
        self.shared.get().map(|shared| shared.runner.stop())
    }

    /// Stops the run, and waits for its end.
    fn close(&self) -> PyResult<Pending> {
        self.stop()?;
        // Only a run releases the outbox. This one ends at once.
        if !self.has_started.load(Relaxed) {
            self.start()?;
        }
        let mut status = self.shared.get()?.runner.watch_status();
        Ok(Pending::new(self.shared.runtime, async move {
            // An error means that the runner is gone.
            let _ = status.wait_for(|status| matches!(status, RunStatus::Ended(_))).await;
            Ok(())
        }))
    }

    fn status(&self) -> PyResult<StatusFields> {
        Ok(self.shared.get()?.runner.watch_status().borrow().clone().into())
    }

    /// Waits until the runner is ready, and returns whether that happened in time.
    fn ready(&self, wait_ms: u64) -> PyResult<Pending> {
        let runner = self.shared.get()?.runner.clone();
        Ok(Pending::new(self.shared.runtime, async move {
            Ok(timeout(Duration::from_millis(wait_ms), runner.ready()).await.ok().transpose()?.is_some())
        }))
    }

    /// Advertises a `ServiceInfo`.
    fn advertise(&self, service: &Bound<'_, PyAny>) -> PyResult<()> {
        let engine = self.engine()?;
        let service = Service::try_from(convert::<v1::ServiceInfo>("ServiceInfo", service)?);
        service.and_then(|service| engine.advertise(service)).map_err(errors::to_exception)
    }

    /// Adds a `ServiceInfo` to the instances with its name.
    fn add_instance(&self, service: &Bound<'_, PyAny>) -> PyResult<()> {
        let engine = self.engine()?;
        let service = Service::try_from(convert::<v1::ServiceInfo>("ServiceInfo", service)?);
        service.and_then(|service| engine.add_instance(service)).map_err(errors::to_exception)
    }

    fn withdraw(&self, service: &str) -> PyResult<()> {
        self.engine().map(|engine| engine.withdraw(service))
    }

    /// Declares a `LinkReport`.
    fn report_link(&self, report: &Bound<'_, PyAny>) -> PyResult<()> {
        let v1::LinkReport { peer, up, latency_us, loss } = convert("LinkReport", report)?;
        self.engine()?.report_link(&peer, Link { up, latency_us, loss }).map_err(errors::to_exception)
    }

    fn set_state(&self, state_json: String) -> PyResult<()> {
        let engine = self.engine()?;
        let state = RawValue::from_string(state_json).map_err(|error| Error::invalid("state", "", error.to_string()));
        state.and_then(|state| engine.set_state(&state)).map_err(errors::to_exception)
    }

    fn subscribe(&self, subject: &str) -> PyResult<()> {
        self.engine().map(|engine| engine.subscribe(subject))
    }

    fn unsubscribe(&self, subject: &str) -> PyResult<()> {
        self.engine().map(|engine| engine.unsubscribe(subject))
    }

    /// Puts a `Mail` into the outbox. The result is its id.
    fn send_through_outbox(&self, mail: &Bound<'_, PyAny>) -> PyResult<Pending> {
        let engine = self.engine()?.clone();
        let mail = Mail::try_from(convert::<v1::Mail>("Mail", mail)?).map_err(errors::to_exception)?;
        Ok(Pending::new(self.shared.runtime, async move { Ok(engine.send_through_outbox(mail).await?) }))
    }

    fn outbox_status(&self) -> PyResult<Option<OutboxFields>> {
        Ok(self.engine()?.outbox_status().map(Into::into))
    }

    /// Waits for the current presence.
    fn presence(&self) -> PyResult<Pending> {
        let runtime = self.shared.runtime;
        let engine = self.engine()?.clone();
        let client = self.shared.get()?.client.clone();
        Ok(Pending::new(runtime, async move {
            let presence = engine.presence().await?;
            let token = presence.fence.token;
            let connection = Connection(runtime.bind(client.with_fence(presence.fence)));
            Ok(PresenceFields { address: presence.address, lease: presence.lease, token, connection })
        }))
    }

    fn follow_graph(&self) -> PyResult<GraphFollower> {
        let engine = self.engine()?.clone();
        Ok(GraphFollower::start(self.shared.runtime, engine.name().into(), move || {
            let engine = engine.clone();
            async move { engine.paths().await }
        }))
    }

    fn resolve(&self, service: String) -> PyResult<Pending> {
        let engine = self.engine()?.clone();
        let fields = |Instance { node, host, port, tags, cost, .. }| InstanceFields { node, host, port, tags, cost };
        Ok(Pending::new(self.shared.runtime, async move {
            let resolved = engine.resolve(&service).await?;
            Ok(ResolvedFields {
                instances: resolved.instances.into_iter().map(fields).collect(),
                age: resolved.age.as_secs_f64(),
            })
        }))
    }

    /// The time since the store last confirmed the graph, in seconds.
    fn graph_age(&self) -> PyResult<Option<f64>> {
        Ok(self.engine()?.graph_age().map(|age| age.as_secs_f64()))
    }
}

/// Runs the runner, and queues an event for each status change and for the final outcome.
async fn run_and_report(runner: AnyRunner, handler: Arc<dyn Handler>, events: Events) {
    let mut status = runner.watch_status();
    let report = async {
        while status.changed().await.is_ok() {
            let current = status.borrow_and_update().clone();
            let has_ended = matches!(current, RunStatus::Ended(_));
            events.push(Event::Status(current));
            if has_ended {
                break;
            }
        }
    };
    let (outcome, ()) = tokio::join!(runner.run(handler), report);
    events.push(Event::Ended(outcome));
}
