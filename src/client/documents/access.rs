//! Access of services to the collections of the data broker: grants, and decisions on requests.

use std::time::Duration;

use meshstore_api::{
    Result,
    model::{
        document::{Grant, Permission},
        millis,
    },
    proto::v1,
};

use super::{CollectionName, Documents};
use crate::{Page, PageRequest, Written, pages};

/// A time in milliseconds; 0 for `None`.
fn millis_or_zero(time: Option<Duration>) -> u64 {
    time.map_or(0, millis)
}

impl Documents {
    /// Grants a service access to this collection, optionally for a limited time. Replaces an earlier grant to it.
    ///
    /// Errors: `InvalidArgument`; `NotFound` if the collection does not exist; `PermissionDenied` if the caller may not
    /// administer it.
    pub async fn grant_access(
        &self,
        target: &str,
        permission: Permission,
        reason: &str,
        ttl: Option<Duration>,
    ) -> Result<Written> {
        let CollectionName { service, collection } = self.name();
        let request = v1::GrantAccessRequest {
            attempt: None,
            service,
            collection,
            target_service: target.to_owned(),
            permission: v1::Permission::from(permission).into(),
            reason: reason.to_owned(),
            ttl_ms: millis_or_zero(ttl),
        };
        self.client().write(request).await
    }

    /// Approves a service's request for access, optionally for a limited time. If `permission` is given, it is granted
    /// instead of the requested permission.
    ///
    /// Errors: `NotFound` if the collection or the request does not exist; `PermissionDenied`.
    pub async fn approve(
        &self,
        target: &str,
        permission: Option<Permission>,
        ttl: Option<Duration>,
    ) -> Result<Written> {
        let permission = permission.map_or(v1::Permission::Unspecified, Into::into);
        self.decide(target, true, permission, ttl).await
    }

    /// Denies a service's request for access. It stays denied if the service requests it again.
    ///
    /// Errors: as for [`approve`](Self::approve).
    pub async fn deny(&self, target: &str) -> Result<Written> {
        self.decide(target, false, v1::Permission::Unspecified, None).await
    }

    async fn decide(
        &self,
        target: &str,
        allow: bool,
        permission: v1::Permission,
        ttl: Option<Duration>,
    ) -> Result<Written> {
        let CollectionName { service, collection } = self.name();
        let request = v1::DecideAccessRequestRequest {
            attempt: None,
            service,
            collection,
            target_service: target.to_owned(),
            allow,
            permission: permission.into(),
            ttl_ms: millis_or_zero(ttl),
        };
        self.client().write(request).await
    }

    /// Revokes a service's access to this collection.
    ///
    /// Errors: `NotFound` if it has none; `PermissionDenied`.
    pub async fn revoke(&self, target: &str) -> Result<Written> {
        let CollectionName { service, collection } = self.name();
        let target_service = target.to_owned();
        self.client().write(v1::RevokeAccessRequest { attempt: None, service, collection, target_service }).await
    }

    /// A page of the grants for this collection, in order of the services' names.
    ///
    /// Errors: `NotFound` if the collection does not exist; `PermissionDenied`.
    pub async fn grants(&self, page: PageRequest) -> Result<Page<Grant>> {
        let CollectionName { service, collection } = self.name();
        let request = v1::ListGrantsRequest { read: None, service, collection, page: Some(page.into()) };
        self.client().read(request).await?.try_into()
    }

    /// All grants for this collection, at one revision.
    ///
    /// Errors: as for [`grants`](Self::grants).
    pub async fn all_grants(&self) -> Result<Vec<Grant>> {
        pages::all(|page| self.grants(page)).await
    }
}
