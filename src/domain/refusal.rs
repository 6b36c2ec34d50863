//! Translates the core's refusals into error messages for callers.
//!
//! The core knows only keys and scope numbers, so that is what a [`Refusal`] displays, which is suitable only for logs.
//! Callers get the names that they used, and the value of the limit that they hit. Layers that know more, such as the
//! name of an index, build their own error first, and this module is the fallback (see [`Meaning`](crate::Meaning)).

use meshstore_api::model::{Key, Refusal, key::unescape, keyspace};
use meshstore_core::constants::{ANSWER_BYTES, DELETES, REPLACED_BYTES, SESSIONS};

use crate::{consensus_log, lease};

/// The error message for a refused transaction.
pub fn describe(refusal: &Refusal) -> String {
    match refusal {
        Refusal::KeyWrittenTwice(key) => {
            format!("{} is written twice in one transaction; keep only one of the changes", describe_key(key))
        }
        Refusal::UniqueTaken { owner, .. } => {
            format!("a value that must be unique is taken by {}", describe_key(owner))
        }
        Refusal::MissingReference { referrer, missing } => {
            format!("{} refers to {}, which does not exist", describe_key(referrer), describe_key(missing))
        }
        Refusal::Restricted { key, referrer } => {
            format!("{} cannot be deleted: {} refers to it", describe_key(key), describe_key(referrer))
        }
        Refusal::TooManyReferrers(key) => format!(
            "deleting {} would delete too many records at once: one transaction deletes at most {DELETES}, with all that \
             depends on them; delete them in parts",
            describe_key(key)
        ),
        Refusal::NotANumber(key) => format!("{} is not a number", describe_key(key)),
        Refusal::OutOfBounds { key, current } => {
            format!("{} would leave its allowed range (it is now {current})", describe_key(key))
        }
        Refusal::NoSuchScope(_) => "the namespace, collection or index no longer exists".into(),
        Refusal::ScopeNotNew(_) => "others have just created a namespace, collection or index; try again".into(),
        Refusal::ScopePermanent(_) => "built-in tables cannot be dropped".into(),
        Refusal::ScopeReferenced(..) => {
            "the namespace or collection cannot be dropped while records elsewhere refer to its records".into()
        }
        Refusal::ScopeFull(_) => {
            "the namespace or collection has reached its limit of records or bytes; delete some, or raise the limit"
                .into()
        }
        Refusal::NotWritable(_) => "internal data of the cluster cannot be written".into(),
        Refusal::MalformedRange(_) => "the range of keys is malformed".into(),
        Refusal::TooManySessions => {
            format!("{SESSIONS} sessions are open, which is the limit; close unused ones, or wait until they expire")
        }
        Refusal::AnswerTooLarge => format!(
            "the results of the transaction would exceed {} MiB, the limit for one transaction; read less in it",
            ANSWER_BYTES >> 20
        ),
        Refusal::TooManyBytes => format!(
            "the transaction would replace or delete too many bytes at once: the limit is {} MiB; split it",
            REPLACED_BYTES >> 20
        ),
        Refusal::Layer(_) | Refusal::NumberUsed { .. } => refusal.to_string(),
    }
}

/// The user-facing name of the record with this key. It is derived from the key alone, without a read.
pub(crate) fn describe_key(key: &Key) -> String {
    let bytes = key.user_bytes();
    let name = String::from_utf8_lossy(&bytes);
    if let Some(id) = lease::id_of_key(key) {
        return format!("lease {id}");
    }
    match key.scope().keyspace {
        keyspace::MESSAGES => format!("message {name}"),
        keyspace::STATE => format!("state {name}"),
        keyspace::NODE_STATE => format!("node state {name}"),
        keyspace::ROUTING_TABLE => format!("route {name}"),
        keyspace::RUNTIME_CONFIG => format!("config {name}"),
        keyspace::NAMESPACES => format!("namespace {name}"),
        keyspace::VALUES => format!("the value {name}"),
        keyspace::ATTRIBUTES => format!("the metadata of {name}"),
        keyspace::CONSENSUS_LOG => consensus_log::name_of(key),
        keyspace::LOCKS => match unescape(&bytes) {
            Some((name, _)) => format!("the lock {}", String::from_utf8_lossy(&name)),
            None => "a lock".into(),
        },
        keyspace::SCOPE_NUMBERS => "the set of namespaces".into(),
        keyspace::TOPOLOGY | keyspace::TOPOLOGY_CHANGES | keyspace::APPLIED_REVISIONS => "the topology".into(),
        keyspace::UPLOADS | keyspace::OPEN_UPLOADS | keyspace::MESSAGE_CHUNKS => {
            "the content of a large message".into()
        }
        keyspace::RETENTION | keyspace::DOCUMENT_RETENTION => "a retention rule".into(),
        keyspace::DEDUP_KEYS => "a deduplication key".into(),
        keyspace::FEATURES => "the feature level of the cluster".into(),
        keyspace::LEASE_LOADS => "the number of keys of a lease".into(),
        keyspace::SECURITY => "a role, grant or quota".into(),
        keyspace::NAMESPACE_INDEXES | keyspace::COLLECTION_INDEXES => "an index".into(),
        keyspace::MIGRATIONS => "a migration".into(),
        // The name is left out, since the caller may not be allowed to see it.
        keyspace::COLLECTIONS => "a collection".into(),
        keyspace::DOCUMENTS => "a document".into(),
        keyspace::GRANTS => "a grant on a collection".into(),
        keyspace::ACCESS_REQUESTS => "a request for access to a collection".into(),
        keyspace::RELATIONS => "which collections refer to others".into(),
        _ => "internal data of the cluster".into(),
    }
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::ScopeId;

    use super::*;

    #[test]
    fn no_refusal_shows_the_number_of_a_keyspace_or_scope() {
        for keyspace in 0..=u8::MAX {
            let scope = ScopeId::new(keyspace, 777);
            let key = || scope.key(b"k");
            for refusal in [
                Refusal::KeyWrittenTwice(key()),
                Refusal::UniqueTaken { scope: 777, entry: "\0".into(), owner: key() },
                Refusal::MissingReference { referrer: key(), missing: key() },
                Refusal::Restricted { key: key(), referrer: key() },
                Refusal::TooManyReferrers(key()),
                Refusal::NotANumber(key()),
                Refusal::OutOfBounds { key: key(), current: 1 },
                Refusal::NoSuchScope(scope),
                Refusal::ScopeNotNew(scope),
                Refusal::ScopePermanent(scope),
                Refusal::ScopeReferenced(scope, scope),
                Refusal::ScopeFull(scope),
                Refusal::NotWritable(key()),
                Refusal::MalformedRange(key()),
            ] {
                let message = describe(&refusal);
                assert!(["777", "0x", "\\", "/", "scope"].iter().all(|part| !message.contains(part)), "{message}");
            }
        }
    }

    #[test]
    fn records_are_described_by_their_user_visible_names() {
        let named = |keyspace, bytes: &[u8]| describe_key(&ScopeId::new(keyspace, 0).key(bytes));
        assert_eq!(named(keyspace::STATE, "Zürich".as_bytes()), "state Zürich");
        assert_eq!(named(keyspace::LEASES, &42u64.to_be_bytes()), "lease 42");
        assert_eq!(named(keyspace::LOCKS, b"nightly\0\x01\0\0\0\x07"), "the lock nightly");
    }

    #[test]
    fn a_limit_is_named_with_its_value() {
        let key = ScopeId::new(keyspace::STATE, 0).key(b"k");
        for (refusal, limit) in [
            (Refusal::TooManyReferrers(key), "at most 4096"),
            (Refusal::TooManySessions, "10000 sessions"),
            (Refusal::AnswerTooLarge, "8 MiB"),
            (Refusal::TooManyBytes, "64 MiB"),
        ] {
            assert!(describe(&refusal).contains(limit), "{refusal}");
        }
    }
}
