//! Requests for access to collections, which wait until the collection's owner grants or denies them.
//!
//! A denied request stays denied if the same permission, or a greater one, is requested again: so a service that restarts
//! does not prompt the owner again. The owner can still grant it. Access can be requested before the collection exists. A
//! request is deleted when access is granted, and with the collection.

use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{
        Key, Record, ScopeId,
        document::{AccessRequest, Grant, Permission, RequestState},
        key::prefix_end,
        keyspace::{self, NO_SCOPE},
        kind,
        mesh::{Page, PageRequest},
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::{Actor, MAX_REASON_BYTES};
use crate::{
    Write, check,
    documents::{
        access,
        collection::{self, Collection},
    },
    list::{Pager, Range, records},
};

const SCOPE: ScopeId = ScopeId::new(keyspace::ACCESS_REQUESTS, NO_SCOPE);

/// Frozen (kind `AccessRequest`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredRequest {
    permission: access::StoredPermission,
    reason: String,
    /// Who denied the request; empty while it is pending.
    denied_by: String,
}

fn request_key(collection: &str, service: &str) -> Key {
    SCOPE.key(&access::user_key(collection, service))
}

fn decode_request(view: &View, key: &Key, record: &Record) -> Result<AccessRequest> {
    let corrupt =
        |problem: String| view.fault(Fault::bug(format!("the access request {key} cannot be read: {problem}")));
    let (collection, service) =
        access::parse_user_key(&key.user_bytes()).ok_or_else(|| corrupt("its key is malformed".into()))?;
    let stored = codec::decode(Kind::AccessRequest, &record.value);
    let StoredRequest { permission, reason, denied_by } = stored.map_err(|error| corrupt(error.to_string()))?;
    let permission = permission.into();
    Ok(AccessRequest { collection, service, permission, reason, at_ms: record.updated_at_ms, denied_by })
}

fn put(request: &AccessRequest) -> Operation {
    let AccessRequest { collection, service, permission, reason, denied_by, .. } = request;
    let stored =
        StoredRequest { permission: (*permission).into(), reason: reason.clone(), denied_by: denied_by.clone() };
    let value = codec::encode(Kind::AccessRequest, &stored);
    Operation::Put { key: request_key(collection, service), put: Put::value(value) }
}

/// The state of a request for access, and what it adds to the transaction.
pub(in crate::documents) struct Submission {
    pub(in crate::documents) state: RequestState,
    pub(in crate::documents) guards: Vec<Compare>,
    pub(in crate::documents) operations: Vec<Operation>,
}

/// Requests access for a service. Errors: `InvalidArgument`.
pub(in crate::documents) fn submit(
    view: &View,
    service: &str,
    collection: &str,
    permission: Permission,
    reason: &str,
) -> Result<Submission> {
    let collection = collection::check_full_name(collection)?;
    check::check_length("reason", reason.len(), MAX_REASON_BYTES)?;
    if collection.split_once('.').is_some_and(|(owner, _)| owner == service) {
        return Err(Error::invalid("collection", collection, "is owned by the service itself"));
    }
    let (granted, guard) = access::granted_permission(view, collection, service)?;
    let mut guards = vec![guard];
    if granted.is_some_and(|granted| granted >= permission) {
        return Ok(Submission { state: RequestState::Granted, guards, operations: vec![] });
    }
    let key = request_key(collection, service);
    let record = view.record(&key)?;
    guards.push(Compare::written_at(key.clone(), record.as_ref().map_or(0, |record| record.mod_revision)));
    let before = record.map(|record| decode_request(view, &key, &record)).transpose()?;
    let request = AccessRequest {
        collection: collection.into(),
        service: service.into(),
        permission,
        reason: reason.into(),
        at_ms: 0,
        denied_by: String::new(),
    };
    Ok(match before {
        // A denial also covers every greater permission.
        Some(before) if !before.denied_by.is_empty() && permission >= before.permission => {
            Submission { state: RequestState::Denied, guards, operations: vec![] }
        }
        Some(before) if before.denied_by.is_empty() && before.permission == permission && before.reason == reason => {
            Submission { state: RequestState::Pending, guards, operations: vec![] }
        }
        _ => Submission { state: RequestState::Pending, guards, operations: vec![put(&request)] },
    })
}

/// The owner's decision on a request for access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Grants access.
    Grant {
        /// The permission to grant; `None` for the requested one.
        permission: Option<Permission>,
        /// How long the grant lasts, in milliseconds; 0 for no expiry.
        ttl_ms: u64,
    },
    /// Denies the request.
    Deny,
}

/// Grants or denies the request of `service` for access to the collection `name`.
///
/// Errors: `InvalidArgument`; `NotFound` for the collection or the request; `PermissionDenied`.
pub fn decide_request(view: &View, actor: &Actor, name: &str, service: &str, decision: Decision) -> Result<Write> {
    let name = actor.full_name(name)?;
    let key = request_key(&name, collection::check_name_part("service", service)?);
    // If the collection does not exist yet, the service in its name decides.
    let mut guards: Vec<Compare> = access::check(view, actor, &name, Permission::Admin)?.into_iter().collect();
    guards.extend(Collection::find(view, &name)?.map(|found| found.guard()));
    let Some(record) = view.record(&key)? else {
        return Err(Error::NotFound { kind: kind::ACCESS_REQUEST, name: format!("{service} on {name}") });
    };
    let request = decode_request(view, &key, &record)?;
    guards.push(Compare::written_at(key, record.mod_revision));
    if let Decision::Grant { permission, ttl_ms } = decision {
        let permission = permission.unwrap_or(request.permission);
        let AccessRequest { collection, service, reason, .. } = request;
        let grant =
            Grant { collection, service, permission, reason, granted_by: String::new(), granted_at_ms: 0, ttl_ms };
        let mut write = access::grant(view, actor, &grant)?;
        write.guards.extend(guards);
        return Ok(write);
    }
    let denied = AccessRequest { denied_by: actor.name().into(), ..request };
    Ok(Write::guarded(guards, vec![put(&denied)]))
}

/// Deletes the request of a service for a collection.
pub(in crate::documents) fn delete(collection: &str, service: &str) -> Operation {
    Operation::Delete { key: request_key(collection, service) }
}

/// Deletes all requests for a collection.
pub(in crate::documents) fn delete_all(collection: &str) -> Operation {
    let start = access::user_key(collection, "");
    let end = prefix_end(&start).map(|end| SCOPE.key(&end).as_bytes().clone()).unwrap_or_default();
    Operation::DeleteRange { start: SCOPE.key(&start), end }
}

/// A request for a page of access requests, ordered by collection: either for one service's collections, or for all
/// collections.
#[derive(Debug)]
pub struct Requests {
    actor: Actor,
    denied: bool,
    pager: Pager,
}

/// Prepares a page; with `denied` it includes denied requests. Errors: `InvalidArgument`; `PermissionDenied` for another
/// service's collections.
pub fn requests(actor: &Actor, owner: &str, denied: bool, page: &PageRequest) -> Result<Requests> {
    let owner = match (actor.service(), owner) {
        (Some(service), "") => service,
        (Some(service), owner) if owner != service => {
            let reason =
                format!("{service} can see the access requests for its own collections, but not for those of {owner}");
            return Err(Error::PermissionDenied(reason));
        }
        (_, owner) => owner,
    };
    let start = match owner {
        "" => Vec::new(),
        owner => format!("{}.", collection::check_name_part("owner", owner)?).into_bytes(),
    };
    let end = prefix_end(&start);
    let pager = Pager::open(keyspace::ACCESS_REQUESTS, &(owner, denied), Range { start, end }, page)?;
    Ok(Requests { actor: actor.clone(), denied, pager })
}

impl Requests {
    /// The revision at which the page must be read, which is that of the previous pages; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.pager.revision()
    }

    /// Reads the page.
    pub fn read(&self, view: &View) -> Result<Page<AccessRequest>> {
        self.pager.read_filtered(view, records(view, SCOPE), |_, (key, record)| {
            let request = decode_request(view, &key, &record)?;
            if !access::is_listed(view, &self.actor, &request.collection, Permission::Read)? {
                return Ok(None);
            }
            let bytes = request.reason.len() + request.collection.len() + request.service.len();
            Ok((self.denied || request.denied_by.is_empty()).then_some((request, bytes)))
        })
    }
}
