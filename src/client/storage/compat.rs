//! Deprecated functions of the storage contract. Each forwards to its replacement.

use meshstore_api::Result;

use super::{
    Condition, Saved, Storage,
    transfer::{Difference, Failure, IfExists, Imported, OnProgress, compare_namespaces, copy_namespace},
};
use crate::Kv;

/// Compares the values of two namespaces.
#[deprecated(note = "use `compare_namespaces`")]
pub async fn compare(from: (&dyn Storage, &str), to: (&dyn Storage, &str)) -> Result<Difference> {
    compare_namespaces(from.0, from.1, to.0, to.1).await
}

/// Copies all values of a namespace into another.
#[deprecated(note = "use `copy_namespace`")]
pub async fn copy(
    from: (&dyn Storage, &str),
    to: (&dyn Storage, &str),
    if_exists: IfExists,
    progress: OnProgress<'_>,
) -> Result<Imported, Failure> {
    copy_namespace(from.0, from.1, to.0, to.1, if_exists, progress).await
}

impl Kv {
    /// Restores a value as it was at a revision, optionally under a condition.
    #[deprecated(note = "use `restore_version`")]
    pub async fn restore_as(&self, key: &str, (revision, condition): (u64, Option<Condition>)) -> Result<Saved> {
        self.restore_version(key, revision, condition).await
    }
}
