//! Messages: single ones, lists, large ones in chunks, mailboxes, envelopes, topics, and their retention.

pub mod large;
pub mod lists;
pub mod mail;
pub mod mailbox;
pub mod retention;
pub mod single;
pub mod topics;
