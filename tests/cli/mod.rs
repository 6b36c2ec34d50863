//! Tests of commands that need no node.

mod command;
mod security;
