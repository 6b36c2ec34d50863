//! The rules that every write of a caller obeys, whichever call and layer it comes from. [`change`](super::change) applies them to
//! each decision, on the view that it was made on. A rule may refuse the write, and adds a guard for whatever it has relied on.

use meshstore_api::{Result, model::document::Permission};
use meshstore_core::View;
use meshstore_domain::{
    Write, lease, lease_keys, lock,
    mesh::{
        mailbox,
        message::{self, Parties},
    },
    policy::unchanged,
};

use super::{Caller, permissions::Permit};

impl Caller {
    /// Checks that the caller still holds the lock of its fence. That comes before the layer's decision, so that a former holder
    /// learns that it is fenced, and not what its successor has done. Errors: `Fenced`.
    pub(crate) fn check_fence(&self, view: &View) -> Result<()> {
        self.fence.as_ref().map_or(Ok(()), |fence| lock::check_fence(view, fence))
    }

    /// Authorises a write, and adds the guards and records that queues, leases, the fence and the audit trail need.
    pub(crate) fn complete(&self, view: &View, mut write: Write) -> Result<Write> {
        message::check_overwrites(view, &mut write)?;
        if let Some(permit) = &self.permit {
            self.authorise_leases(view, permit, &mut write)?;
            authorise_replaced_messages(view, permit, &mut write)?;
        }
        let write = mailbox::enqueue(view, write)?;
        let mut write = lease_keys::update_counters(view, write)?;
        write.guards.extend(self.fence.as_ref().map(lock::guard));
        Ok(match &self.audit_entry {
            Some(audit_entry) => write.audited(audit_entry.entry()),
            None => write,
        })
    }

    /// Using or ending the lease of another principal needs a permission of its own.
    fn authorise_leases(&self, view: &View, permit: &Permit, write: &mut Write) -> Result<()> {
        let owners = lease::affected_owners(view, write)?;
        owners.iter().try_for_each(|(id, owner)| permit.check_lease_in(view, *id, owner))?;
        write.guards.extend(owners.values().any(|owner| *owner != self.principal).then(|| unchanged(view)));
        Ok(())
    }
}

/// A caller who may use only some mailboxes must not overwrite or delete the messages of others.
fn authorise_replaced_messages(view: &View, permit: &Permit, write: &mut Write) -> Result<()> {
    if permit.is_for_some_mailboxes() {
        message::check_replaced(view, write, |Parties { from, to }| permit.check_message(Permission::Write, from, to))?;
        write.guards.push(unchanged(view));
    }
    Ok(())
}
