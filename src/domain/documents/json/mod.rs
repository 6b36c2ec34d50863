//! JSON as documents use it: the values that a [`path`] leads to, how they [`compare`], [`datetime`]s, MongoDB's [`extended`]
//! notation, and an editable [`tree`].

pub(super) mod compare;
pub(super) mod datetime;
pub(super) mod extended;
pub(super) mod path;
pub(super) mod tree;
