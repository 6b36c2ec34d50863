//! A running watch.
//!
//! Waiting for an event and taking it are two steps. So an event is not lost if the wait is cancelled just when it arrives.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use meshstore_api::{Result, proto::v1};
use meshstore_client::{Changed, Event, NamespaceEvent, Value, Watched};
use pyo3::prelude::*;
use tokio::sync::{Mutex as AsyncMutex, watch::Sender};

use crate::{
    decoded::Decoded,
    errors,
    pending::Pending,
    runtime::{ProcessLocal, ProcessRuntime, locked},
};

/// How many events that have already arrived one wait takes from the stream.
const QUEUED_EVENTS: usize = 256;

/// The kind of an event, its revision, and its changes.
type PythonEvent = (&'static str, u64, Vec<PythonChange>);

/// The fields of Python's `Change`: kind, revision, key, value and previous value.
#[derive(IntoPyObject)]
struct PythonChange(&'static str, u64, String, Option<RawValue>, Option<RawValue>);

/// A value, which Python decodes when its change is taken.
#[derive(IntoPyObject)]
enum RawValue {
    Json(String),
    Bytes(Vec<u8>),
    Fields(Decoded),
}

/// A stream of events.
#[pyclass(frozen, module = "meshstore._native")]
pub(crate) struct Watch {
    shared: ProcessLocal<Arc<Shared>>,
    /// The revision after which the watch began.
    #[pyo3(get)]
    revision: u64,
}

struct Shared {
    /// `None` once the watch is closed.
    stream: AsyncMutex<Option<meshstore_client::Watch>>,
    events: Mutex<VecDeque<Result<Event>>>,
    closed: Sender<bool>,
}

impl Watch {
    pub(crate) fn new(runtime: ProcessRuntime, stream: meshstore_client::Watch) -> Self {
        let revision = stream.revision();
        let shared =
            Shared { stream: AsyncMutex::new(Some(stream)), events: Mutex::default(), closed: Sender::new(false) };
        Self { shared: runtime.bind(Arc::new(shared)), revision }
    }
}

#[pymethods]
impl Watch {
    /// Waits until there is an event to take, the watch is closed, or the timeout expires.
    fn ready(&self, wait_ms: u64) -> PyResult<Pending> {
        let shared = self.shared.get()?.clone();
        Ok(Pending::new(self.shared.runtime, async move {
            let mut closed = shared.closed.subscribe();
            tokio::select! {
                biased;
                _ = closed.wait_for(|closed| *closed) => {}
                () = shared.receive() => {}
                () = tokio::time::sleep(Duration::from_millis(wait_ms)) => {}
            }
            Ok(())
        }))
    }

    /// The next event, if one has arrived.
    fn take(&self) -> PyResult<Option<PythonEvent>> {
        let event = locked(&self.shared.get()?.events).pop_front();
        event.map(|event| to_python_event(event?)).transpose().map_err(errors::to_exception)
    }

    /// Ends the stream, and wakes whoever waits for it.
    fn close(&self) -> PyResult<()> {
        let shared = self.shared.get()?.clone();
        shared.closed.send_replace(true);
        self.shared.runtime.tokio.spawn(async move { *shared.stream.lock().await = None });
        Ok(())
    }
}

impl Shared {
    /// Waits for the next event unless one is queued, and queues it together with those that have already arrived.
    async fn receive(&self) {
        let mut stream = self.stream.lock().await;
        let has_event = !locked(&self.events).is_empty();
        let Some(stream) = stream.as_mut().filter(|_| !has_event) else { return };
        for taken in 0..QUEUED_EVENTS {
            let event = tokio::select! {
                biased;
                event = stream.next() => event,
                () = async {}, if taken > 0 => return,
            };
            let has_failed = event.is_err();
            locked(&self.events).push_back(event);
            if has_failed {
                return;
            }
        }
    }
}

fn to_python_event(event: Event) -> Result<PythonEvent> {
    let (kind, revision, changes) = match event {
        Event::Content { revision, records } => ("content", revision, records),
        Event::Changes { revision, changes, resynced: true } => ("content", revision, changes),
        Event::Changes { revision, changes, resynced: false } => ("changes", revision, changes),
        Event::Current { revision } => ("current", revision, Vec::new()),
        Event::Progress { revision } => ("progress", revision, Vec::new()),
        Event::Reset { after, complete: true } => ("resync", after, Vec::new()),
        Event::Reset { after, complete: false } => ("reset", after, Vec::new()),
    };
    let changes = changes.into_iter().filter_map(|change| to_python_change(revision, change).transpose());
    Ok((kind, revision, changes.collect::<Result<_>>()?))
}

/// `None` for a change that Python does not report.
fn to_python_change(revision: u64, change: Watched) -> Result<Option<PythonChange>> {
    let (key, [now, before]) = match change {
        Watched::Value { key, now, before } => (key, [now, before].map(|entry| Some(entry?.value.into()))),
        Watched::Document { id, now, before } => (id, [now, before].map(|found| Some(RawValue::Json(found?.json)))),
        Watched::State(Changed { key, now, before }) => {
            (key, [now, before].map(|stored| Some(RawValue::Bytes(stored?.value.into()))))
        }
        Watched::NodeState(changed) | Watched::Route(changed) | Watched::Config(changed) => {
            (changed.key, [changed.now, changed.before].map(|stored| Some(RawValue::Json(stored?.value))))
        }
        Watched::Message(Changed { key, now, before }) => {
            let fields = |stored| RawValue::fields("GetMessageResponse", &v1::GetMessageResponse::from(stored));
            (key, [now.map(fields).transpose()?, before.map(fields).transpose()?])
        }
        Watched::Topology(entry) => {
            (String::new(), [Some(RawValue::fields("HistoryEntry", &v1::HistoryEntry::from(entry))?), None])
        }
        Watched::Namespace(NamespaceEvent::Cleared | NamespaceEvent::Deleted) => {
            return Ok(Some(PythonChange("clear", revision, String::new(), None, None)));
        }
        Watched::Namespace(NamespaceEvent::Created) | Watched::Attributes { .. } | Watched::Graph(_) => {
            return Ok(None);
        }
    };
    let kind = if now.is_some() { "put" } else { "delete" };
    Ok(Some(PythonChange(kind, revision, key, now, before)))
}

impl RawValue {
    fn fields(name: &str, message: &impl prost::Message) -> Result<Self> {
        Decoded::from_typed(name, message).map(Self::Fields)
    }
}

impl From<Value> for RawValue {
    fn from(value: Value) -> Self {
        match value {
            Value::Json(text) => Self::Json(text),
            Value::Bytes(bytes) => Self::Bytes(bytes.into()),
        }
    }
}
