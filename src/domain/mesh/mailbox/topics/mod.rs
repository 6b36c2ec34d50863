//! Topics: mailboxes subscribe to subjects, and each publication becomes ordinary mail for the mailboxes that are
//! subscribed at its revision.
//!
//! A publication is one transaction. It stores content and envelope in one record, and for each subscriber a small message, its
//! *copy*. The transaction is guarded by the subscriptions being unchanged, so nobody is missed or served twice. From then on a copy
//! is a message like any other, and the subscribers do not affect each other.
//!
//! Copies may be deleted in many ways, so there is no reference count. Instead their ids begin with the publication's
//! id, so [`ReclaimPublications`] can check with a prefix scan that none is left.

mod reclaim;
pub(super) mod subject;
pub mod subscriptions;

pub use reclaim::ReclaimPublications;

/// The id of a publication as text. The ids of its copies are this, a dash and a number.
pub(super) fn id_text(id: u128) -> String {
    format!("{id:032x}")
}

/// Whether a text has the form of [`id_text`].
pub(super) fn is_id(text: &str) -> bool {
    u128::from_str_radix(text, 16).is_ok_and(|id| id_text(id) == text)
}
