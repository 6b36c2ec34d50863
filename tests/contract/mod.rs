//! Contract tests: the behaviour that users rely on. The cases in `cases` use only the public client, and run against every kind
//! of cluster. Those in `storage` use the trait `Storage`, and also run against every other backend.
//!
//! Each case is a test with a cluster or store of its own (`harness`). A case can also run against a cluster that already has data,
//! so it uses names of its own (`cases::unique`), and asserts nothing about what others wrote.

mod addresses;
mod batches;
mod cases;
mod conflict_privacy;
mod consumers;
mod copies;
mod empty_requests;
mod engines;
mod etcd;
mod handlers;
mod harness;
mod history;
mod large_data;
mod leases;
mod lost_responses;
mod mail_authority;
mod mailbox_settings;
mod mailboxes;
mod meshes;
mod patterns;
mod policy;
mod presence;
mod registry;
mod rows;
mod storage;
mod web;
