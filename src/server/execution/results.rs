//! Changes whose response has more than a revision. Their session keeps what the layer found, so a retry returns the result of the
//! attempt that was executed, even from another leader.
//!
//! What is kept is written to the log and read by later releases, so the encoding of each such type is frozen.

use meshstore_api::{
    Error, Result,
    model::{
        Outcome,
        transaction::{Compare, Relation, ScopeField, Transaction},
    },
};
use meshstore_core::{
    View,
    results::{self, CallResult},
};
use meshstore_node::Request;
use serde::{Serialize, de::DeserializeOwned};

use super::{Caller, Core, Decision, DependsOn, Done, decide_and_propose, result_lost};

/// The data that a change's session stores for the response, in addition to the revision and branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    /// Nothing extra needs storing: the outcome is always small, or every attempt finds the same result.
    Nothing,
    /// What the layer found.
    Found,
    /// What the layer found, and the results of the operations.
    FoundAndOperations,
}

/// Like [`change`](super::change), but a retry returns the result of the attempt that was executed. If that was not kept, `found` is
/// `None`.
pub(crate) async fn change_with_result<C: Core, T: Serialize + DeserializeOwned>(
    core: &C,
    caller: Caller,
    depends_on: DependsOn,
    keep: Keep,
    decide: impl Fn(&View) -> Result<Decision<T>>,
) -> Result<Done<T>> {
    let is_retry = caller.is_retry();
    let is_stored = keep != Keep::Nothing && caller.attempt.is_some();
    let keeps_operations = keep == Keep::FoundAndOperations;
    let encode = |found: &T| is_stored.then(|| CallResult { found: results::encode_found(found), keeps_operations });
    let (mut done, stored_result) = decide_and_propose(core, caller, depends_on, decide, encode).await?;
    match stored_result {
        Some(stored_result) => done.found = Some(decode(&stored_result, done.revision)?),
        // This attempt may have found something else than the one that was executed.
        None if is_stored && is_retry && done.outcome.is_some() => done.found = None,
        None => {}
    }
    Ok(done)
}

/// The revision and result of an earlier attempt of the call, if one was executed and its result was kept. For calls that make
/// several transactions, of which only the last is in the session. Errors: those of a write.
pub(crate) async fn earlier_result<C: Core, T: DeserializeOwned>(
    core: &C,
    caller: &Caller,
) -> Result<Option<(u64, T)>> {
    if !caller.is_retry() {
        return Ok(None);
    }
    // Apply checks the session before the guards. With a guard that always fails, the call is neither executed nor
    // closed.
    let never = Compare::Scope { scope: results::SCOPE, field: ScopeField::Count, relation: Relation::Less, to: 0 };
    let request = Request::new(caller.principal.clone(), vec![never], Transaction::default());
    let mut outcome = core.propose(Request { attempt: caller.attempt, ..request }, caller.deadline).await?.outcome;
    match (results::detach(&mut outcome), outcome) {
        (Some(stored_result), Outcome::Applied { revision, .. }) => {
            Ok(Some((revision, decode(&stored_result, revision)?)))
        }
        _ => Ok(None),
    }
}

fn decode<T: DeserializeOwned>(stored_result: &[u8], revision: u64) -> Result<T> {
    results::decode_found(stored_result).map_err(|error| result_lost(revision, &Error::Unexpected(error.to_string())))
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::{
        document::{AppliedManifest, DeclaredCollection, Modified, Permission, RequestState, RequestedAccess},
        mail::{MailReceipt, SentMessage},
        migration::Planned,
    };
    use meshstore_domain::{
        documents::{collection::Declared, write::Inserts},
        kv::write::Refusals,
    };

    use super::*;

    #[track_caller]
    fn assert_bytes<T: Serialize>(found: &T, bytes: &[u8]) {
        assert_eq!(results::encode_found(found), bytes);
    }

    #[test]
    fn a_mail_receipt_has_exactly_these_bytes() {
        assert_bytes(&MailReceipt { id: "m".into(), duplicate: true, subscribers: 2, missed: 3 }, b"\x01m\x01\x02\x03");
    }

    #[test]
    fn results_have_exactly_these_bytes() {
        assert_bytes(&Modified { matched: 2, modified: 1, upserted_id: "u".into() }, b"\x02\x01\x01u");
        assert_bytes(&SentMessage { id: "m".into(), duplicate: true }, b"\x01m\x01");
        assert_bytes(&Planned { change: "c".into(), breaking: true }, b"\x01c\x01");
        let added_indexes = vec!["i".to_owned()];
        let declared = Declared { name: "n".into(), created: true, added_indexes, ..Declared::default() };
        assert_bytes(&declared, b"\x01n\x01\x00\x01\x01i\x00");
        let request = RequestedAccess {
            collection: "c".into(),
            permission: Permission::Write,
            state: RequestState::Pending,
            error: "e".into(),
        };
        let manifest = AppliedManifest {
            service: "s".into(),
            collections: vec![DeclaredCollection { name: "n".into(), changed: true, ..DeclaredCollection::default() }],
            requests: vec![request],
            warnings: vec!["w".into()],
        };
        assert_bytes(&manifest, b"\x01s\x01\x01n\x00\x01\x00\x00\x00\x01\x01c\x01\x01\x01e\x01\x01w");
        let refusals = b"\x01\x05\x01e";
        assert_bytes(&results::decode_found::<Refusals>(refusals).unwrap(), refusals);
        let inserts = b"\x02\x01a\x00\x01b\x01\x01e";
        let results = results::decode_found::<Inserts>(inserts).unwrap().results();
        let results: Vec<_> = results.iter().map(|result| [result.id.as_str(), result.error.as_str()]).collect();
        assert_eq!(results, [["a", ""], ["b", "e"]]);
    }
}
