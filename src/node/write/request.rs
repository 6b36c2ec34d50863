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

/// The permission check for a caller with restricted rights.
pub trait Permit: Debug + Send + Sync {
    /// Checks the permission against the newest local state. Returns the security revision (the last change of the
    /// permissions) on which the decision is based. Errors: `PermissionDenied`; `Unavailable`.
    fn check(&self) -> Result<u64>;
}

/// A change that a layer proposes for a caller.
#[derive(Clone, Debug)]
pub struct Request {
    /// The caller.
    pub principal: String,
    /// The session call, if it is made in a session.
    pub attempt: Option<Attempt>,
    /// The conditions that the layer relied on.
    pub guards: Guards,
    /// The change.
    pub transaction: Transaction,
    /// The permission that it needs; `None` if it needs none.
    pub permit: Option<Arc<dyn Permit>>,
}

impl Request {
    /// A request of the node itself, guarded by these compares.
    pub fn own(compares: Vec<Compare>, transaction: Transaction) -> Self {
        let guards = Guards { compares, ..Guards::default() };
        Self { principal: crate::NODE_PRINCIPAL.into(), attempt: None, guards, transaction, permit: None }
    }
}
