//! The life of a node: it [opens](open) its data, [repairs](repair) it if need be, [starts](start), and runs until it is stopped
//! or has a [`fault`].

pub(crate) mod fault;
pub(crate) mod open;
pub(crate) mod repair;
pub(crate) mod start;
