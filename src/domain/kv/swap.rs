//! Swaps the names of two namespaces in one transaction, for example to replace a namespace with a restored one.
//!
//! The record of a namespace holds its scopes, settings and indexes. So only the two records are exchanged, and no
//! value is written. Concurrent writes to either namespace fail their guards and are retried. Watchers of either name
//! are notified that they missed changes, and must resync with the new content ([`watch`](super::watch)).

use meshstore_api::{Error, Result};
use meshstore_core::View;

use super::{
    index::build,
    namespace::{Namespace, check_name},
};
use crate::Write;

/// Swaps two namespaces. Errors: `InvalidArgument` if both names are the same; `NotFound` if one of them has no record.
pub fn swap(view: &View, name: &str, other: &str) -> Result<Write> {
    if check_name(name)? == check_name(other)? {
        return Err(Error::invalid("other", other, "must be another namespace"));
    }
    let first = Namespace::require(view, name)?;
    let second = Namespace::require(view, other)?;
    let guards = vec![first.guard(), second.guard()];
    let mut operations = vec![];
    for namespace in [first.renamed(second.name()), second.renamed(first.name())] {
        operations.push(namespace.put());
        operations.extend(build::rename_progress(view, &namespace)?);
    }
    Ok(Write::guarded(guards, operations))
}
