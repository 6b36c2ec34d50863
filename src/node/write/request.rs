//! A change that is proposed for a caller, and the permission that it needs.

use std::{fmt::Debug, sync::Arc};

use meshstore_api::{
    error::Result,
    model::{
        proposal::Guards,
        session::Attempt,
        transaction::{Compare, Transaction},
    },
};
use meshstore_core::results::CallResult;

/// The permission check for a caller with restricted rights.
pub trait Permit: Debug + Send + Sync {
    /// Checks the permission against the newest local state. Returns the security revision (the last change of the
    /// permissions) on which the decision is based. Errors: `PermissionDenied`; `Unavailable`.
    fn check(&self) -> Result<u64>;
}

/// What gives a write a share of the log apart from the other writes of its principal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    /// The connection of an anonymous caller; 0 for all others.
    pub connection: u64,
    /// Whether it receives or acknowledges mail, which relieves the store.
    pub consumes_mail: bool,
}

/// A change that a layer proposes for a caller.
#[derive(Clone, Debug)]
pub struct Request {
    /// The caller.
    pub principal: String,
    /// Which of the caller's queues it waits in.
    pub source: Source,
    /// The session call, if it is made in a session.
    pub attempt: Option<Attempt>,
    /// The conditions that the layer relied on.
    pub guards: Guards,
    /// The change.
    pub transaction: Transaction,
    /// The permission that it needs; `None` if it needs none.
    pub permit: Option<Arc<dyn Permit>>,
    /// If this node leads in another term than this, the request is refused with `Unavailable`.
    pub term: Option<u64>,
    /// What the session keeps for retries of the call, in addition to the outcome.
    pub result: Option<CallResult>,
}

impl Request {
    /// A request without session, permission, term or result, guarded by these compares.
    pub fn new(principal: String, compares: Vec<Compare>, transaction: Transaction) -> Self {
        let guards = Guards { compares, ..Guards::default() };
        Self {
            principal,
            source: Source::default(),
            attempt: None,
            guards,
            transaction,
            permit: None,
            term: None,
            result: None,
        }
    }

    /// A request of the node itself, guarded by these compares.
    pub fn own(compares: Vec<Compare>, transaction: Transaction) -> Self {
        Self::new(crate::NODE_PRINCIPAL.into(), compares, transaction)
    }
}
