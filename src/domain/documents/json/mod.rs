//! JSON handling for documents: [`path`] lookup, value ordering ([`compare`]), [`datetime`]s, MongoDB's [`extended`]
//! JSON, and an editable [`tree`].

pub(super) mod compare;
pub(super) mod extended;
pub(super) mod path;
pub(super) mod tree;

pub(super) use crate::query::datetime;
