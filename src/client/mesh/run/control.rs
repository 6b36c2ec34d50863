//! The status and the stop signal of a *run*: one call of a mailbox or engine runner's `run` method. The run's loops
//! share them with each other and with the application.

use std::{
    collections::BTreeMap,
    fmt,
    pin::pin,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use meshstore_api::{Error, Result, model::kind};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::Client;

/// A run is degraded if the store is this late with a response.
const RESPONSE_GRACE: Duration = Duration::from_secs(2);
/// A loop pauses for one to two times this duration after an error.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Why a run has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopReason {
    /// The program has stopped it.
    Stopped,
    /// Another process has joined as the node.
    Replaced,
    /// The node was removed from the mesh, or renamed.
    Evicted,
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stopped => "stopped",
            Self::Replaced => "replaced",
            Self::Evicted => "evicted",
        })
    }
}

/// The state of a runner.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RunStatus {
    /// It has had no response from the store yet.
    Starting,
    /// It works normally.
    Connected,
    /// It keeps retrying something that fails.
    #[non_exhaustive]
    Degraded {
        /// When it stopped working normally.
        since: SystemTime,
        /// What fails.
        reason: String,
    },
    /// The run is over. One that has failed, or whose future was dropped, counts as stopped.
    Ended(StopReason),
}

/// A loop of a run. If several are failing, the status shows the error of the one that is declared first here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    /// Joining the mesh and renewing the lease.
    Membership,
    /// Writing links and services.
    Reports,
    /// Writing the node state and the subscriptions.
    Records,
    /// Receiving messages from the mailbox.
    Receiving,
}

#[derive(Debug)]
pub(super) struct Control {
    pub(super) client: Client,
    state: Mutex<State>,
    status: watch::Sender<RunStatus>,
    /// Whether joins or lease renewals are currently failing.
    is_disconnected: watch::Sender<bool>,
    /// Set when shutdown starts. Handlers may still be running then.
    outcome: watch::Sender<Option<Result<StopReason>>>,
}

#[derive(Debug, Default)]
struct State {
    has_begun: bool,
    /// The activities that have never succeeded.
    starting: Vec<Activity>,
    problems: BTreeMap<Activity, String>,
}

/// Ends the run when it is dropped.
pub(super) struct Running<'a>(&'a Control);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.end(Ok(StopReason::Stopped));
        let reason = self.0.outcome.borrow().clone().and_then(Result::ok).unwrap_or(StopReason::Stopped);
        self.0.status.send_replace(RunStatus::Ended(reason));
    }
}

impl Control {
    pub(super) fn new(client: Client) -> Self {
        let status = watch::Sender::new(RunStatus::Starting);
        Self {
            client,
            state: Mutex::default(),
            status,
            is_disconnected: watch::Sender::new(false),
            outcome: watch::Sender::new(None),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins the run, which counts as connected once all of these activities have succeeded. Errors: `Refused` if the
    /// run was already begun.
    pub(super) fn begin(&self, activities: &[Activity]) -> Result<Running<'_>> {
        let mut state = self.state();
        if std::mem::replace(&mut state.has_begun, true) {
            return Err(Error::Refused("this runner was started before: create a new one".into()));
        }
        state.starting = activities.into();
        Ok(Running(self))
    }

    pub(super) fn status(&self) -> watch::Receiver<RunStatus> {
        self.status.subscribe()
    }

    /// Starts shutdown. Only the first outcome is kept.
    pub(super) fn end(&self, outcome: Result<StopReason>) {
        self.outcome.send_if_modified(|first| first.is_none() && first.replace(outcome).is_none());
    }

    pub(super) fn is_ending(&self) -> bool {
        self.outcome.borrow().is_some()
    }

    /// Whether joins or lease renewals are currently failing.
    pub(super) fn is_disconnected(&self) -> bool {
        *self.is_disconnected.borrow()
    }

    /// Waits until shutdown starts, and returns the run's outcome.
    pub(super) async fn ending(&self) -> Result<StopReason> {
        let mut outcome = self.outcome.subscribe();
        let outcome = outcome.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        outcome.unwrap_or(Ok(StopReason::Stopped))
    }

    /// Awaits `future`, unless the run ends first. Errors: the error that ended the run; `Refused` if it ended without
    /// an error.
    pub(super) async fn unless_ending<T>(&self, future: impl Future<Output = T>) -> Result<T> {
        tokio::select! {
            biased;
            output = future => Ok(output),
            outcome = self.ending() => Err(Error::Refused(format!("the runner has ended: it was {}", outcome?))),
        }
    }

    /// Waits until the run is connected.
    pub(super) async fn connected(&self) {
        // The sender lives as long as `self`.
        let _ = self.status().wait_for(|status| *status == RunStatus::Connected).await;
    }

    /// Awaits a call that may long-poll for `wait`. The run is degraded as soon as the response is overdue.
    pub(super) async fn monitor<T>(&self, activity: Activity, wait: Duration, call: impl Future<Output = T>) -> T {
        let mut call = pin!(call);
        if let Ok(response) = timeout(wait + RESPONSE_GRACE, &mut call).await {
            return response;
        }
        self.update(|state| {
            state.problems.entry(activity).or_insert_with(|| "the store does not respond".into());
        });
        call.await
    }

    pub(super) fn succeed(&self, activity: Activity) {
        self.update(|state| {
            state.starting.retain(|other| *other != activity);
            state.problems.remove(&activity);
        });
    }

    pub(super) fn degrade(&self, activity: Activity, reason: String) {
        self.update(|state| drop(state.problems.insert(activity, reason)));
    }

    /// Records an error, and pauses. A non-transient error of an activity that has never succeeded is a mistake in the
    /// program or its permissions, and ends the run. Any other error only degrades the run, since its cause may be
    /// fixed while the run retries.
    ///
    /// While joins or renewals fail, no other activity is retried, so that a recovering store is not flooded with the
    /// engines' other calls.
    pub(super) async fn fail(&self, activity: Activity, error: Error) {
        if !is_transient(&error) && self.state().starting.contains(&activity) {
            self.end(Err(error));
        } else {
            self.degrade(activity, error.to_string());
        }
        self.pause().await;
        if activity != Activity::Membership {
            // The sender lives as long as `self`.
            let _ = self.is_disconnected.subscribe().wait_for(|is_disconnected| !is_disconnected).await;
        }
    }

    pub(super) async fn pause(&self) {
        sleep(self.client.shared.jitter.spread(RETRY_PAUSE)).await;
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        change(&mut state);
        let is_disconnected = state.problems.contains_key(&Activity::Membership);
        self.is_disconnected.send_if_modified(|was_disconnected| {
            std::mem::replace(was_disconnected, is_disconnected) != is_disconnected
        });
        self.status.send_if_modified(|status| {
            let next = match (&*status, state.problems.values().next().cloned()) {
                (RunStatus::Ended(_), _) => return false,
                (RunStatus::Degraded { since, .. }, Some(reason)) => RunStatus::Degraded { since: *since, reason },
                (_, Some(reason)) => {
                    tracing::warn!(reason, "the runner is degraded, and keeps retrying");
                    RunStatus::Degraded { since: super::wall_time(), reason }
                }
                (_, None) if state.starting.is_empty() => RunStatus::Connected,
                (_, None) => return false,
            };
            std::mem::replace(status, next) != *status
        });
    }
}

/// Whether an outage of the store can cause this error.
pub(super) fn is_transient(error: &Error) -> bool {
    error.is_retryable() || error.may_have_applied()
}

/// Whether this error says that the presence, lock or lease of the caller has ended.
pub(super) fn is_ownership_lost(error: &Error) -> bool {
    matches!(error, Error::Fenced { .. } | Error::NotFound { kind: kind::LEASE, .. })
}
