//! Checks encryption at rest: whether all files are under the current key, and whether a node could load its keys at startup.

use std::{fs, os::unix::fs::PermissionsExt as _};

use meshstore_client::Status;
use meshstore_platform::{
    Environment,
    config::{Config, MasterKeySource},
};

use super::Finding;
use crate::commands::encryption::{describe, outdated_bytes};

const TOPIC: &str = "encryption";

/// Checks a running node's encryption. Called only if at least one node of the cluster has `[encryption]`.
pub(super) fn of_node(status: &Status, key_problem: &str) -> Finding {
    if !key_problem.is_empty() {
        let finding = Finding::ok(TOPIC, format!("node {} could not start again: {key_problem}", status.node_id));
        return finding
            .problem("do not stop it. Put its keys back, or give it a new key and run `meshstore encryption rotate`");
    }
    let finding = Finding::ok(TOPIC, describe(status.node_id, status.encryption.as_ref()));
    match &status.encryption {
        None => finding.warning("give it [encryption] as the others have, and restart it").needing_all_voters(),
        Some(files) if outdated_bytes(files) > 0 => {
            finding.warning("run `meshstore encryption rotate`, and keep old keys until it has ended")
        }
        Some(files) if !files.set_aside.is_empty() => finding.warning(
            "a repair or a recovery has set this aside, perhaps unencrypted: remove it once you do not need it",
        ),
        Some(_) => finding,
    }
}

/// Checks that a node that is not running could load its keys; `None` if it does not use encryption.
pub(super) fn of_machine(environment: &Environment, config: &Config) -> Option<Finding> {
    let keyed = environment.with_encryption(config.encryption.as_ref());
    if let Err(fault) = keyed.and_then(|keyed| meshstore_node::check_keys(&*keyed.disk, &config.data_dir)) {
        // A directory that cannot be read at all is reported under the topic "disks".
        let is_readable = fs::read_dir(&config.data_dir).is_ok();
        let finding =
            Finding::ok(TOPIC, fault.to_string()).problem("give the user of the node all keys that its files need");
        return (is_readable || config.encryption.is_some()).then_some(finding);
    }
    let source = &config.encryption.as_ref()?.keys;
    let finding = Finding::ok(TOPIC, format!("{source} has the keys that the node needs"));
    Some(match source {
        MasterKeySource::File(file) if fs::metadata(file).is_ok_and(|file| file.permissions().mode() & 0o004 != 0) => {
            finding.warning("every user of this machine may read it: chmod o-r")
        }
        _ => finding,
    })
}
