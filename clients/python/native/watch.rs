//! A running watch.
//!
//! Waiting for an event and taking it are two steps. So an event is not lost if the wait is cancelled just when it arrives.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use meshstore_api::{Result, proto::v1};
use meshstore_client::Event;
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

/// The kind of an event, and its revision and changes as `WatchChanges`.
type PythonEvent = (&'static str, Decoded);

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
    let changes = v1::WatchChanges { revision, changes: changes.into_iter().map(Into::into).collect(), more: false };
    Ok((kind, Decoded::from_typed("WatchChanges", &changes)?))
}
