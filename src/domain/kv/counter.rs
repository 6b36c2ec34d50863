//! Counters: values that are numbers, to which callers add atomically.

use meshstore_api::{
    Error, Result,
    model::{
        OperationResult, Outcome,
        kv::Value,
        transaction::{Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};

use super::{
    StoredValue, check_key, display_name, encode,
    expiry::{Expiry, check_ttl},
    index,
    namespace::{Creation, for_writing},
    text, unchanged,
};
use crate::{
    Write, json,
    list::successor,
    query::number::{Number, Spelling},
};

/// Maximum length of a sum as JSON. It must fit in the outcome that a session caches.
const MAX_SUM_BYTES: usize = 1_024;

/// A request to add to a number.
#[derive(Clone, Copy, Debug)]
pub struct Increment<'a> {
    /// The namespace of the value.
    pub namespace: &'a str,
    /// Its key.
    pub key: &'a str,
    /// The number to add, as JSON.
    pub by: &'a str,
    /// The time to live if the value is created, in milliseconds; 0 means no expiry.
    pub ttl_ms: u64,
}

/// Adds to a number; a missing value counts as 0. The value keeps its lease, and the time at which it expires.
///
/// Errors: `InvalidArgument`; `Refused` if the value is not a number, or the sum has too many digits.
pub fn increment(view: &View, principal: &str, request: &Increment<'_>) -> Result<Write> {
    let Increment { namespace, key: name, by: delta, ttl_ms } = *request;
    check_key(name)?;
    json::check("by", delta)?;
    let delta = Number::parse(delta).ok_or_else(|| Error::invalid("by", delta, "must be a number"))?;
    let ttl_ms = (ttl_ms > 0).then(|| check_ttl(ttl_ms)).transpose()?;
    let Creation { namespace, mut guards, mut operations } = for_writing(view, namespace)?;
    let key = namespace.value_key(name);
    let record = view.record(&key)?;
    guards.push(unchanged(&key, record.as_ref()));

    let refused =
        |reason| Error::Refused(format!("{} cannot be incremented: {reason}", display_name(namespace.name(), name)));
    let (before, expiry) = match &record {
        Some(record) => {
            let number = text(view, record)?.and_then(|text| Number::parse(std::str::from_utf8(&text).ok()?));
            (number.ok_or_else(|| refused("it is not a number"))?, Expiry::of(view, &key, record)?)
        }
        None => (delta.zero(), ttl_ms.map_or(Expiry::Never, Expiry::AfterCommit)),
    };
    let sum = before.plus(&delta).and_then(|sum| sum.rounded_like([&before, &delta]).to_json(Spelling::LikeOperands));
    let sum = Value::Json(
        sum.filter(|sum| sum.len() <= MAX_SUM_BYTES).ok_or_else(|| refused("the sum would have too many digits"))?,
    );

    let references = record.map(|record| record.references).unwrap_or_default();
    let put = Put { entries: index::entries(&namespace, &sum), references, ..Put::value(encode(sum, principal)) };
    // The transaction reads the sum, so that a retry gets the sum of the attempt that was applied.
    let read = Operation::Range { start: key.clone(), end: successor(key.as_bytes()).into(), limit: 1 };
    let write = match expiry {
        Expiry::Never => Operation::Put { key, put },
        Expiry::AfterCommit(ttl_ms) => Operation::Put { key, put: Put { ttl_ms: Some(ttl_ms), ..put } },
        Expiry::At(expires_at_ms) => Operation::PutUntil { key, put, expires_at_ms },
    };
    operations.extend([write, read]);
    Ok(Write::guarded(guards, operations).if_full(namespace.full()))
}

/// The sum that an [`increment`] has written, as JSON; `None` if the outcome no longer contains it.
pub fn sum(outcome: &Outcome) -> Option<String> {
    let Outcome::Applied { results, .. } = outcome else { return None };
    let (_, record) = results.iter().find_map(|result| match result {
        OperationResult::Records(records) => records.first(),
        _ => None,
    })?;
    let stored: StoredValue = codec::decode(Kind::StoredValue, &record.value).ok()?;
    String::from_utf8(stored.data.into()).ok()
}
