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
use tokio::sync::{Mutex as Turn, watch::Sender};

use crate::{
    failure,
    message::Decoded,
    pending::Pending,
    process::{Home, Owned, locked},
};

/// The kind of an event, its revision, and its `WatchChange` messages.
type Told = (&'static str, u64, Vec<Decoded>);

/// A stream of events.
#[pyclass(frozen, module = "meshstore._native")]
pub(crate) struct Watch {
    shared: Owned<Arc<Shared>>,
    /// The revision after which the watch began.
    #[pyo3(get)]
    revision: u64,
}

struct Shared {
    /// `None` once the watch is closed.
    stream: Turn<Option<meshstore_client::Watch>>,
    arrived: Mutex<VecDeque<Result<Event>>>,
    closed: Sender<bool>,
}

impl Watch {
    pub(crate) fn of(home: Home, stream: meshstore_client::Watch) -> Self {
        let revision = stream.revision();
        let shared = Shared { stream: Turn::new(Some(stream)), arrived: Mutex::default(), closed: Sender::new(false) };
        Self { shared: home.own(Arc::new(shared)), revision }
    }
}

#[pymethods]
impl Watch {
    /// Waits until there is an event to take, the watch is closed, or the time is over.
    fn ready(&self, wait_ms: u64) -> PyResult<Pending> {
        let shared = self.shared.get()?.clone();
        Ok(Pending::of(self.shared.home, async move {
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
    fn take(&self) -> PyResult<Option<Told>> {
        let event = locked(&self.shared.get()?.arrived).pop_front();
        event.map(|event| told(event?)).transpose().map_err(failure::of)
    }

    /// Ends the stream, and wakes whoever waits for it.
    fn close(&self) -> PyResult<()> {
        let shared = self.shared.get()?.clone();
        shared.closed.send_replace(true);
        self.shared.home.runtime.spawn(async move { *shared.stream.lock().await = None });
        Ok(())
    }
}

impl Shared {
    async fn receive(&self) {
        let mut stream = self.stream.lock().await;
        let has_arrived = !locked(&self.arrived).is_empty();
        if let Some(stream) = stream.as_mut().filter(|_| !has_arrived) {
            let event = stream.next().await;
            locked(&self.arrived).push_back(event);
        }
    }
}

fn told(event: Event) -> Result<Told> {
    let decoded = |changes: Vec<Watched>| -> Result<_> {
        changes.into_iter().map(|change| Decoded::of("WatchChange", &v1::WatchChange::from(change))).collect()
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
