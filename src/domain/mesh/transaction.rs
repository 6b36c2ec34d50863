//! Transactions over several tables of mesh storage.
//!
//! Each change is built by the module of its table, as if it were the only one. This module only combines them, so that all
//! take effect at one revision.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key,
        consensus_log::EntryId,
        mesh::{Change, Condition, Extent, Listed, RecordId, Transaction},
        transaction::{Compare, NumberField, Operation, Relation},
    },
};
use meshstore_core::constants::UNCHANGED_KEYS;

use super::{config, message, node_state, route, state};
use crate::{Write, check::check_count, consensus_log, lease::Attachments};

/// Max records in all the lists that a transaction requires to be unchanged.
const MAX_LISTED_RECORDS: u64 = 100_000;

/// Makes all changes if all preconditions hold and all given lists are unchanged. Errors: `InvalidArgument` with the location of
/// the mistake.
pub fn write(transaction: Transaction) -> Result<Write> {
    let Transaction { preconditions, unchanged, changes } = transaction;
    check_count("preconditions", preconditions.len() + unchanged.len(), limits::COMPARES)?;
    check_count("changes", changes.len(), limits::CHANGES)?;
    // For lists longer than `UNCHANGED_KEYS` the core does not check each record, so they do not count here.
    let examined = unchanged.iter().map(|(_, listed)| listed.count).filter(|count| *count <= UNCHANGED_KEYS);
    let listed: u64 = examined.sum();
    if listed > MAX_LISTED_RECORDS {
        let rule = format!(
            "must have at most {MAX_LISTED_RECORDS} records in all its lists, because each is checked at the commit"
        );
        return Err(Error::invalid("unchanged", listed.to_string(), rule));
    }
    let compare = |(index, (record, condition)): (usize, (RecordId, Condition))| {
        compare(&record, condition).map_err(|error| locate_error("preconditions", index, error))
    };
    let mut compares = preconditions.into_iter().enumerate().map(compare).collect::<Result<Vec<_>>>()?;
    for (index, (extent, listed)) in unchanged.into_iter().enumerate() {
        compares.push(list_unchanged(&extent, listed).map_err(|error| locate_error("unchanged", index, error))?);
    }
    let mut written = BTreeSet::new();
    let mut attached = Attachments::default();
    let mut chosen_ids = BTreeSet::new();
    let mut operations = Vec::with_capacity(changes.len());
    for (index, change) in changes.into_iter().enumerate() {
        let prepared = change_to_write(change).map_err(|error| locate_error("changes", index, error))?;
        attached.join(prepared.attached);
        chosen_ids.extend(prepared.chosen_ids);
        compares.extend(prepared.transaction.compares);
        for operation in prepared.transaction.then {
            if let Operation::Put { key, .. } | Operation::Delete { key } = &operation
                && !written.insert(key.clone())
            {
                let rule = "must not change a record that an earlier change has changed";
                return Err(Error::invalid(format!("changes[{index}]"), "", rule));
            }
            operations.push(operation);
        }
    }
    check_count("preconditions", compares.len(), limits::COMPARES)?;
    Ok(Write { attached, chosen_ids, ..Write::compared(compares, operations) })
}

fn key(record: &RecordId) -> Result<Key> {
    match record {
        RecordId::Message(id) => message::key(id),
        RecordId::State(key) => state::key(key),
        RecordId::NodeState(node_id) => node_state::key(node_id),
        RecordId::Route(destination) => route::key(destination),
        RecordId::Config(key) => config::key(key),
        RecordId::LogEntry(EntryId { group, index, term }) => consensus_log::entry_key(group, *index, *term),
    }
}

fn compare(record: &RecordId, condition: Condition) -> Result<Compare> {
    let key = key(record)?;
    Ok(match condition {
        Condition::Exists => Compare::Exists { key, exists: true },
        Condition::Missing => Compare::Exists { key, exists: false },
        Condition::Version(to) => Compare::Number { key, field: NumberField::Version, relation: Relation::Equal, to },
        Condition::ModRevision(revision) => Compare::written_at(key, revision),
    })
}

/// The compare that a list is as the caller read it: it has the same number of records, and none was written since.
fn list_unchanged(extent: &Extent, Listed { count, since_revision: since }: Listed) -> Result<Compare> {
    let (start, end) = match extent {
        Extent::State(prefix) => state::TABLE.extent(prefix)?,
        Extent::NodeStates => node_state::TABLE.extent("")?,
        Extent::Routes(prefix) => route::TABLE.extent(prefix)?,
        Extent::Config(prefix) => config::TABLE.extent(prefix)?,
        Extent::LogEntries(group, indexes) => consensus_log::extent(group, (*indexes).into())?,
        // Lists of messages follow an index, whose entries do not say when their records were written. So no message at all may
        // have changed.
        Extent::Messages => return Ok(Compare::unchanged_since(message::TABLE.scope(), since)),
    };
    Ok(Compare::Unchanged { start, end, count, since })
}

fn change_to_write(change: Change) -> Result<Write> {
    Ok(match change {
        Change::StoreMessage(message) => message::store(message)?,
        Change::PutState { key, value } => state::put(&key, value)?,
        Change::SaveNodeState { node_id, state_json } => node_state::save(&node_id, state_json)?,
        Change::SaveRoute { destination, route_json } => route::save(&destination, route_json)?,
        Change::SaveConfig { key, value_json } => config::save(&key, value_json)?,
        Change::AppendEntry { group, entry } => consensus_log::append(&group, entry)?,
        Change::Delete(record) => Write::always(vec![Operation::Delete { key: key(&record)? }]),
        Change::Attached { change, .. }
            if matches!(*change, Change::AppendEntry { .. } | Change::Delete(_) | Change::Attached { .. }) =>
        {
            return Err(Error::invalid("lease", "", "cannot be used for log entries and deletions"));
        }
        Change::Attached { lease, change } => change_to_write(*change)?.attached_to(lease)?,
    })
}

/// Adds to an error the position of the item that caused it.
pub(super) fn locate_error(list: &str, index: usize, error: Error) -> Error {
    match error {
        Error::InvalidArgument { field, value, rule } => {
            Error::InvalidArgument { field: format!("{list}[{index}].{field}"), value, rule }
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(transaction: Transaction) -> (String, String) {
        match write(transaction) {
            Err(Error::InvalidArgument { field, rule, .. }) => (field, rule),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_transaction_concatenates_the_operations_of_its_changes() {
        let state = |key: &str| RecordId::State(key.into());
        let prepared = write(
            Transaction::default()
                .require(state("a"), Condition::Version(3))
                .require(RecordId::Route("r".into()), Condition::Missing)
                .put_state("a", "1")
                .delete(state("b"))
                .change(Change::SaveRoute { destination: "r".into(), route_json: "{}".into() }),
        )
        .unwrap();
        let mut expected = state::put("a", "1".into()).unwrap().transaction.then;
        expected.push(Operation::Delete { key: state::key("b").unwrap() });
        expected.extend(route::save("r", "{}".into()).unwrap().transaction.then);
        assert_eq!(prepared.transaction.then, expected);
        assert_eq!(prepared.transaction.otherwise, []);
        assert_eq!(
            prepared.transaction.compares,
            [
                Compare::Number {
                    key: state::key("a").unwrap(),
                    field: NumberField::Version,
                    relation: Relation::Equal,
                    to: 3
                },
                Compare::Exists { key: route::key("r").unwrap(), exists: false },
            ]
        );
    }

    #[test]
    fn an_invalid_transaction_is_refused_with_the_location_of_the_error() {
        let one = || Transaction::default().put_state("a", "1");
        assert_eq!(refused(one().put_state("", "")).0, "changes[1].key");
        assert_eq!(
            refused(one().require(RecordId::NodeState(String::new()), Condition::Exists)).0,
            "preconditions[0].node_id"
        );
        let (field, rule) = refused(one().delete(RecordId::State("a".into())));
        assert_eq!((field.as_str(), rule.starts_with("must not change a record")), ("changes[1]", true));
        let many = (0..=limits::CHANGES).fold(Transaction::default(), |many, n| many.put_state(n.to_string(), ""));
        assert_eq!(refused(many).0, "changes");
    }
}
