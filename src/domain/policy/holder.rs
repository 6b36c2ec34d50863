//! A caller whose permissions are checked again long after its call.

use meshstore_api::{
    Result,
    error::Fault,
    model::{Principal, identity::Roles, policy::Rule},
};
use meshstore_core::View;
use serde::{Deserialize, Serialize};

/// The caller that has made a subscription or advertised a service. Frozen.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Holder {
    principal: String,
    /// The roles that it had through its groups.
    roles: Roles,
}

impl Holder {
    /// A caller with the roles of its groups.
    pub fn new(principal: &Principal, roles: &Roles) -> Self {
        Self { principal: principal.to_string(), roles: roles.clone() }
    }

    pub(crate) fn may(&self, view: &View, needed: &Rule) -> Result<bool> {
        let principal = self.principal.parse().map_err(|_| view.fault(Fault::new("a stored principal is damaged")))?;
        super::allows(view, &principal, &self.roles, needed)
    }
}
