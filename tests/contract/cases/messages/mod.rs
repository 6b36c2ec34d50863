//! Messages: single ones, lists, large ones in chunks, mailboxes, and their retention.

pub mod large;
pub mod lists;
pub mod mailbox;
pub mod retention;
pub mod single;
