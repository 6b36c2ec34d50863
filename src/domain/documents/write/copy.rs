//! Copies documents between collections, with what an insert would replace: their owners and their times to live.
//!
//! Both directions need permission to administer the collection, since they bypass its row filter.

use meshstore_api::{
    Error, Result, limits,
    model::document::{DocumentCopy, Permission},
};
use meshstore_core::View;

use super::{Target, split_id};
use crate::{
    Write, check,
    documents::{
        access::{self, Actor},
        json::path::ID,
        read::projection::Projection,
    },
    list::successor,
};

/// The maximum number of documents in a batch of an export. A batch also ends once it has [`limits::PAGE_BYTES`].
const BATCH_DOCUMENTS: usize = 256;

/// The batch of documents that follows the id `after`, and the id of its last one. `now_ms` is the current log time.
///
/// Errors: `NotFound` for the collection; `PermissionDenied`.
pub fn export(view: &View, actor: &Actor, name: &str, after: &str, now_ms: u64) -> Result<(Vec<DocumentCopy>, String)> {
    let (collection, _) = access::open_for(view, actor, &actor.full_name(name)?, Permission::Admin)?;
    let mut copies = Vec::new();
    let mut last = String::new();
    let mut bytes = 0;
    for (key, record) in view.records(collection.documents(), &successor(after.as_bytes()), None, BATCH_DOCUMENTS)? {
        let document = collection.decode(view, &key, &record)?.into_response(&record, &Projection::default());
        let ttl_ms = record.expires_at_ms.map_or(0, |at_ms| at_ms.saturating_sub(now_ms).max(1));
        bytes += document.json.len();
        last = document.id;
        copies.push(DocumentCopy { json: document.json, owner: document.owner, ttl_ms });
        if bytes >= limits::PAGE_BYTES {
            break;
        }
    }
    Ok((copies, last))
}

/// Inserts copies, all or none. `None` if there are none.
///
/// Errors: `InvalidArgument`; `NotFound` for the collection; `PermissionDenied`; `AlreadyExists`; `Refused` during a migration.
pub fn import(view: &View, actor: &Actor, name: &str, copies: &[DocumentCopy]) -> Result<Option<Write>> {
    check::check_count("documents", copies.len(), limits::CHANGES)?;
    let admin_guard = access::check(view, actor, &actor.full_name(name)?, Permission::Admin)?;
    let mut target = Target::open(view, actor, name)?;
    target.guards.extend(admin_guard);
    target.collection.check_not_migrating()?;
    for DocumentCopy { json, owner, ttl_ms } in copies {
        check::check_name("owner", owner, limits::KEY_BYTES)?;
        check::check_range("ttl_ms", *ttl_ms, 0..=limits::TTL_MAX_MS)?;
        let (id, text) = split_id(json)?;
        let id = id.ok_or_else(|| Error::invalid(ID, "", "is required"))?;
        target.insert_copy(view, &id, &text, owner, Some(*ttl_ms).filter(|ttl_ms| *ttl_ms > 0))?;
    }
    Ok(target.write())
}
