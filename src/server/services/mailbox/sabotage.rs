//! The [deliberate bugs](meshstore_platform::sabotage) of mailboxes, which corrupt a request before the layer sees it, or
//! a write after the layer has built it.

use meshstore_api::model::{
    keyspace::{self, INDEX_MESSAGE_IN_TRANSIT, INDEX_MESSAGE_ORDER, INDEX_MESSAGE_READY},
    transaction::Operation,
};
use meshstore_domain::Write;
use meshstore_platform::sabotage::Bug;

use super::operations::MailRequest;

/// Does nothing unless a bug is on.
pub(super) fn damage_request(request: &mut MailRequest) {
    if Bug::BorderOpen.is_on() {
        request.mesh.clear();
    }
    if Bug::OriginMixedUp.is_on() {
        for envelope in request.content.mail.iter_mut().map(|mail| &mut mail.message.envelope) {
            envelope.origin.clone_from(&envelope.destination);
        }
    }
}

/// Does nothing unless a bug is on.
pub(in crate::services) fn damage(write: &mut Write) {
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
    if Bug::TransitUnordered.is_on() {
        for operation in operations.iter_mut() {
            if let Operation::Put { put, .. } = operation {
                put.entries.retain(|entry| entry.scope != INDEX_MESSAGE_IN_TRANSIT);
            }
        }
    }
    if Bug::RemovalForgotten.is_on() {
        operations
            .retain(|one| !matches!(one, Operation::Put { key, .. } if key.scope().keyspace == keyspace::MAIL_MOVES));
    }
    if Bug::CursorNotMoved.is_on() {
        operations.retain(
            |one| !matches!(one, Operation::Put { key, .. } if key.scope().keyspace == keyspace::OUTBOX_CURSORS),
        );
    }
    if Bug::NeverUnblocked.is_on() && operations.iter().any(|operation| matches!(operation, Operation::Delete { .. })) {
        operations.retain(|operation| match operation {
            Operation::Reindex { entries, .. } => entries.iter().all(|entry| entry.scope != INDEX_MESSAGE_READY),
            _ => true,
        });
    }
}
