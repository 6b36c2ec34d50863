//! Makes an older version of a value the current one.
//!
//! The new version ends when the old one would have: it has the same lease, or the same time of expiry. A version that would be
//! gone by now is refused, since nothing would end it.

use meshstore_api::{
    Error, Result,
    model::{
        mesh::Condition,
        transaction::{Operation, Put},
    },
};
use meshstore_core::View;

use super::{
    display_name, encode, index, missing,
    namespace::Namespace,
    read, unchanged,
    write::{PreparedAttributes, check_condition, prepare_attributes},
};
use crate::{
    Write,
    lease::{self, Attachments},
};

/// A request to restore a value.
#[derive(Clone, Copy, Debug)]
pub struct Restore<'a> {
    /// The namespace of the value.
    pub namespace: &'a str,
    /// Its key.
    pub key: &'a str,
    /// The revision at which the version was current.
    pub revision: u64,
    /// A condition on the current value.
    pub condition: Option<Condition>,
}

/// Restores a value and its attributes. `now_ms` is the current log time.
///
/// Errors: `InvalidArgument`, also if that revision is no longer stored; `NotFound` if there was no value then;
/// `ConditionFailed`; `Refused` if the version's lease or time to live has ended.
pub fn restore(view: &View, principal: &str, request: &Restore<'_>, now_ms: u64) -> Result<Write> {
    let Restore { namespace, key: name, revision, condition } = *request;
    let (entry, version) = read::get_with_record(view, namespace, name, true, Some(revision))?;
    let namespace = Namespace::find(view, namespace)?.ok_or_else(|| missing(namespace, name))?;
    let key = namespace.value_key(name);
    let mut guards = vec![namespace.guard()];
    if condition.is_some() {
        let record = view.record(&key)?;
        check_condition(namespace.name(), name, condition, record.as_ref())?;
        guards.push(unchanged(&key, record.as_ref()));
    }

    let ended = |what: &str| {
        let value = display_name(namespace.name(), name);
        Error::Refused(format!(
            "{value} cannot be restored: {what} has ended; get the value as of revision {revision}, and set it again"
        ))
    };
    let ttl_ms = version.expires_at_ms.map(|at_ms| at_ms.saturating_sub(now_ms));
    if ttl_ms == Some(0) {
        return Err(ended("its time to live"));
    }
    let length = entry.value.len();
    let entries = index::entries(&namespace, &entry.value);
    let mut put = Put { entries, ttl_ms, ..Put::value(encode(entry.value, principal)) };
    let mut attached = Attachments::default();
    if let Some(id) = entry.metadata.lease {
        // A lease that was granted later is another one with the same id.
        if lease::find(view, id, now_ms)?.is_none_or(|lease| lease.create_revision > revision) {
            return Err(ended(&format!("its lease {id}")));
        }
        attached.attach(id, "value", length, &mut put)?;
    }

    let mut operations = vec![Operation::Put { key: key.clone(), put }];
    let attributes = entry.metadata.attributes.unwrap_or_else(|| "{}".into());
    let PreparedAttributes { had_attributes, guard, operation, .. } =
        prepare_attributes(view, &namespace, name, key, &attributes, false)?;
    guards.push(guard);
    if had_attributes || entry.metadata.attributes_revision > 0 {
        operations.push(operation);
    }
    Ok(Write { attached, ..Write::guarded(guards, operations).if_full(namespace.full()) })
}
