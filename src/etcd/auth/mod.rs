//! etcd's [`users`] and [`roles`] mapped onto meshstore's access policy, and the rules that etcd requests require.
//!
//! The user `NAME` is the principal `service/NAME`, and the role `NAME` is `etcd.NAME`, so that no etcd role collides
//! with a built-in one. A user who is granted `root` gets the built-in role `admin`. Every change is a list of
//! operations, which the caller must guard against any concurrent change of the policy.

pub mod roles;
pub mod users;

use meshstore_api::model::{
    document::Permission,
    policy::{KeyRange, Resource, Rule},
};

use crate::wire::{TxnRequest, request_op::Request};

/// The rule that is required to read keys.
pub fn read_rule(key: &[u8], range_end: &[u8]) -> Rule {
    Rule { permission: Permission::Read, resource: Resource::etcd_keys(KeyRange::new(key, range_end)) }
}

/// The rules that are required to change keys.
pub fn write_rules(key: &[u8], range_end: &[u8], reads_previous: bool) -> Vec<Rule> {
    let resource = Resource::etcd_keys(KeyRange::new(key, range_end)).write_only();
    let read = reads_previous.then(|| read_rule(key, range_end));
    [Rule { permission: Permission::Write, resource }].into_iter().chain(read).collect()
}

/// A rule that every caller satisfies who is logged in, or does not need to log in.
pub fn any_user_rule() -> Rule {
    Rule { permission: Permission::Read, resource: Resource::etcd_keys(KeyRange::none()) }
}

/// The rules that a transaction requires, whichever branches are taken.
pub fn txn_rules(txn: &TxnRequest) -> Vec<Rule> {
    let requests = txn.success.iter().chain(&txn.failure).filter_map(|operation| operation.request.as_ref());
    let request_rules = requests.flat_map(|request| match request {
        Request::RequestRange(range) => vec![read_rule(&range.key, &range.range_end)],
        Request::RequestPut(put) => write_rules(&put.key, &[], put.prev_kv),
        Request::RequestDeleteRange(delete) => write_rules(&delete.key, &delete.range_end, delete.prev_kv),
        Request::RequestTxn(nested) => txn_rules(nested),
    });
    txn.compare.iter().map(|compare| read_rule(&compare.key, &compare.range_end)).chain(request_rules).collect()
}
