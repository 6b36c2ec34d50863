//! Opens, keeps alive and closes client sessions, by which apply deduplicates retried writes (exactly once).

use meshstore_api::{
    Error, Result, limits,
    model::{
        Outcome,
        proposal::{Action, Guards, Proposal},
    },
};
use meshstore_core::{constants::SESSIONS, session::Session};
use tokio::time::Instant;

use crate::Node;

impl Node {
    /// How many sessions a principal has open, by the newest state here. Those that have expired do not count, though they
    /// stay in the state until the next entry.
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

    /// Ends a session. One that is gone already is no error.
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
