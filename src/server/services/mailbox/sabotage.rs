//! The [deliberate bugs](meshstore_platform::sabotage) of mailboxes, which corrupt a write after the layer has built
//! it.

use meshstore_api::model::{
    keyspace::{self, INDEX_MESSAGE_ORDER, INDEX_MESSAGE_READY},
    transaction::Operation,
};
use meshstore_domain::Write;
use meshstore_platform::sabotage::Bug;

/// Does nothing unless a bug is on.
pub(super) fn damage(write: &mut Write) {
    let operations = &mut write.transaction.then;
    if Bug::SubscribersNotGuarded.is_on() {
        write.guards.retain(|guard| guard.scope().keyspace != keyspace::SUBSCRIPTIONS);
    }
    if Bug::OrderKeyDropped.is_on() {
        for operation in operations.iter_mut() {
            if let Operation::Reindex { entries, .. } = operation {
                entries.retain(|entry| entry.scope != INDEX_MESSAGE_ORDER);
            }
        }
    }
    if Bug::NeverUnblocked.is_on() && operations.iter().any(|operation| matches!(operation, Operation::Delete { .. })) {
        operations.retain(|operation| match operation {
            Operation::Reindex { entries, .. } => entries.iter().all(|entry| entry.scope != INDEX_MESSAGE_READY),
            _ => true,
        });
    }
}
