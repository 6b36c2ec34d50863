//! The handler of the Rust runner: it passes each message to Python as a job, and waits for the result.

use std::sync::{
    Mutex,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use meshstore_client::{
    Delivery,
    run::{Handler, Slot},
};
use pyo3::prelude::*;
use tokio::sync::oneshot;

use super::events::{Event, Events};
use crate::{
    connection::Connection,
    errors,
    message::Decoded,
    receive,
    runtime::{ProcessLocal, ProcessRuntime, locked},
};

/// A message that Python must handle.
#[pyclass(frozen, module = "meshstore._native")]
pub(crate) struct Job {
    #[pyo3(get)]
    id: u64,
    delivery: ProcessLocal<Delivery>,
    /// `None` once it is finished.
    unfinished: ProcessLocal<Mutex<Option<Unfinished>>>,
}

struct Unfinished {
    /// Sends the handler's failure reason, or `None` on success.
    failure: oneshot::Sender<Option<String>>,
    /// A thread cannot be cancelled, so one that has timed out still counts against the concurrency.
    _slot: Slot,
}

#[pymethods]
impl Job {
    /// The message, as a protobuf `Delivery`.
    fn delivery(&self) -> PyResult<Decoded> {
        receive::to_python(self.delivery.get()?).map_err(errors::to_exception)
    }

    /// A handle with the fence of the presence that has claimed the message.
    fn connection(&self) -> PyResult<Connection> {
        Ok(Connection(self.delivery.runtime.bind(self.delivery.get()?.client().clone())))
    }

    /// Whether the runner no longer waits for the result.
    fn is_cancelled(&self) -> PyResult<bool> {
        Ok(locked(self.unfinished.get()?).as_ref().is_none_or(|unfinished| unfinished.failure.is_closed()))
    }

    /// Lets the runner settle the message according to the handler's result, unless the handler has already settled it.
    fn finish(&self, failure: Option<String>, is_settled: bool) -> PyResult<()> {
        if is_settled {
            self.delivery.get()?.mark_settled();
        }
        if let Some(unfinished) = locked(self.unfinished.get()?).take() {
            // This fails if the job is cancelled.
            let _ = unfinished.failure.send(failure);
        }
        Ok(())
    }
}

/// Notifies Python if the runner drops a handler's future before the job is finished.
struct CancelOnDrop {
    id: u64,
    events: Option<Events>,
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if let Some(events) = &self.events {
            events.push(Event::Cancelled(self.id));
        }
    }
}

pub(super) fn handler(runtime: ProcessRuntime, events: Events) -> Handler {
    let next_id = AtomicU64::new(0);
    Handler::with_slot(move |delivery, slot| {
        let id = next_id.fetch_add(1, Relaxed);
        let (failure, finished) = oneshot::channel();
        let unfinished = runtime.bind(Mutex::new(Some(Unfinished { failure, _slot: slot })));
        events.push(Event::Job(Box::new(Job { id, delivery: runtime.bind(delivery), unfinished })));
        let cancel = CancelOnDrop { id, events: Some(events.clone()) };
        async move {
            let mut cancel = cancel;
            let failure = finished.await.unwrap_or_else(|_| Some("the handler was abandoned".into()));
            cancel.events = None;
            failure.map_or(Ok(()), |reason| Err(reason.into()))
        }
    })
}
