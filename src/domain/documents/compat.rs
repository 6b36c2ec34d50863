//! Deprecated functions, kept for compatibility. Each forwards to its replacement, and is re-exported at the path under
//! which it was released.

use meshstore_api::{
    Result,
    model::{
        Outcome,
        document::{Declaration, Document, NewDocument, Permission},
        insight::RetentionStatus,
    },
};
use meshstore_core::View;

use super::{
    access::{
        Actor,
        requests::{
            Decision, {self},
        },
        {self},
    },
    collection::{
        Declared, {self},
    },
    read,
    retention::{
        Policy,
        expiry::{
            ScanResult, {self},
        },
    },
    write::{
        Inserts, Replacement, {self},
    },
};
use crate::Write;

/// Forwards to [`access::revoke_grant`].
#[deprecated(note = "use `revoke_grant`")]
pub fn revoke(view: &View, actor: &Actor, (name, service): (&str, &str)) -> Result<Write> {
    access::revoke_grant(view, actor, name, service)
}

/// Forwards to [`requests::decide_request`].
#[deprecated(note = "use `decide_request`")]
pub fn decide(
    view: &View,
    actor: &Actor,
    (name, service): (&str, &str),
    (allow, permission, ttl_ms): (bool, Option<Permission>, u64),
) -> Result<Write> {
    let decision = if allow { Decision::Grant { permission, ttl_ms } } else { Decision::Deny };
    requests::decide_request(view, actor, name, service, decision)
}

/// Forwards to [`collection::declare_collection`].
#[deprecated(note = "use `declare_collection`")]
pub fn declare(
    view: &View,
    actor: &Actor,
    (name, declaration, exactly): (&str, &Declaration, bool),
) -> Result<(Option<Write>, Declared)> {
    collection::declare_collection(view, actor, name, declaration, exactly)
}

/// Forwards to [`collection::swap_names`].
#[deprecated(note = "use `swap_names`")]
pub fn swap(view: &View, actor: &Actor, (name, other): (&str, &str)) -> Result<Write> {
    collection::swap_names(view, actor, name, other)
}

/// Forwards to [`read::get_document`].
#[deprecated(note = "use `get_document`")]
pub fn get(
    view: &View,
    actor: &Actor,
    (name, id): (&str, &str),
    (include, exclude): (&[String], &[String]),
) -> Result<Document> {
    read::get_document(view, actor, name, id, include, exclude)
}

/// Forwards to [`read::count_documents`].
#[deprecated(note = "use `count_documents`")]
pub fn count(view: &View, actor: &Actor, (name, filter): (&str, &str)) -> Result<u64> {
    read::count_documents(view, actor, name, filter)
}

/// Forwards to [`read::distinct_values`].
#[deprecated(note = "use `distinct_values`")]
pub fn distinct(view: &View, actor: &Actor, name: &str, (field, filter): (&str, &str)) -> Result<Vec<String>> {
    read::distinct_values(view, actor, name, field, filter)
}

/// Forwards to [`read::recheck_access`].
#[deprecated(note = "use `recheck_access`")]
pub fn check_still(
    (newest, snapshot): (&View, &View),
    actor: &Actor,
    (name, followed): (&str, &[String]),
) -> Result<()> {
    read::recheck_access(newest, snapshot, actor, name, followed)
}

/// Forwards to [`write::insert_documents`].
#[deprecated(note = "use `insert_documents`")]
pub fn insert(view: &View, actor: &Actor, name: &str, (documents, each): (&[NewDocument], bool)) -> Result<Inserts> {
    write::insert_documents(view, actor, name, documents, each)
}

/// Forwards to [`write::replace_document`].
#[deprecated(note = "use `replace_document`")]
pub fn replace(
    view: &View,
    actor: &Actor,
    (name, id): (&str, &str),
    (document, if_revision, upsert): (&str, Option<u64>, bool),
) -> Result<Write> {
    write::replace_document(view, actor, name, &Replacement { id, document, if_revision, upsert })
}

/// Forwards to [`write::delete_documents`].
#[deprecated(note = "use `delete_documents`")]
pub fn delete(
    view: &View,
    actor: &Actor,
    name: &str,
    (filter, limit, if_revision): (&str, u64, Option<u64>),
) -> Result<(Option<Write>, u64)> {
    write::delete_documents(view, actor, name, filter, limit, if_revision)
}

/// Forwards to [`write::returned_document`].
#[deprecated(note = "use `returned_document`")]
pub fn answered(
    view: &View,
    (actor, name): (&Actor, &str),
    outcome: Option<&Outcome>,
    (include, exclude): (&[String], &[String]),
) -> Result<Option<Document>> {
    write::returned_document(view, actor, name, outcome, include, exclude)
}

/// Forwards to [`expiry::scan`].
#[deprecated(note = "use `scan`")]
pub fn look(
    view: &View,
    policy: &Policy,
    (after, until): (&[u8], Option<&[u8]>),
    now_ms: u64,
) -> Result<Option<ScanResult>> {
    expiry::scan(view, policy, after, until, now_ms)
}

impl Policy {
    /// Forwards to [`Policy::collection_revision`].
    #[deprecated(note = "use `collection_revision`")]
    pub fn declared(&self, view: &View) -> Result<u64> {
        self.collection_revision(view)
    }

    /// Forwards to [`Policy::record_findings`].
    #[deprecated(note = "use `record_findings`")]
    pub fn noted(&self, view: &View, found: RetentionStatus) -> Result<Option<Write>> {
        self.record_findings(view, found)
    }
}
