//! The checks of a transaction that need no data. As in etcd they cover both branches.

use std::collections::BTreeSet;

use bytes::Bytes;
use meshstore_api::{Error, Result, limits};

use crate::{
    errors::{DUPLICATE_KEY, EMPTY_KEY, KEY_NOT_FOUND, LEASE_PROVIDED, TOO_LARGE, TOO_MANY_OPERATIONS, VALUE_PROVIDED},
    keys::Span,
    range,
    wire::{
        Compare, PutRequest, RequestOp, TxnRequest,
        compare::{CompareResult, CompareTarget},
        request_op::Request,
    },
};

/// What a transaction may write, whichever branches are taken.
#[derive(Default)]
struct WriteSet<'r> {
    puts: BTreeSet<&'r Bytes>,
    deletes: Vec<Span>,
}

/// Validates a transaction. Errors: etcd's for a malformed request; `InvalidArgument` for an unknown kind of compare.
pub fn check(txn: &TxnRequest) -> Result<()> {
    check_operations(txn, limits::ETCD_OPERATIONS)?;
    write_set(txn).map(drop)
}

/// Validates a put. Errors: as for [`check`].
pub fn check_put(put: &PutRequest) -> Result<()> {
    let violations = [
        (put.key.is_empty(), EMPTY_KEY),
        (put.ignore_value && !put.value.is_empty(), VALUE_PROVIDED),
        (put.ignore_lease && put.lease != 0, LEASE_PROVIDED),
        (put.key.len() + put.value.len() > limits::ETCD_REQUEST_MAX_BYTES, TOO_LARGE),
    ];
    if let Some((_, error)) = violations.into_iter().find(|(is_violated, _)| *is_violated) {
        return Err(error.into());
    }
    Ok(())
}

/// The operations of both branches that are not transactions themselves.
pub fn operations(txn: &TxnRequest) -> Vec<&Request> {
    let all = txn.success.iter().chain(&txn.failure).filter_map(|operation| operation.request.as_ref());
    all.flat_map(|request| if let Request::RequestTxn(nested) = request { operations(nested) } else { vec![request] })
        .collect()
}

/// Whether some branch writes.
pub fn writes(txn: &TxnRequest) -> bool {
    operations(txn).iter().any(|request| !matches!(request, Request::RequestRange(_)))
}

fn check_operations(txn: &TxnRequest, max: usize) -> Result<()> {
    let count = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let remaining = max.checked_sub(count).ok_or(TOO_MANY_OPERATIONS)?;
    if txn.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(EMPTY_KEY.into());
    }
    for Compare { result, target, .. } in &txn.compare {
        let known = CompareResult::try_from(*result).and(CompareTarget::try_from(*target));
        known.map_err(|unknown| {
            Error::invalid("compare", unknown.0.to_string(), "must have a known result and target")
        })?;
    }
    txn.success.iter().chain(&txn.failure).try_for_each(|operation| match &operation.request {
        Some(Request::RequestRange(request)) => range::check(request),
        Some(Request::RequestPut(put)) => check_put(put),
        Some(Request::RequestDeleteRange(delete)) if delete.key.is_empty() => Err(EMPTY_KEY.into()),
        Some(Request::RequestDeleteRange(_)) => Ok(()),
        Some(Request::RequestTxn(nested)) => check_operations(nested, remaining),
        None => Err(KEY_NOT_FOUND.into()),
    })
}

/// The write set of both branches. Errors: [`DUPLICATE_KEY`] if a key could be put twice, or put and deleted.
fn write_set(txn: &TxnRequest) -> Result<WriteSet<'_>> {
    let mut union_set = branch_write_set(&txn.success)?;
    union_set.join(branch_write_set(&txn.failure)?);
    Ok(union_set)
}

fn branch_write_set(branch: &[RequestOp]) -> Result<WriteSet<'_>> {
    let mut before = WriteSet::default();
    for operation in branch {
        let current = match &operation.request {
            Some(Request::RequestPut(put)) => WriteSet { puts: [&put.key].into(), deletes: vec![] },
            Some(Request::RequestDeleteRange(delete)) => {
                WriteSet { puts: BTreeSet::new(), deletes: vec![Span::new(&delete.key, &delete.range_end)] }
            }
            Some(Request::RequestTxn(nested)) => write_set(nested)?,
            Some(Request::RequestRange(_)) | None => continue,
        };
        if !current.puts.is_disjoint(&before.puts)
            || current.deletes_a_put_of(&before)
            || before.deletes_a_put_of(&current)
        {
            return Err(DUPLICATE_KEY.into());
        }
        before.join(current);
    }
    Ok(before)
}

impl WriteSet<'_> {
    fn join(&mut self, other: Self) {
        self.puts.extend(other.puts);
        self.deletes.extend(other.deletes);
    }

    fn deletes_a_put_of(&self, other: &Self) -> bool {
        self.deletes.iter().any(|span| {
            let (Span::One(first) | Span::Many { start: first, .. }) = span;
            other.puts.range::<Bytes, _>(first..).next().is_some_and(|key| span.contains(key))
        })
    }
}
