//! The write that a layer builds from a call: a transaction, its guards, and how to interpret its outcome.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::{
    Error,
    model::{
        Key,
        query::SortField,
        transaction::{Compare, Operation, Transaction},
    },
};
use meshstore_core::sweep::Step;

/// One domain call as one transaction, together with the rules for interpreting its outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Write {
    /// The transaction to propose.
    pub transaction: Transaction,
    /// Preconditions on the state that the layer read. If a guard does not hold when the transaction is applied,
    /// nothing is changed and the call is retried on a newer view.
    pub guards: Vec<Compare>,
    /// How to translate the outcome for the caller.
    pub meaning: Meaning,
    /// How many records the write attaches to which leases. [`update_counters`](crate::lease_keys::update_counters) must be called
    /// before the write is proposed.
    pub attached: Attachments,
    /// The keys of the messages that it stores under ids that the caller chose.
    /// [`check_overwrites`](crate::mesh::message::check_overwrites) must be called before the write is proposed.
    pub chosen_ids: BTreeSet<Key>,
    /// The collections that the write changes, beginning with the one named in the request. Empty if the write cannot affect any
    /// other.
    pub affected: Vec<AffectedCollection>,
}

/// How many records a write attaches to each lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attachments(pub(crate) BTreeMap<u64, usize>);

/// The effect of a write on one collection, for the audit trail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AffectedCollection {
    /// `service.collection`.
    pub collection: String,
    /// How many of its documents are changed or deleted.
    pub count: u64,
    /// The rule that allows the change. For the first collection this is ignored: the caller's audit entry has it already.
    pub allowed_by: &'static str,
}

/// How to translate the outcome of a transaction into the caller's result or error.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meaning {
    /// The error if a compare did not hold. With `None` a failed compare is not an error, and
    /// [`WriteResult::succeeded`] is false.
    pub(crate) failed_compare_error: Option<Error>,
    /// The error if a scope has no capacity for the write.
    pub(crate) scope_full_error: Option<Error>,
    /// The unique indexes of the collections that are written.
    pub(crate) unique_indexes: Vec<UniqueIndex>,
    /// Scopes of documents whose ids the caller may not see. Refusals leave these ids out.
    pub(crate) hidden: Vec<u32>,
    /// The scope of the documents that the caller deletes. The ids of the deleted documents are visible even if the scope is
    /// hidden.
    pub(crate) deleted_from: Option<u32>,
}

/// The details of a unique index that a duplicate key error reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UniqueIndex {
    /// The scope of its unique entries.
    pub(crate) scope: u32,
    pub(crate) name: String,
    pub(crate) collection: String,
    pub(crate) fields: Vec<SortField>,
}

impl From<Write> for Step {
    fn from(write: Write) -> Self {
        Self::Propose(write.guards, write.transaction)
    }
}

impl Write {
    /// A write that applies these operations unconditionally.
    pub fn always(operations: Vec<Operation>) -> Self {
        Self { transaction: Transaction::blind(operations), ..Self::default() }
    }

    /// A write that applies these operations if all compares hold. Its result says whether they did.
    pub fn compared(compares: Vec<Compare>, operations: Vec<Operation>) -> Self {
        let transaction = Transaction { compares, then: operations, otherwise: vec![] };
        Self { transaction, ..Self::default() }
    }

    /// A write that applies these operations if all `guards` hold at that time. Otherwise the call is retried.
    pub fn guarded(guards: Vec<Compare>, operations: Vec<Operation>) -> Self {
        Self { guards, ..Self::always(operations) }
    }

    /// A write that applies these operations if the key has no record, and otherwise fails with `present`.
    pub fn if_missing(key: Key, operations: Vec<Operation>, present: Error) -> Self {
        let compares = vec![Compare::Exists { key, exists: false }];
        let transaction = Transaction { compares, then: operations, otherwise: vec![] };
        Self { transaction, meaning: Meaning::on_failed_compare(present), ..Self::default() }
    }

    /// A write that applies these operations if the key has a record, and otherwise fails with `missing`.
    pub fn if_exists(key: Key, operations: Vec<Operation>, missing: Error) -> Self {
        let compares = vec![Compare::Exists { key, exists: true }];
        let transaction = Transaction { compares, then: operations, otherwise: vec![] };
        Self { transaction, meaning: Meaning::on_failed_compare(missing), ..Self::default() }
    }

    /// Sets the error that is returned if a scope has no capacity for the write.
    #[must_use]
    pub fn if_full(mut self, full: Error) -> Self {
        self.meaning.scope_full_error = Some(full);
        self
    }

    /// Whether the write depends on more than its guards check, whatever its layer has read: the guards do not cover everything
    /// that the counters of leases are computed from.
    pub fn needs_complete_state(&self) -> bool {
        !self.attached.is_empty()
    }

    /// The keys of the records that the write stores or deletes one by one.
    pub(crate) fn written_keys(&self) -> impl Iterator<Item = &Key> {
        self.transaction.then.iter().filter_map(|operation| match operation {
            Operation::Put { key, .. } | Operation::Delete { key } => Some(key),
            _ => None,
        })
    }

    /// Joins another write to this one, as one transaction.
    #[must_use]
    pub fn with(mut self, other: Self) -> Self {
        self.guards.extend(other.guards);
        self.transaction.then.extend(other.transaction.then);
        self.chosen_ids.extend(other.chosen_ids);
        self.meaning.unique_indexes.extend(other.meaning.unique_indexes);
        self.meaning.hidden.extend(other.meaning.hidden);
        self
    }
}

/// The result of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteResult {
    /// The revision that contains the change.
    pub revision: u64,
    /// Whether all compares held.
    pub succeeded: bool,
}

impl Meaning {
    pub(crate) fn on_failed_compare(error: Error) -> Self {
        Self { failed_compare_error: Some(error), ..Self::default() }
    }
}
