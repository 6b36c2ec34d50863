//! Tests of the CLI against running nodes, beyond what `transcripts` compares with the manual.

mod arguments;
mod connection_errors;
mod doctor;
mod edits;
mod etcd_import;
mod file_encodings;
mod files;
mod filters;
mod first_steps;
mod imports;
mod lists;
mod long_running;
mod mailboxes;
pub mod pipes;
mod runbooks;
mod terminal;
