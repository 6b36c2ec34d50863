//! Checks of names, sizes and counts that all layers share.

use std::ops::RangeInclusive;

use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{Record, mesh::Stored},
};

/// Retry delay in milliseconds when storage is full. Somebody has to delete something first, so it is longer than any call may
/// wait.
pub(super) const FULL_RETRY_AFTER_MS: u64 = limits::DEADLINE_MAX_MS;

/// Checks that a name has 1 to `max` bytes. Errors: `InvalidArgument` naming `field`.
pub(super) fn check_name(field: &str, name: &str, max: usize) -> Result<()> {
    match name.len() {
        0 => Err(Error::invalid(field, "", "must not be empty")),
        length if length > max => Err(too_long(field, name, length, max)),
        _ => Ok(()),
    }
}

/// Checks that a list has at most `max` items. Errors: `InvalidArgument` naming `field`.
pub(super) fn check_count(field: &str, count: usize, max: usize) -> Result<()> {
    if count <= max { Ok(()) } else { Err(Error::invalid(field, format!("{count} items"), format!("at most {max}"))) }
}

/// Checks that a list has 1 to `max` items. Errors: `InvalidArgument` naming `field`.
pub(super) fn check_nonempty_count(field: &str, count: usize, max: usize) -> Result<()> {
    if count == 0 {
        Err(Error::invalid(field, "", "there must be at least one"))
    } else {
        check_count(field, count, max)
    }
}

/// Checks that a number is within bounds. Errors: `InvalidArgument` naming `field`.
pub(super) fn check_range(field: &str, number: u64, bounds: RangeInclusive<u64>) -> Result<()> {
    if bounds.contains(&number) {
        return Ok(());
    }
    Err(Error::invalid(field, number.to_string(), format!("must be from {} to {}", bounds.start(), bounds.end())))
}

/// Checks that a number, if it is given, is not below `min`. Errors: `InvalidArgument` naming `field`.
pub(super) fn check_at_least(field: &str, number: Option<u64>, min: u64) -> Result<()> {
    match number {
        Some(number) if number < min => {
            Err(Error::invalid(field, number.to_string(), format!("must be at least {min}")))
        }
        _ => Ok(()),
    }
}

/// Checks the size of a value. Errors: `InvalidArgument` naming `field`.
pub(super) fn check_size(field: &str, bytes: usize) -> Result<()> {
    check_length(field, bytes, limits::VALUE_BYTES)
}

/// The error for a write that exceeds a capacity limit. `bounds` are the limits, each with its unit; 0 means unlimited.
/// `remedy` says what the caller can do.
pub(super) fn full(container: &str, bounds: [(u64, &str); 2], remedy: &str) -> Error {
    let bounds = bounds.iter().filter(|(max, _)| *max > 0).map(|(max, unit)| format!("{max} {unit}"));
    let bounds = bounds.collect::<Vec<_>>().join(" and ");
    let reason = format!("storage capacity exceeded: {container} holds at most {bounds}; {remedy}");
    Error::ResourceExhausted { cause: Cause::Quota, reason, retry_after_ms: FULL_RETRY_AFTER_MS }
}

/// Checks the lifetime of a grant; 0 means until it is revoked. Errors: `InvalidArgument`.
pub(super) fn check_ttl(ttl_ms: u64) -> Result<()> {
    if ttl_ms > limits::LEASE_TTL_MAX_MS || (1..limits::LEASE_TTL_MIN_MS).contains(&ttl_ms) {
        let rule = format!("must be 0, or {} to {}", limits::LEASE_TTL_MIN_MS, limits::LEASE_TTL_MAX_MS);
        return Err(Error::invalid("ttl_ms", ttl_ms.to_string(), rule));
    }
    Ok(())
}

/// Checks that a text or value has at most `max` bytes. Errors: `InvalidArgument` naming `field`.
pub(super) fn check_length(field: &str, bytes: usize, max: usize) -> Result<()> {
    if bytes > max { Err(too_long(field, "", bytes, max)) } else { Ok(()) }
}

fn too_long(field: &str, value: &str, bytes: usize, max: usize) -> Error {
    Error::invalid(field, value, format!("must be at most {max} bytes long, is {bytes}"))
}

/// A value with the metadata of its record.
pub(super) fn stored<T>(record: &Record, value: T) -> Stored<T> {
    Stored {
        value,
        created_at_ms: record.created_at_ms,
        updated_at_ms: record.updated_at_ms,
        create_revision: record.create_revision,
        mod_revision: record.mod_revision,
        version: record.version,
    }
}
