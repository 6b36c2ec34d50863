//! Opens, keeps alive and closes client sessions, by which apply deduplicates retried writes (exactly once).

use futures_util::future::try_join_all;
use meshstore_api::{
    Error, Result, limits,
    model::{
        Outcome,
        proposal::{Action, Call, Guards, Proposal},
    },
};
use meshstore_core::{constants::SESSIONS, session::Session};
use tokio::time::Instant;

use crate::{INTERNAL_TIMEOUT, Node};

/// How many sessions `forget_outcomes` handles in one batch.
const FORGET_BATCH: usize = 256;

impl Node {
    /// On the leader: has all sessions forget the outcomes up to a revision, as if their clients had confirmed them. A
    /// client that still repeats such a call gets a session-expired error, and the call is not executed again.
    pub async fn forget_outcomes(&self, until: u64) -> Result<()> {
        let proposals: Vec<Proposal> = self.shared.machine.with_state(|_, meta| {
            meta.sessions.all().iter().filter_map(|(id, session)| confirmation(*id, session, until)).collect()
        });
        for batch in proposals.chunks(FORGET_BATCH) {
            let deadline = Instant::now() + INTERNAL_TIMEOUT;
            try_join_all(batch.iter().map(|proposal| self.shared.propose(proposal.clone(), deadline))).await?;
        }
        self.delete_forgotten_results().await
    }

    /// How many sessions a principal has open, according to the newest local state. Expired sessions do not count,
    /// though they stay in the state until the next entry.
    pub fn sessions_of(&self, principal: &str) -> usize {
        let now_ms = self.log_time_ms();
        let open = |session: &&Session| session.principal == principal && session.deadline_ms >= now_ms;
        self.shared.machine.with_state(|_, meta| meta.sessions.all().values().filter(open).count())
    }

    /// Opens a session that expires after `ttl_ms` without a call, and returns its id.
    pub async fn open_session(&self, principal: String, ttl_ms: u64, deadline: Instant) -> Result<u64> {
        let bounds = limits::SESSION_TTL_MIN_MS..=limits::SESSION_TTL_MAX_MS;
        if !bounds.contains(&ttl_ms) {
            let rule = format!("{} to {} milliseconds", bounds.start(), bounds.end());
            return Err(Error::invalid("ttl_ms", ttl_ms.to_string(), rule));
        }
        match self.propose_session(principal, Action::OpenSession { ttl_ms }, deadline).await? {
            Outcome::Applied { revision, .. } => Ok(revision),
            Outcome::Refused { refusal, .. } => Err(Error::Refused(format!(
                "{refusal}: the limit is {SESSIONS}; close unused ones, or wait until they expire"
            ))),
            other => Err(Error::Unexpected(format!("{other:?}"))),
        }
    }

    /// Keeps a session alive. Errors: `SessionExpired`.
    pub async fn keep_session(&self, principal: String, session: u64, deadline: Instant) -> Result<()> {
        match self.propose_session(principal, Action::KeepSession { session }, deadline).await? {
            Outcome::SessionExpired => Err(Error::SessionExpired { session }),
            _ => Ok(()),
        }
    }

    /// Ends a session. One that is gone already is not an error.
    pub async fn close_session(&self, principal: String, session: u64, deadline: Instant) -> Result<()> {
        self.propose_session(principal, Action::CloseSession { session }, deadline).await?;
        Ok(())
    }

    async fn propose_session(&self, principal: String, action: Action, deadline: Instant) -> Result<Outcome> {
        let guards = self.shared.with_security_guard(Guards::default());
        let proposal = Proposal { principal, call: None, guards, action };
        self.shared.propose(proposal, deadline).await
    }
}

/// The proposal that confirms the outcomes of a session up to a revision; `None` if none of them holds data.
fn confirmation(id: u64, session: &Session, until: u64) -> Option<Proposal> {
    let (last, _) = session.outcomes.iter().rfind(|(_, call)| match call.outcome {
        Outcome::Applied { revision, .. }
        | Outcome::AppliedEarlier { revision, .. }
        | Outcome::Refused { revision, .. } => revision <= until,
        Outcome::Raced | Outcome::SessionExpired => false,
    })?;
    let (call, action) = match last.checked_add(1) {
        // Sequence 0 is below every bound, so the proposal itself is neither executed nor remembered.
        Some(answered_below) => (Some(Call { session: id, sequence: 0, answered_below, request: None }), Action::Tick),
        None => (None, Action::CloseSession { session: id }),
    };
    Some(Proposal { principal: session.principal.clone(), call, guards: Guards::default(), action })
}
