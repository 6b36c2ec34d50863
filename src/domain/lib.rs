//! Domain logic above the core: a layer turns one domain call into one transaction, and stored records back into domain values.
//!
//! Layers are pure functions. In mesh storage a write is made from its arguments alone, without reading or waiting. Elsewhere it
//! is decided on a [`View`](meshstore_core::View), a snapshot of one revision, and guarded by what it saw there. A read is a
//! function of a view; the server decides which node serves the view and how fresh it must be. No layer knows tonic,
//! openraft or tokio.
//!
//! Concurrency control is optimistic. A *guard* is a precondition on what the layer read: if it fails at apply, nothing is
//! written, and the server runs the layer again on a newer view. A *compare* is the caller's own condition: if it fails, that
//! is the result of the call.
//!
//! The log holds the transaction that a layer made of a call, never the call itself. So any release may change a layer's rules:
//! replaying old log entries still gives what was decided then. JSON that is stored is checked and then kept byte for byte.

pub mod ages;
pub mod audit;
pub mod backups;
mod check;
mod compat;
pub mod consensus_log;
pub mod documents;
pub mod erasure;
pub mod history;
pub mod json;
pub mod kv;
pub mod large_deletion;
pub mod lease;
mod list;
pub mod lock;
pub mod mesh;
pub mod policy;
pub mod presence;
pub mod query;
pub mod refusal;
pub mod registry;
mod scopes;
mod search;
#[cfg(test)]
mod testing;
pub mod topology;
pub mod transaction;
pub mod watch;
pub mod yaml;

#[doc(hidden)] // Released name.
pub use self::AffectedCollection as Reached;
#[doc(hidden)] // Released name.
pub use self::WriteResult as Decided;
use documents::{
    index::{UniqueIndex, duplicate_error},
    write::{HIDDEN_DOCUMENT, document_id},
};
pub use list::page_limit;
use meshstore_api::{
    Error, Result,
    model::{
        Key, Outcome, Refusal,
        audit::Entry,
        keyspace,
        transaction::{Compare, Operation, Transaction},
    },
};

/// One domain call as one transaction, with what its outcome means.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Write {
    /// The transaction to propose.
    pub transaction: Transaction,
    /// What the decision relied on. If a guard does not hold when the transaction is applied, nothing is changed and the call is
    /// decided again.
    pub guards: Vec<Compare>,
    /// How to translate the outcome for the caller.
    pub meaning: Meaning,
    /// How many records the write attaches to which leases. [`lease::update_counters`] must update the counters of these leases
    /// before the write is proposed.
    pub attached: lease::Attachments,
    /// The collections that the write changes, beginning with the one named in the request. Empty if the write cannot affect any
    /// other.
    pub reached: Vec<AffectedCollection>,
}

/// What a write does to one collection, for the audit trail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AffectedCollection {
    /// `service.collection`.
    pub collection: String,
    /// How many of its documents are changed or deleted.
    pub count: u64,
    /// The rule that allows the change. For the first collection this is ignored: the caller's audit entry has it already.
    pub allowed_by: &'static str,
}

/// What the outcome of a transaction means to the caller who asked for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meaning {
    /// The error if a compare did not hold. `None`: that is no error, and [`WriteResult::succeeded`] is false.
    failed_compare_error: Option<Error>,
    /// The error if a scope has no room for the write.
    scope_full_error: Option<Error>,
    /// The unique indexes of the collections that are written.
    taken: Vec<UniqueIndex>,
    /// Scopes of documents whose ids the caller may not see. Refusals leave these ids out.
    hidden: Vec<u32>,
    /// The scope of the documents that the caller deletes. The ids of the deleted documents are visible even if the scope is
    /// hidden.
    deleted_from: Option<u32>,
}

impl Write {
    /// These operations, unconditionally.
    pub fn always(operations: Vec<Operation>) -> Self {
        Self { transaction: Transaction::blind(operations), ..Self::default() }
    }

    /// These operations if all compares hold; the answer says whether they did.
    pub fn compared(compares: Vec<Compare>, operations: Vec<Operation>) -> Self {
        let transaction = Transaction { compares, then: operations, otherwise: vec![] };
        Self { transaction, ..Self::default() }
    }

    /// These operations, if all `guards` hold when they are applied. Otherwise the call is decided again.
    pub fn guarded(guards: Vec<Compare>, operations: Vec<Operation>) -> Self {
        Self { guards, ..Self::always(operations) }
    }

    /// These operations if the key has no record; otherwise nothing happens and the answer is `present`.
    pub fn if_missing(key: Key, operations: Vec<Operation>, present: Error) -> Self {
        let compares = vec![Compare::Exists { key, exists: false }];
        let transaction = Transaction { compares, then: operations, otherwise: vec![] };
        Self { transaction, meaning: Meaning::on_failed_compare(present), ..Self::default() }
    }

    /// These operations if the key has a record; otherwise nothing happens and the answer is `missing`.
    pub fn if_exists(key: Key, operations: Vec<Operation>, missing: Error) -> Self {
        let compares = vec![Compare::Exists { key, exists: true }];
        let transaction = Transaction { compares, then: operations, otherwise: vec![] };
        Self { transaction, meaning: Meaning::on_failed_compare(missing), ..Self::default() }
    }

    /// Sets the error that is returned if a scope has no room for the write.
    #[must_use]
    pub fn if_full(mut self, full: Error) -> Self {
        self.meaning.scope_full_error = Some(full);
        self
    }

    /// Joins another write to this one, as one transaction.
    #[must_use]
    fn with(mut self, other: Self) -> Self {
        self.guards.extend(other.guards);
        self.transaction.then.extend(other.transaction.then);
        self.meaning.taken.extend(other.meaning.taken);
        self.meaning.hidden.extend(other.meaning.hidden);
        self
    }

    /// Adds a record to the audit trail, in the same transaction, for each collection that the write changes. The number of
    /// changed records is taken from the operations.
    #[must_use]
    pub fn audited(mut self, entry: &Entry) -> Self {
        let operations = &mut self.transaction.then;
        operations.push(audit::record(match self.reached.split_first() {
            None => vec![Entry { count: audit::count_changes(operations), ..entry.clone() }],
            Some((first, others)) => audit::entries_per_collection(entry, first, others),
        }));
        self
    }

    /// Attaches all records that are put to a lease, so that they are deleted with it. 0: no lease. Errors: `InvalidArgument` if
    /// a value is too large to be attached.
    pub fn attached_to(mut self, lease: u64) -> Result<Self> {
        if lease == 0 {
            return Ok(self);
        }
        for operation in &mut self.transaction.then {
            if let Operation::Put { put, .. } = operation {
                let bytes = put.value.len();
                self.attached.attach(lease, "value", bytes, put)?;
            }
        }
        Ok(self)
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
    fn on_failed_compare(error: Error) -> Self {
        Self { failed_compare_error: Some(error), ..Self::default() }
    }

    /// The id of a document; `None` if the caller may not see it.
    fn visible_id(&self, key: &Key) -> Option<String> {
        let is_visible = !self.hidden.contains(&key.scope().scope);
        is_visible.then(|| document_id(key))
    }

    fn refusal_error(&self, refusal: &Refusal) -> Error {
        if let Refusal::UniqueTaken { scope, entry, owner } = refusal
            && self.taken.iter().any(|index| index.scope == *scope)
        {
            // A deletion may change documents that the caller cannot read.
            let entry = self.deleted_from.is_none().then_some(entry.as_ref());
            return duplicate_error(
                &self.taken,
                *scope,
                entry,
                self.visible_id(owner).as_deref().unwrap_or(HIDDEN_DOCUMENT),
            );
        }
        let are_documents = |keys: [&Key; 2]| keys.iter().all(|key| key.scope().keyspace == keyspace::DOCUMENTS);
        match refusal {
            Refusal::Restricted { key, referrer } if are_documents([key, referrer]) => {
                let is_own = self.deleted_from == Some(key.scope().scope);
                let id = if is_own { Some(document_id(key)) } else { self.visible_id(key) };
                documents::write::still_referenced(id.as_deref(), self.visible_id(referrer).as_deref())
            }
            Refusal::MissingReference { referrer, missing } if are_documents([referrer, missing]) => {
                Error::Refused(match (self.visible_id(referrer), self.visible_id(missing)) {
                    (Some(id), Some(other)) => {
                        format!("the document {id} refers to {other}, which no longer exists")
                    }
                    _ => "a document refers to another, which no longer exists".into(),
                })
            }
            Refusal::NumberUsed { sequence } => {
                let rule = "was already used for another request of this session, so nothing was done; use a new \
                            number for each call, and repeat it only for retries of the same call";
                Error::invalid("attempt.sequence", sequence.to_string(), rule)
            }
            _ => Error::Refused(refusal::describe(refusal)),
        }
    }

    /// Translates the outcome of the transaction. `session` is the session of the call, if it was made in one.
    ///
    /// Errors: the layer's own error for compares that did not hold; `Conflict`, `Refused` or `SessionExpired` as the store
    /// answered. After an error nothing was changed.
    pub fn translate(self, outcome: Outcome, session: Option<u64>) -> Result<WriteResult> {
        match outcome {
            Outcome::Applied { revision, succeeded, .. } | Outcome::AppliedEarlier { revision, succeeded } => {
                match self.failed_compare_error {
                    Some(error) if !succeeded => Err(error),
                    _ => Ok(WriteResult { revision, succeeded }),
                }
            }
            Outcome::Raced => Err(Error::Conflict("data that the change depended on".into())),
            Outcome::Refused { refusal, .. } => match (&refusal, &self.scope_full_error) {
                (Refusal::ScopeFull(_), Some(error)) => Err(error.clone()),
                _ => Err(self.refusal_error(&refusal)),
            },
            Outcome::SessionExpired => Err(Error::SessionExpired { session: session.unwrap_or_default() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::{ScopeId, outcome::Refusal};

    use super::*;

    fn meaning(outcome: Outcome) -> Result<WriteResult> {
        let key = ScopeId::new(0x11, 0).key(b"k");
        let missing = Error::NotFound { kind: "state", name: "k".into() };
        Write::if_exists(key, vec![], missing).meaning.translate(outcome, Some(7))
    }

    #[test]
    fn every_outcome_has_its_meaning() {
        let applied = |succeeded| Outcome::Applied { revision: 3, succeeded, results: vec![] };
        let missing = Error::NotFound { kind: "state", name: "k".into() };
        let done = Ok(WriteResult { revision: 3, succeeded: true });
        assert_eq!(meaning(applied(true)), done);
        assert_eq!(meaning(applied(false)), Err(missing.clone()));
        assert_eq!(meaning(Outcome::AppliedEarlier { revision: 3, succeeded: true }), done);
        assert_eq!(meaning(Outcome::AppliedEarlier { revision: 3, succeeded: false }), Err(missing));
        assert!(matches!(meaning(Outcome::Raced), Err(Error::Conflict(_))));
        let refused = Outcome::Refused { revision: 3, refusal: Refusal::Layer("no".into()) };
        assert_eq!(meaning(refused), Err(Error::Refused("no".into())));
        let used = Outcome::Refused { revision: 3, refusal: Refusal::NumberUsed { sequence: 4 } };
        assert!(matches!(meaning(used), Err(Error::InvalidArgument { field, .. }) if field == "attempt.sequence"));
        assert_eq!(meaning(Outcome::SessionExpired), Err(Error::SessionExpired { session: 7 }));
        assert_eq!(Write::always(vec![]).meaning.translate(applied(true), None), done);
        let compared = Write::compared(vec![], vec![]).meaning;
        assert_eq!(compared.translate(applied(false), None), Ok(WriteResult { revision: 3, succeeded: false }));
    }
}
