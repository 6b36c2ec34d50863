//! etcd's users, their roles, and `auth enable`.

use meshstore_api::{
    Error, Result,
    model::{
        document::Permission,
        policy::{Granted, PolicyGrant, Resource, Rule, Surface},
        transaction::Operation,
    },
};
use meshstore_core::View;
use meshstore_domain::policy::{
    self,
    users::{self, PasswordVerifier, ROOT, User},
};

use super::roles;
use crate::errors::{
    INVALID_AUTH_MANAGEMENT, NO_ROOT_ROLE, NO_ROOT_USER, ROLE_NOT_GRANTED, USER_EMPTY, USER_EXISTS, USER_NOT_FOUND,
};

/// The `reason` that marks the grants which are revoked when their user is deleted.
const REASON: &str = "user of etcd";

fn require(view: &View, name: &str) -> Result<User> {
    Ok(users::find(view, name)?.ok_or(USER_NOT_FOUND)?)
}

fn grants(view: &View, name: &str) -> Result<Vec<PolicyGrant>> {
    policy::grants_to(view, &users::principal(name)?.to_string())
}

/// Grants a role or rule to a user. Does nothing if the user already has it permanently.
fn grant(view: &View, grantor: &str, name: &str, granted: Granted) -> Result<Vec<Operation>> {
    if grants(view, name)?.iter().any(|grant| grant.granted == granted && grant.ttl_ms == 0) {
        return Ok(vec![]);
    }
    let to = users::principal(name)?.to_string();
    let grant =
        PolicyGrant { to, granted, reason: REASON.into(), granted_by: grantor.into(), granted_at_ms: 0, ttl_ms: 0 };
    Ok(policy::grant(view, &grant)?.map(|write| write.transaction.then).unwrap_or_default())
}

pub(super) fn revoke(name: &str, granted: &Granted) -> Result<Vec<Operation>> {
    Ok(policy::revoke(&users::principal(name)?.to_string(), granted)?.transaction.then)
}

/// The names of a user's roles, in order.
pub fn roles(view: &View, name: &str) -> Result<Vec<String>> {
    require(view, name)?;
    let grants = grants(view, name)?;
    let mut names: Vec<_> =
        grants.iter().filter_map(|grant| roles::name_of(&grant.granted).map(String::from)).collect();
    names.sort();
    Ok(names)
}

/// Creates a user, who may use leases.
pub fn add(view: &View, grantor: &str, name: &str, user: &User) -> Result<Vec<Operation>> {
    if name.is_empty() {
        return Err(USER_EMPTY.into());
    }
    if users::find(view, name)?.is_some() {
        return Err(USER_EXISTS.into());
    }
    let leases = Rule { permission: Permission::Write, resource: Resource::all(Surface::Leases) };
    let mut operations = grant(view, grantor, name, Granted::Rule(leases))?;
    operations.push(users::put(view, name, user)?);
    Ok(operations)
}

/// Replaces a password. A user without a password does not get one.
pub fn change_password(view: &View, name: &str, password: &PasswordVerifier) -> Result<Vec<Operation>> {
    let password = require(view, name)?.password.map(|_| password.clone());
    Ok(vec![users::put(view, name, &User { password })?])
}

/// Deletes a user with its roles.
pub fn delete(view: &View, name: &str) -> Result<Vec<Operation>> {
    if name == ROOT && users::is_login_required(view)? {
        return Err(INVALID_AUTH_MANAGEMENT.into());
    }
    require(view, name)?;
    let mut operations = vec![users::delete(name)];
    for PolicyGrant { granted, reason, .. } in grants(view, name)? {
        if reason == REASON || roles::name_of(&granted).is_some() {
            operations.extend(revoke(name, &granted)?);
        }
    }
    Ok(operations)
}

/// Grants a role to a user. The role `root` can be granted even if it has not been created.
pub fn grant_role(view: &View, grantor: &str, name: &str, role: &str) -> Result<Vec<Operation>> {
    require(view, name)?;
    if role != ROOT {
        roles::require(view, role)?;
    }
    grant(view, grantor, name, roles::granted(role))
}

/// Revokes a role from a user.
pub fn revoke_role(view: &View, name: &str, role: &str) -> Result<Vec<Operation>> {
    if name == ROOT && role == ROOT && users::is_login_required(view)? {
        return Err(INVALID_AUTH_MANAGEMENT.into());
    }
    if !roles(view, name)?.iter().any(|held| held == role) {
        return Err(ROLE_NOT_GRANTED.into());
    }
    revoke(name, &roles::granted(role))
}

/// Enables authentication: a login is required from now on.
pub fn enable(view: &View) -> Result<Vec<Operation>> {
    if users::find(view, ROOT)?.ok_or(NO_ROOT_USER)?.password.is_none() {
        return Err(Error::Refused(
            "root has no password, and so could not log in; delete it, and add it with one".into(),
        ));
    }
    if !roles(view, ROOT)?.iter().any(|role| role == ROOT) {
        return Err(NO_ROOT_ROLE.into());
    }
    Ok(vec![users::require_login(true)])
}

/// Disables authentication.
pub fn disable(view: &View) -> Result<Vec<Operation>> {
    Ok(users::is_login_required(view)?.then(|| users::require_login(false)).into_iter().collect())
}
