//! Translates the outcome of a transaction into the result or the error of its call.

use meshstore_api::{
    Error, Result,
    model::{Key, Outcome, Refusal, keyspace},
};

use crate::{
    Meaning, WriteResult,
    documents::{
        self,
        index::duplicate_error,
        write::{HIDDEN_DOCUMENT, document_id},
    },
    refusal,
};

impl Meaning {
    /// Translates the outcome of the transaction. `session` is the session of the call, if it was made in one.
    ///
    /// Errors: the layer's own error for compares that did not hold; `Conflict`, `Refused` or `SessionExpired` as
    /// reported by the store. After an error nothing was changed.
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

    pub(crate) fn refusal_error(&self, refusal: &Refusal) -> Error {
        if let Refusal::UniqueTaken { scope, entry, owner } = refusal
            && self.unique_indexes.iter().any(|index| index.scope == *scope)
        {
            // A deletion may change documents that the caller cannot read.
            let entry = self.deleted_from.is_none().then_some(entry.as_ref());
            return duplicate_error(
                &self.unique_indexes,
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

    /// The id of a document; `None` if the caller may not see it.
    fn visible_id(&self, key: &Key) -> Option<String> {
        let is_visible = !self.hidden.contains(&key.scope().scope);
        is_visible.then(|| document_id(key))
    }
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::{ScopeId, outcome::Refusal};

    use super::*;
    use crate::Write;

    fn result_of(outcome: Outcome) -> Result<WriteResult> {
        let key = ScopeId::new(0x11, 0).key(b"k");
        let missing = Error::NotFound { kind: "state", name: "k".into() };
        Write::if_exists(key, vec![], missing).meaning.translate(outcome, Some(7))
    }

    #[test]
    fn every_outcome_maps_to_a_result() {
        let applied = |succeeded| Outcome::Applied { revision: 3, succeeded, results: vec![] };
        let missing = Error::NotFound { kind: "state", name: "k".into() };
        let done = Ok(WriteResult { revision: 3, succeeded: true });
        assert_eq!(result_of(applied(true)), done);
        assert_eq!(result_of(applied(false)), Err(missing.clone()));
        assert_eq!(result_of(Outcome::AppliedEarlier { revision: 3, succeeded: true }), done);
        assert_eq!(result_of(Outcome::AppliedEarlier { revision: 3, succeeded: false }), Err(missing));
        assert!(matches!(result_of(Outcome::Raced), Err(Error::Conflict(_))));
        let refused = Outcome::Refused { revision: 3, refusal: Refusal::Layer("no".into()) };
        assert_eq!(result_of(refused), Err(Error::Refused("no".into())));
        let used = Outcome::Refused { revision: 3, refusal: Refusal::NumberUsed { sequence: 4 } };
        assert!(matches!(result_of(used), Err(Error::InvalidArgument { field, .. }) if field == "attempt.sequence"));
        assert_eq!(result_of(Outcome::SessionExpired), Err(Error::SessionExpired { session: 7 }));
        assert_eq!(Write::always(vec![]).meaning.translate(applied(true), None), done);
        let compared = Write::compared(vec![], vec![]).meaning;
        assert_eq!(compared.translate(applied(false), None), Ok(WriteResult { revision: 3, succeeded: false }));
    }
}
