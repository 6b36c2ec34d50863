//! Calls that are part of an open transaction. They name it in a header.
//!
//! It is a header and not a field of each request, because it is the same for all calls, and because a node that forwards calls
//! does not decode them. Its name does not begin with `x-meshstore-`, since such headers are removed when a call is forwarded.
//! `proto/` declares which calls may be part of a transaction. Any other call with the header is refused, never executed outside
//! of the transaction.

use http::HeaderName;
use meshstore_api::{Error, Result, model::isolation};
use tonic::Status;

use super::request::Head;
use crate::execution::transactions::Transactions;

/// The header. A call with it is forwarded to the leader even if it only reads.
pub(crate) static TRANSACTION: HeaderName = HeaderName::from_static(isolation::TRANSACTION);

/// The transaction of a call.
#[derive(Clone)]
pub(crate) struct TransactionRef {
    pub(super) id: String,
    pub(super) transactions: Transactions,
}

/// A write within a transaction. If it is refused, the transaction must be notified.
#[derive(Clone)]
pub(crate) struct TransactionWrite {
    transaction: TransactionRef,
    method: &'static str,
}

/// Finds the transaction of a call. Returns the write that the call makes in it, if any.
///
/// Errors: the call cannot be part of a transaction; the header is malformed.
pub(crate) fn join(transactions: &Transactions, head: &mut Head) -> Result<Option<TransactionWrite>> {
    let Some(header) = head.headers.get(&TRANSACTION) else { return Ok(None) };
    let Some(method) = head.rpc.method.filter(|method| method.is_transactional) else {
        return Err(Error::Refused(format!("{} cannot be part of a transaction", short_name(head.path()))));
    };
    let id = header.to_str().map_err(|_| Error::invalid("transaction", "", "must be text"))?.to_owned();
    let transaction = head.transaction.insert(TransactionRef { id, transactions: transactions.clone() });
    let write = || TransactionWrite { transaction: transaction.clone(), method: short_name(method.path) };
    Ok(head.rpc.may_write().then(write))
}

impl TransactionWrite {
    pub(crate) fn report_refusal(self, status: &Status) {
        let TransactionRef { id, transactions } = self.transaction;
        transactions.refused(&id, self.method, &Error::from(status.clone()));
    }
}

fn short_name(path: &str) -> &str {
    path.trim_start_matches("/meshstore.v1.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::middleware::request::Origin;

    #[test]
    fn a_call_that_cannot_be_in_a_transaction_is_refused_by_name() {
        let check = |path: &str, id: Option<&str>| {
            let mut head = Head::new(&format!("/meshstore.v1.{path}"), Origin::default());
            head.headers.extend(id.map(|id| (TRANSACTION.clone(), id.parse().unwrap())));
            join(&Transactions::default(), &mut head).map(|_| head.transaction.map(|transaction| transaction.id))
        };
        assert_eq!(check("Mesh/Transact", None), Ok(None));
        assert_eq!(check("Mesh/PutState", Some("tx-1")), Ok(Some("tx-1".into())));
        for path in ["Storage/Clear", "Storage/Commit", "Cluster/Status", "Mesh/StoreLargeMessage"] {
            let refused = Error::Refused(format!("{path} cannot be part of a transaction"));
            assert_eq!(check(path, Some("tx-1")), Err(refused));
        }
    }
}
