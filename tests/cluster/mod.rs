//! Tests with clusters of real processes, which are killed, paused, stopped and restarted while clients write.
//!
//! | module | subject |
//! |---|---|
//! | `support` | writers that record each outcome, the check of each node's data against these records, an object store |
//! | `faults` | writes, reads, watches and transactions while nodes are killed, paused or stalled |
//! | `broker` | background work of the data broker during faults |
//! | `lifecycle` | restarts, and situations in which a node must refuse to start |
//! | `disks` | full and failing disks, damaged files, repair and recovery |
//! | `members` | members that join and leave, copied or moved data directories |
//! | `backups` | backups, and the object stores that hold them |
//! | `monitoring` | health, metrics, traces, systemd |
//! | `security` | TLS and tokens, invalid input from the network |
//! | `encryption` | encryption at rest, rotation of keys, erasure |
//! | `edges` | the limits of memory, time and credentials at every edge |
//! | `memory` | large data sets and large revisions on a node with little memory |
//! | `commands` | the CLI: first steps, `doctor`, pipes, input files, the runbooks |
//! | `dev` | `meshstore dev`: each fault, starts and stops, `dev check`, the fixture |
//! | `transcripts` | every command that the manual shows, with its output |
//! | `released` | the copies of the release number |
//! | `upgrade` | feature levels, peers that are too old, rolling upgrades from the previous release |

mod backups;
mod broker;
mod commands;
mod dev;
mod disks;
mod edges;
mod encryption;
mod faults;
mod lifecycle;
mod members;
mod memory;
mod monitoring;
mod released;
mod security;
mod support;
mod transcripts;
mod upgrade;
