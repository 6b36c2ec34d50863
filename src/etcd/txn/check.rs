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
struct Written<'r> {
    puts: BTreeSet<&'r Bytes>,
    deletes: Vec<Span>,
}

/// Errors: etcd's for a malformed request; `InvalidArgument` for a key that is too long.
pub fn check(txn: &TxnRequest) -> Result<()> {
    check_parts(txn, limits::ETCD_OPERATIONS)?;
    written(txn).map(drop)
}

/// Errors: as for [`check`].
pub fn check_put(put: &PutRequest) -> Result<()> {
    let broken = [
        (put.key.is_empty(), EMPTY_KEY),
        (put.ignore_value && !put.value.is_empty(), VALUE_PROVIDED),
        (put.ignore_lease && put.lease != 0, LEASE_PROVIDED),
        (put.value.len() > limits::VALUE_BYTES, TOO_LARGE),
    ];
    if let Some((_, error)) = broken.into_iter().find(|(is_broken, _)| *is_broken) {
        return Err(error.into());
    }
    if put.key.len() > limits::KEY_BYTES {
        let rule = format!("must be at most {} bytes long, is {}", limits::KEY_BYTES, put.key.len());
        return Err(Error::invalid("key", String::from_utf8_lossy(&put.key), rule));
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

fn check_parts(txn: &TxnRequest, most: usize) -> Result<()> {
    let count = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let left = most.checked_sub(count).ok_or(TOO_MANY_OPERATIONS)?;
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
        Some(Request::RequestTxn(nested)) => check_parts(nested, left),
        None => Err(KEY_NOT_FOUND.into()),
    })
}

/// Errors: [`DUPLICATE_KEY`] if a key could be put twice, or put and deleted.
fn written(txn: &TxnRequest) -> Result<Written<'_>> {
    let mut either = written_by_branch(&txn.success)?;
    either.join(written_by_branch(&txn.failure)?);
    Ok(either)
}

fn written_by_branch(branch: &[RequestOp]) -> Result<Written<'_>> {
    let mut before = Written::default();
    for operation in branch {
        let own = match &operation.request {
            Some(Request::RequestPut(put)) => Written { puts: [&put.key].into(), deletes: vec![] },
            Some(Request::RequestDeleteRange(delete)) => {
                Written { puts: BTreeSet::new(), deletes: vec![Span::of(&delete.key, &delete.range_end)] }
            }
            Some(Request::RequestTxn(nested)) => written(nested)?,
            Some(Request::RequestRange(_)) | None => continue,
        };
        if !own.puts.is_disjoint(&before.puts) || own.deletes_a_put_of(&before) || before.deletes_a_put_of(&own) {
            return Err(DUPLICATE_KEY.into());
        }
        before.join(own);
    }
    Ok(before)
}

impl Written<'_> {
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
