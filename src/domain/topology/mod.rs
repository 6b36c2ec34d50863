//! The topology: meshes, nodes, routes, regions, and the history of their changes.
//!
//! * A change works on a [`Draft`] of one revision. It becomes one transaction, which takes effect only if nothing in the
//!   topology has changed since ([`draft`]).
//! * Each change stores a history entry with author, reason, and every item before and after. Differences between revisions and
//!   [rollbacks](Rollback) are computed from these entries alone ([`history`]).
//! * A whole mesh can be applied at once ([`apply()`]). A change can be made to wait for a confirmation, and is rolled back
//!   without one ([`confirm`]). Meanwhile it blocks the changes that would conflict with the rollback ([`holds`]).
//! * Names of nodes are unique within a mesh, and their [addresses](address) among all meshes. [`owners`] resolves one to
//!   the other.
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
pub mod owners;
pub mod read;
mod rollback;
pub(crate) mod tombstone;

pub use address::Mailboxes;
pub use apply::apply;
pub use draft::Draft;
pub(crate) use draft::{ENGINES, PRESENCES};
use meshstore_api::{
    Result, limits,
    model::{Principal, topology::Note},
};
pub use rollback::Rollback;

use crate::check::check_length;

/// Longest reason of a change, in bytes.
const REASON_BYTES: usize = 4 << 10;

/// Checks the length of author and reason. Errors: `InvalidArgument`.
pub fn check_note(note: &Note) -> Result<()> {
    check_length("author", note.author.len(), limits::ID_BYTES)?;
    check_length("reason", note.reason.len(), REASON_BYTES)
}

/// The note as the history records it. Its author begins with the caller, so that nobody can make a change in another's name.
/// An anonymous caller is left out, unless the author could be taken for an authenticated one.
pub fn attribute(note: Note, caller: &str) -> Note {
    let is_anonymous = caller.parse() == Ok(Principal::Anonymous);
    let author = if note.author.is_empty() || note.author == caller {
        caller.to_owned()
    } else if is_anonymous && !note.author.contains('/') {
        note.author
    } else {
        format!("{caller} on behalf of {}", note.author)
    };
    Note { author, reason: note.reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_author_hides_or_imitates_an_authenticated_caller() {
        for (caller, author, recorded) in [
            ("person/ops", "", "person/ops"),
            ("person/ops", "person/ops", "person/ops"),
            ("person/ops", "ann", "person/ops on behalf of ann"),
            ("person/ops", "person/admin", "person/ops on behalf of person/admin"),
            ("anonymous", "", "anonymous"),
            ("anonymous", "ann", "ann"),
            ("anonymous", "person/admin", "anonymous on behalf of person/admin"),
        ] {
            assert_eq!(attribute(Note { author: author.into(), reason: String::new() }, caller).author, recorded);
        }
    }
}
