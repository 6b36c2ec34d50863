//! What the leader knows of the claims in a mailbox beyond the stored state. The mailbox of a service has no owner of its own: the owners
//! of its instances' mailboxes share this, so that they do not race for its messages.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use meshstore_api::{
    Result,
    model::{Key, mailbox::Receive},
};
use meshstore_domain::mesh::mailbox::receive::{self, ClaimSurvey};
use meshstore_node::{Node, Queue};
use tokio::time::Instant;

use super::plan::Snapshot;

/// How long a survey (a scan of all claims) stays valid.
const SURVEY_LIFETIME: Duration = Duration::from_millis(500);

/// The sources that are in use, by the names of their mailboxes.
#[derive(Default)]
pub(super) struct Sources(Mutex<HashMap<String, Weak<Source>>>);

/// A mailbox from which calls claim messages.
pub(super) struct Source {
    pub(super) mailbox: String,
    pub(super) queue: Arc<Queue>,
    claims: Mutex<KnownClaims>,
}

#[derive(Default)]
pub(super) struct KnownClaims {
    /// The messages that a running step will change.
    pub(super) reserved: HashSet<Key>,
    /// The calls and the leases that may hold claims: those found by the last survey, and those added since.
    pub(super) request_ids: HashSet<u64>,
    leases: HashSet<u64>,
    /// The calls added since the last survey. The view of the next may be older than their claims, since each owner opens its own.
    added: HashSet<u64>,
    /// The term of the last survey, and its end of life.
    last_survey: Option<(u64, Instant)>,
    /// Whether the next claim begins with the delayed messages.
    pub(super) delayed_first: bool,
}

/// Keeps other steps from some messages of a source until it is dropped.
pub(super) struct Reservation {
    pub(super) source: Arc<Source>,
    keys: Vec<Key>,
}

impl Sources {
    pub(super) fn open(&self, node: &Node, mailbox: &str) -> Arc<Source> {
        let mut sources = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(source) = sources.get(mailbox).and_then(Weak::upgrade) {
            return source;
        }
        if sources.len() == sources.capacity() {
            sources.retain(|_, source| source.strong_count() > 0);
        }
        let queue = node.watches().queues().open(mailbox.as_bytes());
        let source = Arc::new(Source { mailbox: mailbox.into(), queue, claims: Mutex::default() });
        sources.insert(mailbox.into(), Arc::downgrade(&source));
        source
    }
}

impl Source {
    pub(super) fn claims(&self) -> MutexGuard<'_, KnownClaims> {
        self.claims.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl KnownClaims {
    /// Notes that a call may have claims.
    pub(super) fn add_holder(&mut self, request: &Receive) {
        self.request_ids.insert(request.request_id);
        self.added.insert(request.request_id);
        self.leases.insert(request.lease);
    }

    /// The result must be dropped after these claims are unlocked.
    pub(super) fn reserve(&mut self, source: &Arc<Source>, keys: Vec<Key>) -> Reservation {
        self.reserved.extend(keys.iter().cloned());
        Reservation { source: Arc::clone(source), keys }
    }

    /// Scans all claims of the mailbox, unless that was done recently and none of their leases has ended since.
    pub(super) fn survey_if_due(
        &mut self,
        Snapshot { view, term, .. }: Snapshot<'_>,
        mailbox: &str,
    ) -> Result<ClaimSurvey> {
        let mut is_due = self.last_survey.is_none_or(|(surveyed, until)| surveyed != term || until <= Instant::now());
        for lease in &self.leases {
            is_due = is_due || receive::has_ended(view, *lease)?;
        }
        if !is_due {
            return Ok(ClaimSurvey::default());
        }
        let mut survey = receive::survey(view, mailbox)?;
        self.request_ids = std::mem::take(&mut survey.request_ids);
        self.request_ids.extend(self.added.drain());
        self.leases = std::mem::take(&mut survey.leases);
        // One step may not requeue all orphaned claims, so the next one must scan again.
        self.last_survey = (!survey.has_orphans()).then(|| (term, Instant::now() + SURVEY_LIFETIME));
        Ok(survey)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let reserved = &mut self.source.claims().reserved;
        for key in &self.keys {
            reserved.remove(key);
        }
    }
}
