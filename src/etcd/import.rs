//! Imports keys from etcd with their revisions and versions, so that locks keep their holders and no client sees a revision go back.
//!
//! The store's revision jumps beyond the source's. The history of these keys is unknown, so everything before counts as compacted.

use std::collections::BTreeMap;

use meshstore_api::{
    Error, Result, limits,
    model::transaction::{Operation, Origin},
};
use meshstore_core::{View, constants::RAISED_REVISION, epoch};
use meshstore_domain::{Write, kv::raw::Raw};

use crate::{
    NAMESPACE,
    errors::{DUPLICATE_KEY, EMPTY_KEY, NO_SPACE, TOO_MANY_OPERATIONS},
    history,
    wire::{ImportRequest, KeyValue},
};

/// Builds the write for an import; `None` if the request has no keys and the store's revision is already high enough.
/// Errors: `InvalidArgument` for revisions or versions that etcd cannot have produced; others as for a put.
pub fn decide(view: &View, principal: &str, request: &ImportRequest) -> Result<Option<Write>> {
    let revision = request.revision.cast_unsigned();
    if revision >= RAISED_REVISION {
        let rule = format!("must be from 0 to {}", RAISED_REVISION - 1);
        return Err(Error::invalid("revision", request.revision.to_string(), rule));
    }
    if request.kvs.len() > limits::ETCD_OPERATIONS {
        return Err(TOO_MANY_OPERATIONS.into());
    }
    if request.kvs.is_empty() && revision <= view.revision() {
        return Ok(None);
    }
    let namespace = Raw::open(view, NAMESPACE)?;
    let mut origins = BTreeMap::new();
    let mut puts = Vec::new();
    for imported in &request.kvs {
        if origins.insert(namespace.scope().key(&imported.key), origin(imported, revision)?).is_some() {
            return Err(DUPLICATE_KEY.into());
        }
        puts.push(namespace.put(&imported.key, imported.value.clone(), principal, imported.lease.cast_unsigned()));
    }
    let mut write = namespace.write(view, Vec::new(), puts)?.if_full(NO_SPACE.into());
    for operation in &mut write.transaction.then {
        if let Operation::Put { key, put } = operation
            && let Some(origin) = origins.remove(key)
        {
            *operation = Operation::Import { key: key.clone(), put: std::mem::take(put), origin };
        }
    }
    write.transaction.then.insert(0, Operation::RaiseRevision { to: revision + 1 });
    if revision > view.revision() {
        write.transaction.then.push(epoch::record_import(view.revision()));
    }
    let history_limits = history::on_disk(view)?.map(|history| history.limits).unwrap_or_default();
    history::begin_in(&mut write, view, &namespace, history_limits, None)?;
    Ok(Some(write))
}

fn origin(imported: &KeyValue, source_revision: u64) -> Result<Origin> {
    if imported.key.is_empty() {
        return Err(EMPTY_KEY.into());
    }
    let origin = Origin {
        create_revision: imported.create_revision.cast_unsigned(),
        mod_revision: imported.mod_revision.cast_unsigned(),
        version: imported.version.cast_unsigned(),
    };
    if !origin.is_before(source_revision + 1) {
        let rule = format!("has revisions or a version that are impossible at revision {source_revision}");
        return Err(Error::invalid("key", String::from_utf8_lossy(&imported.key), rule));
    }
    Ok(origin)
}
