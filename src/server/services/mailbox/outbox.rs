//! Sends a batch of an outbox, in one transaction with its [cursor](meshstore_domain::mesh::mailbox::outbox_cursor).

use meshstore_api::{
    Error, Result,
    model::features,
    proto::{
        convert::list,
        v1::{self, send_from_outbox_request::GiveUp, send_from_outbox_response},
    },
};
use meshstore_core::View;
use meshstore_domain::{
    Write,
    mesh::mailbox::{
        outbox_cursor::{Advance, Cursor, GivenUp, Position},
        send::{OutgoingMail, SendContext},
        settle,
    },
};
use meshstore_node::Node;

use super::{now, operations::wait_for_queues, routing::MeshCache, sabotage};
use crate::execution::{Caller, Decision, DependsOn, change};

/// Errors: `InvalidArgument`; those of [`Node::require`] and of [`commit`](super::operations::commit).
pub(super) async fn send(
    node: &Node,
    meshes: &MeshCache,
    caller: Caller,
    request: v1::SendFromOutboxRequest,
) -> Result<v1::SendFromOutboxResponse> {
    let v1::SendFromOutboxRequest { sender, mesh, run, first_sequence, mail, give_up } = request;
    let mail = list::try_convert("mail", mail)?;
    let position = Position { sender, run, first_sequence };
    let advance = match give_up {
        None => Advance::sending(position, &mail)?,
        Some(GiveUp { count, reason }) if mail.is_empty() => Advance::giving_up(position, count, reason)?,
        Some(_) => return Err(Error::invalid("give_up", "", "must not be set together with mail")),
    };
    let (wall_ms, call_id) = node.id_parts();
    // A batch has the messages of many spans, so the trace of this call belongs to none of them.
    let batch = OutgoingMail::new("mail", mail, SendContext { call_id, wall_ms, mesh, trace: None })?;
    node.require(features::OUTBOX_CURSORS, caller.deadline).await?;
    wait_for_queues(node, caller.deadline).await?;
    let decide = |view: &View| {
        let (cursor, moving) = advance.decide(view)?;
        let Some(moving) = moving else { return Ok(Decision { write: None, found: cursor }) };
        let batch = batch.with_receivers(|lookup| meshes.resolve(node, view, lookup))?;
        let (sending, _) = settle::commit(view, None, &batch, &Write::default(), now(node))?;
        let mut write = sending.with(moving);
        sabotage::damage(&mut write);
        Ok(Decision { write: Some(write), found: cursor })
    };
    let mut done = change(node, caller, DependsOn::Guards, decide).await?;
    let Cursor { sequence, given_up } = done.take_found()?;
    let given_up = given_up.map(|GivenUp { first_sequence, last_sequence, reason }| {
        send_from_outbox_response::GivenUp { first_sequence, last_sequence, reason }
    });
    Ok(v1::SendFromOutboxResponse { revision: done.revision, leader_id: node.id(), sequence, given_up })
}
