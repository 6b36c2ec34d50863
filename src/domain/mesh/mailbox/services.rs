//! The mailboxes of services. [`instances`](crate::presence::instances) says who consumes from them.

use std::time::Duration;

use meshstore_api::{
    Result, limits,
    model::{key::prefix_end, service},
};
use meshstore_core::View;

use crate::mesh::table;

/// How long a message waits for the instances at each distance, before those at the next may take it.
const HEAD_START: Duration = Duration::from_millis(25);
/// Instances beyond this many distances are treated alike.
const MAX_HEAD_STARTS: u32 = 4;

/// The age at which a message may go to an instance, if others are nearer at this many different distances.
pub(super) fn head_start(rank: u32) -> Duration {
    HEAD_START * rank.min(MAX_HEAD_STARTS)
}

/// The mailboxes of a mesh's services that have messages, up to a page of them.
pub(crate) fn filled_mailboxes(view: &View, mesh_id: &str) -> Result<Vec<String>> {
    let prefix = service::mailbox_prefix(mesh_id);
    let queues = view.queues(prefix.as_bytes(), prefix_end(prefix.as_bytes()).as_deref(), limits::PAGE_MAX)?;
    queues.into_iter().map(|(name, _)| table::text(view, "mailbox", name)).collect()
}
