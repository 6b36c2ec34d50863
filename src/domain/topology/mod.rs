//! The topology: meshes, nodes, routes, regions, and the history of their changes.
//!
//! * A change works on a [`Draft`] of one revision. It becomes one transaction, which takes effect only if nothing in the
//!   topology has changed since ([`draft`]).
//! * Each change stores a history entry with author, reason, and every item before and after. Differences between revisions and
//!   rollbacks are computed from these entries alone ([`history`]).
//! * A whole mesh can be applied at once ([`apply()`]). A change can be made to wait for a confirmation, and is rolled back
//!   without one ([`confirm`]). Meanwhile it blocks the changes that would conflict with the rollback ([`holds`]).
//! * Names of nodes are unique within a mesh, and their [addresses](address) among all meshes.
//! * Nodes report which revision they have applied, or could not apply ([`applied`]).

pub(crate) mod address;
pub mod applied;
mod apply;
pub mod change;
pub(crate) mod compaction;
pub mod confirm;
mod draft;
pub mod history;
mod holds;
pub(crate) mod item;
pub(crate) mod mail_moves;
pub mod read;

pub use apply::apply;
pub use draft::Draft;
pub(crate) use draft::{ENGINES, PRESENCES};
use meshstore_api::{Result, limits, model::topology::Note};

use crate::check::check_length;

/// Longest reason of a change, in bytes.
const REASON_BYTES: usize = 4 << 10;

/// Checks the length of author and reason. Errors: `InvalidArgument`.
pub fn check_note(note: &Note) -> Result<()> {
    check_length("author", note.author.len(), limits::ID_BYTES)?;
    check_length("reason", note.reason.len(), REASON_BYTES)
}
