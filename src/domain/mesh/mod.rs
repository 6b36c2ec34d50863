//! Mesh storage: messages, state, node state, the routing table, runtime configuration.
//!
//! Each of the five tables has its own file. Common rules:
//!
//! * storing overwrites what is there, and keeps `created_at`; a message is overwritten only by one between the same parties;
//! * reading or deleting what does not exist is `NotFound`, with kind and name;
//! * ids, keys and destinations must not be empty or longer than their limit;
//! * JSON is checked and then stored byte for byte (`domain/json.rs`), so no number loses a digit;
//! * lists are ordered and paged, and all pages of a list show the same revision (`domain/list.rs`);
//! * a message that is too large for a record is stored in chunks ([`large`]), and messages are deleted by age and number
//!   ([`retention`]);
//! * the messages to one receiver are a work queue ([`mailbox`]);
//! * a transaction combines changes of any of the tables, by the same rules ([`transaction`]).
//!
//! A write is built from its arguments alone, and the core decides the rest. Only a write that stores messages needs a
//! view, on which [`mailbox::enqueue`] completes it.

pub mod config;
pub mod large;
pub mod mailbox;
pub mod message;
pub mod node_state;
pub mod retention;
pub mod route;
pub mod state;
mod table;
pub mod transaction;
pub(super) mod watch;
