//! One module for each command, under the command's name: `meshstore node-state` is `node_state.rs`.
//!
//! A module has the command's arguments, runs it, and renders its result. Doc comments on arguments and subcommands are the
//! help texts. In a folder, `mod.rs` lists the subcommands and dispatches to the other files.

pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod broker;
pub(crate) mod completions;
pub(crate) mod config;
pub(crate) mod data;
pub(crate) mod dev;
pub(crate) mod doc;
pub(crate) mod doctor;
pub(crate) mod election;
pub(crate) mod encryption;
pub(crate) mod erase;
pub(crate) mod etcd;
pub(crate) mod follow;
pub(crate) mod history;
pub(crate) mod init;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod log;
pub(crate) mod mailbox;
pub(crate) mod manual;
pub(crate) mod member;
pub(crate) mod mesh;
pub(crate) mod message;
pub(crate) mod node_state;
pub(crate) mod policy;
pub(crate) mod records;
pub(crate) mod recover;
pub(crate) mod registry;
pub(crate) mod route;
pub(crate) mod security;
pub(crate) mod serve;
pub(crate) mod state;
pub(crate) mod status;
pub(crate) mod studio;
pub(crate) mod txn;
pub(crate) mod verify;
pub(crate) mod version;
pub(crate) mod watch;
pub(crate) mod whoami;
