//! Tests of the CLI against running nodes, beyond what `transcripts` compares with the manual.

mod connection_errors;
mod doctor;
mod edits;
mod file_encodings;
mod filters;
mod first_steps;
mod long_running;
mod mailboxes;
pub mod pipes;
mod runbooks;
