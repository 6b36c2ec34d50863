//! etcd's roles, and their permissions for ranges of keys. Other rules of such a role are neither shown nor changed.

use meshstore_api::{
    Result,
    model::{
        document::Permission::{Read, Write},
        policy::{Granted, KeyRange, Resource, Role, Rule},
        transaction::Operation,
    },
};
use meshstore_core::View;
use meshstore_domain::policy::{
    self,
    users::{self, ROOT},
};

use crate::{
    errors::{
        INVALID_AUTH_MANAGEMENT, PERMISSION_NOT_GIVEN, PERMISSION_NOT_GRANTED, ROLE_EMPTY, ROLE_EXISTS, ROLE_NOT_FOUND,
    },
    wire::{Permission, permission::Type},
};

const PREFIX: &str = "etcd.";
const ADMIN: &str = "admin";

/// The name of a role in the policy.
pub fn policy_name(name: &str) -> String {
    format!("{PREFIX}{name}")
}

/// The policy role that a user is granted for an etcd role.
pub fn granted(name: &str) -> Granted {
    Granted::Role(if name == ROOT { ADMIN.into() } else { policy_name(name) })
}

/// The inverse of [`granted`].
pub(super) fn name_of(granted: &Granted) -> Option<&str> {
    match granted {
        Granted::Role(name) if name == ADMIN => Some(ROOT),
        Granted::Role(name) => name.strip_prefix(PREFIX).filter(|name| *name != ROOT),
        Granted::Rule(_) => None,
    }
}

pub(super) fn require(view: &View, name: &str) -> Result<Role> {
    Ok(policy::role(view, &policy_name(name))?.ok_or(ROLE_NOT_FOUND)?)
}

/// The names of all roles, in order.
pub fn names(view: &View) -> Result<Vec<String>> {
    Ok(policy::roles(view)?.iter().filter_map(|role| role.name.strip_prefix(PREFIX).map(Into::into)).collect())
}

/// The permissions of a role, in the order of their keys.
pub fn permissions(view: &View, name: &str) -> Result<Vec<Permission>> {
    let role = require(view, name)?;
    if name == ROOT {
        return Ok(vec![Permission {
            perm_type: Type::Readwrite.into(),
            range_end: vec![0].into(),
            ..Permission::default()
        }]);
    }
    let mut permissions: Vec<_> = role.rules.iter().filter_map(permission_of).collect();
    permissions.sort_by_key(|permission| permission.key.clone());
    Ok(permissions)
}

fn permission_of(rule: &Rule) -> Option<Permission> {
    let KeyRange { key, range_end } = rule.resource.key_range()?.clone();
    let kind = match (rule.permission, rule.resource.is_write_only()) {
        (Read, true) => return None,
        (Read, false) => Type::Read,
        (_, true) => Type::Write,
        (_, false) => Type::Readwrite,
    };
    Some(Permission { perm_type: kind.into(), key: key.into(), range_end: range_end.into() })
}

/// The rule for a permission.
pub fn rule_of(permission: Option<&Permission>) -> Result<Rule> {
    let Permission { perm_type, key, range_end } = permission.ok_or(PERMISSION_NOT_GIVEN)?;
    let range = KeyRange::new(key, range_end);
    if key.is_empty() || range.is_empty() {
        return Err(INVALID_AUTH_MANAGEMENT.into());
    }
    let resource = Resource::etcd_keys(range);
    Ok(match Type::try_from(*perm_type).map_err(|_| INVALID_AUTH_MANAGEMENT)? {
        Type::Read => Rule { permission: Read, resource },
        Type::Write => Rule { permission: Write, resource: resource.write_only() },
        Type::Readwrite => Rule { permission: Write, resource },
    })
}

/// Creates a role without permissions.
pub fn add(view: &View, name: &str) -> Result<Vec<Operation>> {
    if name.is_empty() {
        return Err(ROLE_EMPTY.into());
    }
    if policy::role(view, &policy_name(name))?.is_some() {
        return Err(ROLE_EXISTS.into());
    }
    Ok(vec![policy::store_role(view, &Role { name: policy_name(name), ..Role::default() })?])
}

/// Deletes a role, and revokes it from all users.
pub fn delete(view: &View, name: &str) -> Result<Vec<Operation>> {
    if name == ROOT && users::is_login_required(view)? {
        return Err(INVALID_AUTH_MANAGEMENT.into());
    }
    let mut operations = policy::delete_role(&require(view, name)?.name)?.transaction.then;
    if name == ROOT {
        for user in users::names(view)? {
            operations.extend(super::users::revoke(&user, &granted(ROOT))?);
        }
    }
    Ok(operations)
}

/// Grants a permission to a role, replacing any existing permission for the same range.
pub fn grant_permission(view: &View, name: &str, new: &Rule) -> Result<Vec<Operation>> {
    let mut role = require(view, name)?;
    role.rules.retain(|rule| rule.resource.key_range() != new.resource.key_range());
    role.rules.push(new.clone());
    Ok(vec![policy::store_role(view, &role)?])
}

/// Revokes the permission for exactly this range from a role.
pub fn revoke_permission(view: &View, name: &str, range: &KeyRange) -> Result<Vec<Operation>> {
    let mut role = require(view, name)?;
    if role.rules.extract_if(.., |rule| rule.resource.key_range() == Some(range)).count() == 0 {
        return Err(PERMISSION_NOT_GRANTED.into());
    }
    Ok(vec![policy::store_role(view, &role)?])
}
