//! Tests of commands that need no node.

mod command;
pub mod reference;
mod security;
