//! The released forms of [`operations`], which take tuples. Each forwards to the function of the same name there.

use meshstore_api::{
    Result,
    model::{
        ReadMode, ReadStamp,
        kv::{DeleteResult, Deletion, Namespace, NamespaceSettings, Set, SetResult, StorageStatus},
        mesh::Condition,
        query::SortField,
    },
};
use tokio::time::Instant;

use super::operations;
use crate::execution::{Caller, Core};

/// The mode of a read, its revision if one is given, and its deadline.
pub type Freshness = (ReadMode, Option<u64>, Instant);

/// Forwards to [`operations::set`].
#[deprecated(note = "use `services::kv::operations::set`")]
pub async fn set<C: Core>(
    core: &C,
    caller: Caller,
    namespace: &str,
    (sets, per_key): (Vec<Set>, bool),
) -> Result<(u64, Vec<SetResult>)> {
    operations::set(core, caller, namespace, sets, per_key).await
}

/// Forwards to [`operations::delete`].
#[deprecated(note = "use `services::kv::operations::delete`")]
pub async fn delete<C: Core>(
    core: &C,
    caller: Caller,
    namespace: &str,
    (deletions, per_key): (Vec<Deletion>, bool),
) -> Result<(u64, Vec<DeleteResult>)> {
    operations::delete(core, caller, namespace, deletions, per_key).await
}

/// Forwards to [`operations::set_attributes`].
#[deprecated(note = "use `services::kv::operations::set_attributes`")]
pub async fn set_attributes<C: Core>(
    core: &C,
    caller: Caller,
    (namespace, key): (&str, &str),
    attributes: &str,
    (merge, if_revision): (bool, Option<u64>),
) -> Result<u64> {
    operations::set_attributes(core, caller, namespace, key, attributes, merge, if_revision).await
}

/// Forwards to [`operations::restore`].
#[deprecated(note = "use `services::kv::operations::restore`")]
pub async fn restore<C: Core>(
    core: &C,
    caller: Caller,
    (namespace, key): (&str, &str),
    (as_of_revision, condition): (u64, Option<Condition>),
) -> Result<(u64, u64)> {
    operations::restore(core, caller, namespace, key, as_of_revision, condition)
        .await
        .map(|saved| (saved.revision, saved.version))
}

/// Forwards to [`operations::create_namespace`].
#[deprecated(note = "use `services::kv::operations::create_namespace`")]
pub async fn create_namespace<C: Core>(
    core: &C,
    caller: Caller,
    (name, metadata): (&str, &str),
    settings: NamespaceSettings,
) -> Result<u64> {
    operations::create_namespace(core, caller, name, metadata, settings).await
}

/// Forwards to [`operations::swap_namespaces`].
#[deprecated(note = "use `services::kv::operations::swap_namespaces`")]
pub async fn swap_namespaces<C: Core>(core: &C, caller: Caller, (name, other): (&str, &str)) -> Result<u64> {
    operations::swap_namespaces(core, caller, name, other).await
}

/// Forwards to [`operations::create_index`].
#[deprecated(note = "use `services::kv::operations::create_index`")]
pub async fn create_index<C: Core>(
    core: &C,
    caller: Caller,
    (namespace, name): (&str, &str),
    fields: Vec<SortField>,
) -> Result<u64> {
    operations::create_index(core, caller, namespace, name, fields).await
}

/// Forwards to [`operations::drop_index`].
#[deprecated(note = "use `services::kv::operations::drop_index`")]
pub async fn drop_index<C: Core>(core: &C, caller: Caller, (namespace, name): (&str, &str)) -> Result<u64> {
    operations::drop_index(core, caller, namespace, name).await
}

/// Forwards to [`operations::count`].
#[deprecated(note = "use `services::kv::operations::count`")]
pub async fn count<C: Core>(
    core: &C,
    namespace: &str,
    (mode, revision, deadline): Freshness,
) -> Result<(u64, ReadStamp)> {
    operations::count(core, namespace, operations::Freshness { mode, revision, deadline }).await
}

/// Forwards to [`operations::show_namespace`].
#[deprecated(note = "use `services::kv::operations::show_namespace`")]
pub async fn show_namespace<C: Core>(
    core: &C,
    name: &str,
    (mode, revision, deadline): Freshness,
) -> Result<(Namespace, ReadStamp)> {
    operations::show_namespace(core, name, operations::Freshness { mode, revision, deadline }).await
}

/// Forwards to [`operations::status`].
#[deprecated(note = "use `services::kv::operations::status`")]
pub async fn status<C: Core>(core: &C, (mode, revision, deadline): Freshness) -> Result<(StorageStatus, ReadStamp)> {
    operations::status(core, operations::Freshness { mode, revision, deadline }).await
}
