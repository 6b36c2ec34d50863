//! A running watch.
//!
//! Waiting for an event and taking it are two steps. So an event is not lost if the wait is cancelled just when it arrives.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use meshstore_api::{Result, proto::v1};
use meshstore_client::{Event, Watched};
use pyo3::prelude::*;
use tokio::sync::{Mutex as AsyncMutex, watch::Sender};

use crate::{
    errors,
    message::Decoded,
    pending::Pending,
    runtime::{ProcessLocal, ProcessRuntime, locked},
};

/// The kind of an event, its revision, and its `WatchChange` messages.
type PythonEvent = (&'static str, u64, Vec<Decoded>);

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
    /// Waits for the next event and queues it, unless one is queued already.
    async fn receive(&self) {
        let mut stream = self.stream.lock().await;
        let has_event = !locked(&self.events).is_empty();
        if let Some(stream) = stream.as_mut().filter(|_| !has_event) {
            let event = stream.next().await;
            locked(&self.events).push_back(event);
        }
    }
}

fn to_python_event(event: Event) -> Result<PythonEvent> {
    let decoded = |changes: Vec<Watched>| -> Result<_> {
        changes.into_iter().map(|change| Decoded::from_typed("WatchChange", &v1::WatchChange::from(change))).collect()
    };
    Ok(match event {
        Event::Content { revision, records } => ("content", revision, decoded(records)?),
        Event::Changes { revision, changes, resynced: true } => ("content", revision, decoded(changes)?),
        Event::Changes { revision, changes, resynced: false } => ("changes", revision, decoded(changes)?),
        Event::Current { revision } => ("current", revision, Vec::new()),
        Event::Progress { revision } => ("progress", revision, Vec::new()),
        Event::Reset { after, complete: true } => ("resync", after, Vec::new()),
        Event::Reset { after, complete: false } => ("reset", after, Vec::new()),
    })
}
