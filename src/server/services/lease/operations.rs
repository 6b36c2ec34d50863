//! Grants leases and keeps them alive.

use meshstore_api::{
    Result,
    model::{OperationResult, Outcome, lease::Renewals},
};
use meshstore_domain::lease;

use crate::execution::{Caller, Core, Decision, DependsOn, change};

/// Grants a lease. `id` is the id that the caller requests, if any; otherwise one is generated from `random`. Returns
/// the revision and the id.
///
/// Errors: those of [`lease::create`] and of a write.
pub async fn grant<C: Core>(
    core: &C,
    caller: Caller,
    id: Option<u64>,
    random: impl Fn() -> u128,
    ttl_ms: u64,
) -> Result<(u64, u64)> {
    let principal = caller.principal.clone();
    let done = change(core, caller, DependsOn::View, |view| {
        let new_id = id.unwrap_or_else(|| lease::generate_id(random()));
        Ok(Decision { write: Some(lease::create(view, &principal, new_id, id.is_some(), ttl_ms)?), found: new_id })
    })
    .await?;
    // A retry returns the lease id from the attempt that was executed.
    let granted = match &done.outcome {
        Some(Outcome::Applied { results, .. }) => results.iter().find_map(|result| match result {
            OperationResult::Put { key, .. } => lease::id_of_key(key),
            _ => None,
        }),
        _ => None,
    };
    Ok((done.revision, granted.or(id).or(done.found).unwrap_or_default()))
}

/// Resets leases to their full time to live. Returns the revision, and which leases were renewed and which are missing. Errors:
/// those of [`lease::keep_alive`] and of a write.
pub async fn keep_alive<C: Core>(core: &C, caller: Caller, ids: &[u64]) -> Result<(u64, Renewals)> {
    let done = change(core, caller, DependsOn::Guards, |view| {
        let (write, renewal) = lease::keep_alive(view, ids)?;
        Ok(Decision { write: Some(write), found: renewal })
    })
    .await?;
    // `found` is missing only for a deduplicated retry, and keep-alives have no sequence number.
    Ok((done.revision, done.found.unwrap_or_default()))
}
