//! Writes. A transaction is evaluated on a view, and becomes plain puts and deletes that are guarded by all that it read.
//!
//! The core's own compares cannot express etcd's: ranges, leases, and nested transactions. As in etcd, all compares, nested ones
//! too, see the state before the transaction, and each operation sees those before it.

mod check;

use std::cmp::Ordering;

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    model::{OperationResult, Outcome, transaction::Operation},
};
use meshstore_core::{
    View,
    constants::{DELETES, REPLACED_BYTES},
};
use meshstore_domain::{Write, kv::raw::Raw, large_deletion, lease};

pub use self::check::{check, check_put, operations, writes};
use crate::{
    NAMESPACE,
    errors::{KEY_NOT_FOUND, NO_SPACE},
    history::{self, History},
    keys::{self, Keys, Span},
    range::{self, ResponseBudget},
    wire::{
        Compare, DeleteRangeRequest, DeleteRangeResponse, KeyValue, PutRequest, PutResponse, ResponseHeader,
        ResponseOp, TxnRequest, TxnResponse,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request,
        response_op::Response,
    },
};

/// Placeholder for the transaction's own revision until that is known. It compares as later than all others, as the real one will.
const OWN_REVISION: i64 = i64::MAX;

/// A transaction while it is evaluated.
struct Evaluator<'a> {
    keys: Keys<'a>,
    history: &'a dyn History,
    namespace: &'a Raw,
    principal: &'a str,
    operations: Vec<Operation>,
    deleted_keys: usize,
    deleted_bytes: usize,
    budget: &'a mut ResponseBudget,
    /// The first error of a range request. It is deferred, because etcd reports errors of puts first.
    range_error: Option<Error>,
}

/// Evaluates a checked transaction. Returns its write, if it changes something, and its response, which [`finish`] must complete.
///
/// Errors: etcd's; `NotFound` for a lease; `Refused` if it reads, deletes or attaches too much.
pub fn decide(
    view: &View,
    history: &dyn History,
    principal: &str,
    txn: &TxnRequest,
    budget: &mut ResponseBudget,
) -> Result<(Option<Write>, TxnResponse)> {
    let namespace = Raw::open(view, NAMESPACE)?;
    let mut evaluator = Evaluator {
        keys: Keys::in_scope(view, Some(namespace.scope())),
        history,
        namespace: &namespace,
        principal,
        operations: Vec::new(),
        deleted_keys: 0,
        deleted_bytes: 0,
        budget,
        range_error: None,
    };
    let mut choices = Vec::new();
    evaluator.choose_branches(txn, &mut choices)?;
    let response = evaluator.execute_branch(txn, &mut choices.into_iter())?;
    let Evaluator { keys, operations, range_error, .. } = evaluator;
    if let Some(error) = range_error {
        return Err(error);
    }
    if operations.is_empty() {
        return Ok((None, response));
    }
    let mut write = namespace.write(view, keys.into_guards(), operations)?.if_full(NO_SPACE.into());
    history::ensure_started(&mut write, view, &namespace)?;
    Ok((Some(write), response))
}

/// A blind write: a put that does not depend on the key's present state, so that puts of one key never race. [`replaced`] reads its
/// outcome. Errors: `NotFound` for a lease; `Refused` if the lease is full.
pub fn overwrite(view: &View, principal: &str, put: &PutRequest) -> Result<Write> {
    let namespace = Raw::open(view, NAMESPACE)?;
    let before = put.prev_kv.then(|| Operation::Get { key: namespace.scope().key(&put.key) });
    let put = namespace.put(&put.key, put.value.clone(), principal, put.lease.cast_unsigned());
    let mut write = namespace.write(view, Vec::new(), before.into_iter().chain([put]).collect())?;
    history::ensure_started(&mut write, view, &namespace)?;
    Ok(write.if_full(NO_SPACE.into()))
}

/// The previous key-value that the write of [`overwrite`] replaced, if it was requested. `view` is used only to report
/// faults.
pub fn replaced(view: &View, outcome: Option<&Outcome>) -> Result<Option<KeyValue>> {
    let Some(Outcome::Applied { results, .. }) = outcome else { return Ok(None) };
    let found = results.windows(2).find_map(|results| match results {
        [OperationResult::Record(Some(record)), OperationResult::Put { key, .. }] => {
            Some(keys::decode(view, key, record))
        }
        _ => None,
    });
    found.transpose()
}

/// Completes the response of a transaction with its revision.
pub fn finish(response: &mut TxnResponse, header: ResponseHeader) {
    set_revision(response, header.revision);
    response.header = Some(header);
}

fn set_revision(response: &mut TxnResponse, revision: i64) {
    let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
    response.header = Some(ResponseHeader::default());
    for part in response.responses.iter_mut().filter_map(|part| part.response.as_mut()) {
        match part {
            Response::ResponseRange(range) => {
                range.header = header;
                let revisions =
                    range.kvs.iter_mut().flat_map(|found| [&mut found.create_revision, &mut found.mod_revision]);
                revisions.filter(|field| **field == OWN_REVISION).for_each(|field| *field = revision);
            }
            Response::ResponsePut(put) => put.header = header,
            Response::ResponseDeleteRange(delete) => delete.header = header,
            Response::ResponseTxn(nested) => set_revision(nested, revision),
        }
    }
}

impl Evaluator<'_> {
    /// Evaluates the compares of a transaction and of those nested in its chosen branch, in the order in which they run.
    fn choose_branches(&mut self, txn: &TxnRequest, choices: &mut Vec<bool>) -> Result<()> {
        let mut succeeded = true;
        for compare in &txn.compare {
            succeeded = succeeded && self.holds(compare)?;
        }
        choices.push(succeeded);
        let branch = if succeeded { &txn.success } else { &txn.failure };
        branch.iter().try_for_each(|operation| match &operation.request {
            Some(Request::RequestTxn(nested)) => self.choose_branches(nested, choices),
            _ => Ok(()),
        })
    }

    fn holds(&mut self, compare: &Compare) -> Result<bool> {
        // `None` while no key was found.
        let mut all_hold = None;
        self.keys.visit(&Span::new(&compare.key, &compare.range_end), |found| {
            all_hold = Some(all_hold != Some(false) && compare_holds(compare, &found.decode()?));
            Ok(())
        })?;
        // For a missing key, version, revisions and lease compare as 0, and a compare of the value fails.
        Ok(all_hold.unwrap_or_else(|| {
            compare.target() != CompareTarget::Value && compare_holds(compare, &KeyValue::default())
        }))
    }

    fn execute_branch(&mut self, txn: &TxnRequest, choices: &mut impl Iterator<Item = bool>) -> Result<TxnResponse> {
        let succeeded = choices.next().unwrap_or_default();
        let branch = if succeeded { &txn.success } else { &txn.failure };
        let mut responses = Vec::with_capacity(branch.len());
        for request in branch.iter().filter_map(|operation| operation.request.as_ref()) {
            let response = match request {
                Request::RequestRange(request) => {
                    let read = range::read(&mut self.keys, self.history, request, self.budget);
                    Response::ResponseRange(read.unwrap_or_else(|error| {
                        self.range_error.get_or_insert(error);
                        Default::default()
                    }))
                }
                Request::RequestPut(put) => Response::ResponsePut(self.put(put)?),
                Request::RequestDeleteRange(delete) => Response::ResponseDeleteRange(self.delete(delete)?),
                Request::RequestTxn(nested) => Response::ResponseTxn(self.execute_branch(nested, choices)?),
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse { header: None, succeeded, responses })
    }

    fn put(&mut self, put: &PutRequest) -> Result<PutResponse> {
        let guard_count = self.keys.guards.len();
        let before = self.keys.get(&put.key)?;
        let needs_previous = put.ignore_value || put.ignore_lease;
        if !needs_previous && !put.prev_kv {
            // A blind write: the previous state matters only to a later read of the key, which adds its own guard.
            self.keys.guards.truncate(guard_count);
        }
        if needs_previous && before.is_none() {
            return Err(KEY_NOT_FOUND.into());
        }
        if put.lease != 0 {
            lease::check_exists(self.keys.view, put.lease.cast_unsigned())?;
        }
        let old = before.clone().unwrap_or(KeyValue { create_revision: OWN_REVISION, ..KeyValue::default() });
        let new = KeyValue {
            key: put.key.clone(),
            create_revision: old.create_revision,
            mod_revision: OWN_REVISION,
            version: old.version + 1,
            value: if put.ignore_value { old.value } else { put.value.clone() },
            lease: if put.ignore_lease { old.lease } else { put.lease },
        };
        self.operations.push(self.namespace.put(
            &new.key,
            new.value.clone(),
            self.principal,
            new.lease.cast_unsigned(),
        ));
        self.keys.overlay.insert(put.key.clone(), Some(new));
        let prev_kv = before.filter(|_| put.prev_kv);
        prev_kv.iter().try_for_each(|before| self.budget.reserve(before))?;
        Ok(PutResponse { header: None, prev_kv })
    }

    fn delete(&mut self, delete: &DeleteRangeRequest) -> Result<DeleteRangeResponse> {
        let mut response = DeleteRangeResponse::default();
        let mut names = Vec::new();
        let mut name_bytes = 0;
        // Per-key deletes are preferred, because the audit trail counts them, but they must fit into the log entry.
        let can_delete_singly = |keys: usize, bytes: usize| keys <= DELETES && bytes <= limits::PAGE_BYTES;
        let span = Span::new(&delete.key, &delete.range_end);
        self.keys.visit(&span, |found| {
            self.deleted_keys += 1;
            self.deleted_bytes += found.stored_bytes();
            large_deletion::check_size(self.deleted_keys, self.deleted_bytes)?;
            name_bytes += found.key().len();
            if names.is_empty() || can_delete_singly(self.deleted_keys, name_bytes) {
                // Copy the key: as a slice, it would keep a whole block in memory.
                names.push(Bytes::copy_from_slice(&found.key()));
            }
            response.deleted += 1;
            if delete.prev_kv {
                let before = found.decode()?;
                self.budget.reserve(&before)?;
                response.prev_kvs.push(before);
            }
            Ok(())
        })?;
        // Each key may have attributes, which are deleted with it.
        let is_large = self.deleted_keys > DELETES / 2 || self.deleted_bytes > REPLACED_BYTES / 2;
        if is_large {
            self.operations.push(large_deletion::RAISE_LIMITS);
        }
        let scope = self.namespace.scope();
        match &span {
            Span::Many { start, end } if !can_delete_singly(self.deleted_keys, name_bytes) => {
                let end = keys::stored_end(scope, end.as_deref());
                self.operations.push(Operation::DeleteRange { start: scope.key(start), end });
                self.keys.delete_all(span);
            }
            _ => {
                self.operations.extend(names.iter().map(|name| Operation::Delete { key: scope.key(name) }));
                self.keys.overlay.extend(names.into_iter().map(|name| (name, None)));
            }
        }
        Ok(response)
    }
}

/// Evaluates a compare on one key. An operand of another kind than the target counts as 0 or empty.
fn compare_holds(compare: &Compare, found: &KeyValue) -> bool {
    let ordering = match (compare.target(), &compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(to))) => found.version.cmp(to),
        (CompareTarget::Version, _) => found.version.cmp(&0),
        (CompareTarget::Create, Some(TargetUnion::CreateRevision(to))) => found.create_revision.cmp(to),
        (CompareTarget::Create, _) => found.create_revision.cmp(&0),
        (CompareTarget::Mod, Some(TargetUnion::ModRevision(to))) => found.mod_revision.cmp(to),
        (CompareTarget::Mod, _) => found.mod_revision.cmp(&0),
        (CompareTarget::Value, Some(TargetUnion::Value(to))) => found.value.cmp(to),
        (CompareTarget::Value, _) => found.value.len().cmp(&0),
        (CompareTarget::Lease, Some(TargetUnion::Lease(to))) => found.lease.cmp(to),
        (CompareTarget::Lease, _) => found.lease.cmp(&0),
    };
    match compare.result() {
        CompareResult::Equal => ordering == Ordering::Equal,
        CompareResult::NotEqual => ordering != Ordering::Equal,
        CompareResult::Greater => ordering == Ordering::Greater,
        CompareResult::Less => ordering == Ordering::Less,
    }
}
