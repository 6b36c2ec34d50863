//! The roles of a caller's groups, in a header of a forwarded call.
//!
//! Nodes strip such headers from the requests of clients. This one has a checksum of its own.

use http::{HeaderMap, HeaderName, HeaderValue};
use meshstore_api::model::{Principal, identity::Roles};
use tonic::Status;

use super::checksum::damaged;

const ROLES: HeaderName = HeaderName::from_static("x-meshstore-roles");

/// An extension of forwarded calls whose callers have roles.
#[derive(Clone)]
pub(crate) struct ForwardedRoles(pub(crate) Roles);

pub(super) fn put(headers: &mut HeaderMap, principal: &str, roles: Roles) {
    if !roles.is_empty() {
        let names = Vec::from_iter(roles).join(",");
        // The configuration allows only names that fit into a header.
        headers.extend(
            HeaderValue::try_from(format!("{names};{}", checksum(principal, &names))).map(|value| (ROLES, value)),
        );
    }
}

pub(super) fn take(headers: &mut HeaderMap, principal: &Principal) -> Result<Option<ForwardedRoles>, Status> {
    let Some(value) = headers.remove(ROLES) else { return Ok(None) };
    match value.to_str().ok().and_then(|text| text.split_once(';')) {
        Some((names, sum)) if sum.parse() == Ok(checksum(&principal.to_string(), names)) => {
            Ok(Some(ForwardedRoles(names.split(',').map(Into::into).collect())))
        }
        _ => Err(damaged()),
    }
}

fn checksum(principal: &str, names: &str) -> u32 {
    crc32c::crc32c(format!("{principal} {names}").as_bytes())
}
