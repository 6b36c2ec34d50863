//! Users, which are services that can log in with a password, and the setting that makes a cluster without TLS require
//! a login for etcd's keys.

use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{
        Key, Principal,
        key::prefix_end,
        transaction::{Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::SCOPE;

/// The user who cannot be locked out of a cluster without TLS.
pub const ROOT: &str = "root";

const USER_PREFIX: &[u8] = b"u";
/// Max users. They are listed in a single response.
const MAX_USERS: usize = 10_000;

/// Frozen (kind `User`, version 1).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct User {
    /// `None` for a user who is identified only by a certificate or a token.
    pub password: Option<PasswordVerifier>,
}

/// The stored form of a password.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PasswordVerifier {
    /// The salt of its hash.
    pub salt: u128,
    /// The public half of the key that is derived from the hash.
    pub public_key: Vec<u8>,
}

fn user_key(name: &str) -> Key {
    SCOPE.key(&[USER_PREFIX, name.as_bytes()].concat())
}

fn login_key() -> Key {
    SCOPE.key(b"login")
}

/// The principal of a user. Errors: `InvalidArgument`.
pub fn principal(name: &str) -> Result<Principal> {
    format!("service/{name}").parse().map_err(|rule: String| Error::invalid("user", "", rule))
}

/// The user with this name, if there is one.
pub fn find(view: &View, name: &str) -> Result<Option<User>> {
    let corrupt = |error| view.fault(Fault::bug(format!("the user {name} cannot be read: {error}")));
    view.record(&user_key(name))?.map(|record| codec::decode(Kind::User, &record.value).map_err(corrupt)).transpose()
}

/// The names of all users, in order.
pub fn names(view: &View) -> Result<Vec<String>> {
    let records = view.records(SCOPE, USER_PREFIX, prefix_end(USER_PREFIX).as_deref(), MAX_USERS)?;
    let name = |key: &Key| String::from_utf8_lossy(&key.user_bytes().slice(USER_PREFIX.len()..)).into_owned();
    Ok(records.iter().map(|(key, _)| name(key)).collect())
}

/// Creates or replaces a user. Errors: `InvalidArgument`; `Refused` if there are too many.
pub fn put(view: &View, name: &str, user: &User) -> Result<Operation> {
    principal(name)?;
    if find(view, name)?.is_none() && names(view)?.len() >= MAX_USERS {
        return Err(Error::Refused(format!("there are {MAX_USERS} users, which is the limit; delete some first")));
    }
    Ok(Operation::Put { key: user_key(name), put: Put::value(codec::encode(Kind::User, user)) })
}

/// Deletes a user, but not the grants of its principal.
pub fn delete(name: &str) -> Operation {
    Operation::Delete { key: user_key(name) }
}

/// Whether callers without TLS must log in for any call that [reaches etcd's
/// keys](meshstore_api::model::policy::Rule::reaches_etcd_keys).
pub fn is_login_required(view: &View) -> Result<bool> {
    Ok(view.record(&login_key())?.is_some())
}

/// Turns the login requirement on or off.
pub fn require_login(is_required: bool) -> Operation {
    let key = login_key();
    if is_required { Operation::Put { key, put: Put::default() } } else { Operation::Delete { key } }
}
