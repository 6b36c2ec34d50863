//! Urgent proposals: writes whose delay would make live processes look dead, or dead links look alive.
//!
//! They go ahead of the others, and are accepted whenever deletions are. What they can add to the data is bounded by the number of
//! leases, sessions and mesh nodes.

use meshstore_api::model::{
    Key, keyspace,
    proposal::{Action, Proposal},
    transaction::{Compare, NumberField, Operation, Relation, Transaction},
};

/// How urgent a proposal is. Each class has a queue of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// It only keeps leases or a session alive.
    Renewal,
    /// It updates the observed state of a mesh (presence, link reports, engines), or opens the session that a process
    /// needs to join, or closes a retried call, which may have been urgent. It may be large.
    Observation,
    Bulk,
}

impl Urgency {
    pub(crate) fn of(proposal: &Proposal) -> Self {
        use keyspace::{ENGINES, LAST_PRESENCES, LINK_FLAPS, LINK_REPORTS, PRESENCE};
        let is_observation =
            |key: &Key| matches!(key.scope().keyspace, PRESENCE | LAST_PRESENCES | LINK_REPORTS | LINK_FLAPS | ENGINES);
        match proposal.action {
            Action::KeepSession { .. } => Self::Renewal,
            Action::OpenSession { .. } => Self::Observation,
            _ if only_renews(proposal) => Self::Renewal,
            _ if only_closes_call(proposal) => Self::Observation,
            _ if stored_keys(proposal).any(is_observation) => Self::Observation,
            _ => Self::Bulk,
        }
    }
}

/// The keys of the records that a proposal stores.
pub(crate) fn stored_keys(proposal: &Proposal) -> impl Iterator<Item = &Key> {
    let operations =
        if let Action::Transact(transaction) = &proposal.action { transaction.then.as_slice() } else { &[] };
    operations.iter().filter_map(|operation| if let Operation::Put { key, .. } = operation { Some(key) } else { None })
}

/// Whether a proposal only records in a session that a call is refused or changes nothing. That is how a retry ends whose earlier
/// attempt was executed.
fn only_closes_call(proposal: &Proposal) -> bool {
    match &proposal.action {
        Action::Refuse { .. } => true,
        Action::Transact(transaction) => proposal.call.is_some() && *transaction == Transaction::default(),
        _ => false,
    }
}

/// Whether a proposal only keeps leases alive: it writes existing leases, each guarded by its create revision.
pub(crate) fn only_renews(proposal: &Proposal) -> bool {
    let Action::Transact(transaction) = &proposal.action else { return false };
    let guards = &proposal.guards.compares;
    let renews = |(operation, guard): (&Operation, &Compare)| match (operation, guard) {
        (
            Operation::Put { key, .. },
            Compare::Number { key: guarded_key, field: NumberField::CreateRevision, relation: Relation::Equal, to },
        ) => key == guarded_key && *to > 0 && key.scope().keyspace == keyspace::LEASES,
        _ => false,
    };
    let written = &transaction.then;
    transaction.otherwise.is_empty()
        && (1..=guards.len()).contains(&written.len())
        && written.iter().zip(guards).all(renews)
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::proposal::{Call, Guards};

    use super::*;

    #[test]
    fn opening_and_renewing_a_session_are_urgent_but_closing_it_is_not() {
        let urgency =
            |action| Urgency::of(&Proposal { principal: String::new(), call: None, guards: Guards::default(), action });
        assert_eq!(urgency(Action::OpenSession { ttl_ms: 60_000 }), Urgency::Observation);
        assert_eq!(urgency(Action::KeepSession { session: 1 }), Urgency::Renewal);
        assert_eq!(urgency(Action::CloseSession { session: 1 }), Urgency::Bulk);
    }

    #[test]
    fn the_retry_of_an_executed_call_does_not_wait_behind_bulk_writes() {
        let call = Some(Call { session: 1, sequence: 1, answered_below: 0, request: None });
        for action in [Action::Refuse { reason: "nothing to change".into() }, Action::Transact(Transaction::default())]
        {
            let proposal = Proposal { principal: String::new(), call, guards: Guards::default(), action };
            assert_eq!(Urgency::of(&proposal), Urgency::Observation);
        }
    }

    #[test]
    fn only_writes_of_existing_leases_are_renewals() {
        use meshstore_api::model::{ScopeId, transaction::Put};
        let key = |keyspace| ScopeId::new(keyspace, 0).key(b"12345678");
        let put = |keyspace| Operation::Put { key: key(keyspace), put: Put::value("v") };
        let there = |keyspace, to| {
            let field = NumberField::CreateRevision;
            let relation = Relation::Equal;
            Compare::Number { key: key(keyspace), field, relation, to }
        };
        let renews = |then, compares| {
            let action = Action::Transact(Transaction::blind(then));
            let guards = Guards { compares, ..Guards::default() };
            only_renews(&Proposal { principal: String::new(), call: None, guards, action })
        };
        let lease = keyspace::LEASES;
        assert!(renews(vec![put(lease)], vec![there(lease, 3), there(keyspace::LOCKS, 9)]));
        assert!(!renews(vec![put(lease)], vec![there(lease, 0)]), "a new one");
        assert!(!renews(vec![put(lease)], vec![]));
        assert!(!renews(vec![put(keyspace::STATE)], vec![there(keyspace::STATE, 3)]));
        assert!(!renews(vec![put(lease), put(keyspace::STATE)], vec![there(lease, 3), there(keyspace::STATE, 3)]));
    }
}
