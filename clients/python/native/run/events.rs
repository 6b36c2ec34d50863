//! The events that a run reports to Python. The runtime never calls Python, so it queues events, and the caller of `run` takes them.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Mutex},
    time::{SystemTime, UNIX_EPOCH},
};

use meshstore_api::{Result, model::millis, proto::v1};
use meshstore_client::run::{OutboxStatus, RefusedMail, RunStatus, StopReason, Undeliverable};
use pyo3::{IntoPyObjectExt, prelude::*};
use tokio::sync::{Notify, oneshot};
use tracing::{Dispatch, Level};

use super::Job;
use crate::{decoded::Decoded, errors, runtime::locked};

pub(super) enum Event {
    /// A message for the handler.
    Job(Box<Job>),
    /// The job with this id has timed out, or the run no longer waits for it.
    Cancelled(u64),
    Status(RunStatus),
    Undeliverable(Undeliverable),
    Refused(Box<RefusedMail>),
    Restored,
    /// Dropped when Python comes to it, and so has handled the events before it.
    Marker(oneshot::Sender<()>),
    Warning(String),
    Ended(Result<StopReason>),
}

impl Event {
    /// The event as its kind and its content.
    pub(super) fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self {
            Self::Job(job) => ("job", *job).into_py_any(py),
            Self::Cancelled(id) => ("cancelled", id).into_py_any(py),
            Self::Status(status) => ("status", StatusFields::from(status)).into_py_any(py),
            Self::Undeliverable(Undeliverable { message_id, destination, correlation_id, reason, node, .. }) => {
                ("undeliverable", NoticeFields { message_id, destination, correlation_id, reason, node })
                    .into_py_any(py)
            }
            Self::Refused(refused) => {
                let RefusedMail { mail, accepted_at, reason, .. } = *refused;
                let mail = mail.map(|mail| Decoded::from_typed("Mail", &v1::Mail::from(mail)));
                let mail = mail.transpose().map_err(errors::to_exception)?;
                let accepted_at_ms = accepted_at.and_then(since_1970_ms);
                ("refused", RefusalFields { mail, accepted_at_ms, reason }).into_py_any(py)
            }
            Self::Restored => ("restored", ()).into_py_any(py),
            Self::Marker(reached) => {
                drop(reached);
                ("marker", ()).into_py_any(py)
            }
            Self::Warning(text) => ("warning", text).into_py_any(py),
            Self::Ended(Ok(reason)) => ("ended", reason.to_string()).into_py_any(py),
            Self::Ended(Err(error)) => ("failed", errors::to_exception(error).into_value(py)).into_py_any(py),
        }
    }
}

/// The fields of `Undeliverable` in Python.
#[derive(IntoPyObject)]
struct NoticeFields {
    message_id: String,
    destination: String,
    correlation_id: String,
    reason: String,
    node: String,
}

/// What `RefusedMail` in Python is made from.
#[derive(IntoPyObject)]
struct RefusalFields {
    mail: Option<Decoded>,
    accepted_at_ms: Option<u64>,
    reason: String,
}

/// The fields of `OutboxStatus` in Python.
#[derive(IntoPyObject)]
pub(super) struct OutboxFields {
    messages: u64,
    bytes: u64,
    since_ms: Option<u64>,
    error: Option<String>,
}

impl From<OutboxStatus> for OutboxFields {
    fn from(OutboxStatus { messages, bytes, since, error, .. }: OutboxStatus) -> Self {
        Self { messages, bytes, since_ms: since.and_then(since_1970_ms), error }
    }
}

fn since_1970_ms(time: SystemTime) -> Option<u64> {
    time.duration_since(UNIX_EPOCH).ok().map(millis)
}

/// The fields of `RunStatus` in Python.
#[derive(IntoPyObject)]
pub(super) struct StatusFields {
    state: String,
    since_ms: Option<u64>,
    reason: String,
}

impl From<RunStatus> for StatusFields {
    fn from(status: RunStatus) -> Self {
        let with_state = |state: &str| Self { state: state.into(), since_ms: None, reason: String::new() };
        match status {
            RunStatus::Connected => with_state("connected"),
            RunStatus::Degraded { since, reason, .. } => {
                Self { since_ms: since_1970_ms(since), reason, ..with_state("degraded") }
            }
            RunStatus::Ended(reason) => with_state(&reason.to_string()),
            _ => with_state("starting"),
        }
    }
}

/// The queue. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Events {
    queued: Arc<Mutex<VecDeque<Event>>>,
    pushed: Arc<Notify>,
}

impl Events {
    pub(super) fn push(&self, event: Event) {
        locked(&self.queued).push_back(event);
        self.pushed.notify_one();
    }

    /// Pushes an event, and waits until Python has handled it.
    pub(super) async fn deliver(self, event: Event) {
        let (marker, reached) = oneshot::channel();
        self.push(event);
        self.push(Event::Marker(marker));
        // The marker is only ever dropped.
        let _ = reached.await;
    }

    pub(super) fn take(&self) -> Option<Event> {
        locked(&self.queued).pop_front()
    }

    /// Waits until there is something to take.
    pub(super) async fn wait(&self) {
        while locked(&self.queued).is_empty() {
            self.pushed.notified().await;
        }
    }

    /// A subscriber that turns the warnings of the Rust client into events.
    pub(super) fn subscriber(&self) -> Dispatch {
        let events = self.clone();
        let format = tracing_subscriber::fmt().without_time().with_level(false).with_target(false).with_ansi(false);
        format.with_max_level(Level::WARN).with_writer(move || WarningWriter(events.clone())).into()
    }
}

/// Turns each `write` into a warning event. The subscriber writes each warning with a single call.
struct WarningWriter(Events);

impl io::Write for WarningWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.push(Event::Warning(String::from_utf8_lossy(line).trim().into()));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
