//! A node's own writes, such as its audit records. Only a leader can propose, so a follower sends it the finished
//! transaction. (Calls of clients do not take this path: `server/middleware/forward` forwards them undecoded.)
//!
//! Peers trust each other with the log, since each of them may become leader. So the leader checks only that such a
//! transaction can be applied.

use futures_util::future::BoxFuture;
use meshstore_api::{
    error::{Cause, Error, Result},
    model::{Outcome, transaction::Transaction},
};
use meshstore_raft::{consensus::Leadership, peer::ProposalSink};
use tokio::time::Instant;

use crate::{INTERNAL_TIMEOUT, Node, Request};

impl Node {
    /// Asks the leader to propose a transaction for this node.
    ///
    /// Errors: `Refused` or `InvalidArgument`, if it will never be applied. After any other error it may have been.
    pub async fn propose_at_leader(&self, transaction: Transaction, deadline: Instant) -> Result<()> {
        match self.leadership() {
            Leadership::Me { .. } => self.propose_for_node(transaction, deadline).await,
            Leadership::Other { id, member } => {
                let timeout = deadline.saturating_duration_since(Instant::now());
                self.shared.network.write(id, &member, &transaction, timeout).await
            }
            Leadership::Unknown => Err(Error::unavailable(Cause::NoLeader, "no leader is known")),
        }
    }

    async fn propose_for_node(&self, transaction: Transaction, deadline: Instant) -> Result<()> {
        match self.propose(Request::own(vec![], transaction), deadline).await? {
            Outcome::Applied { .. } | Outcome::AppliedEarlier { .. } => Ok(()),
            Outcome::Refused { refusal, .. } => Err(Error::Refused(refusal.to_string())),
            outcome => Err(Error::unavailable(Cause::Other, format!("{outcome:?}"))),
        }
    }
}

impl ProposalSink for Node {
    fn write(&self, transaction: Transaction) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.propose_for_node(transaction, Instant::now() + INTERNAL_TIMEOUT))
    }
}
