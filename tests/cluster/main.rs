//! Tests with clusters of real processes, which are killed, paused, stopped and restarted while clients write.
//!
//! | helper | purpose |
//! |---|---|
//! | `load` | writes continuously, and records the outcome of each write |
//! | `proof` | compares the data of each node with these records |
//! | `bucket` | an object store for backups |
//!
//! | tests | subject |
//! |---|---|
//! | `faults`, `restarts` | no data is lost when nodes are killed, paused or restarted |
//! | `quiet` | what goes as planned logs no alarm |
//! | `refusals`, `damage` | situations in which a node must refuse to start |
//! | `garbage`, `doors` | invalid input from the network; the limits of memory, time and credentials at every door |
//! | `disk`, `filled`, `failed_syncs` | full and failing disks |
//! | `repair`, `recover` | storage restored from a peer, and the command `recover` |
//! | `copies`, `membership`, `upgrade` | copied or moved data directories, members that join and leave, mixed versions |
//! | `security`, `health`, `stalls` | TLS, monitoring, nodes that run but make no progress |
//! | `first_steps`, `manners` | a node without a file, `init`, `config check`; commands that go on running |
//! | `doctor`, `misdirected`, `pipes` | the command `doctor`; wrong ports and keys with a passphrase; `-` in place of a file |
//! | `systemd`, `traces` | what a node tells systemd, and an OpenTelemetry collector |
//! | `lease_reads` | reads that the leader answers without asking a quorum |
//! | `watches`, `transactions`, `large`, `topology` | watches, held transactions, large messages and topology changes during faults |
//! | `audit`, `indexes`, `migrations`, `retention` | background work of the data broker during faults |
//! | `backup`, `restore`, `extract`, `schedule`, `stores` | backups, and the object stores that hold them |
//! | `released` | the data, answers, commands and gRPC API of earlier releases |
//! | `transcripts`, `runbooks`, `saved` | the command line as documented, the runbooks, and input files as editors save them |
#![cfg(feature = "cli")]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    missing_docs,
    unreachable_pub,
    reason = "a test"
)]

mod audit;
mod backup;
mod bucket;
mod bursts;
mod copies;
mod damage;
mod disk;
mod doctor;
mod doors;
mod extract;
mod failed_syncs;
mod faults;
mod filled;
mod first_steps;
mod garbage;
mod health;
mod indexes;
mod lagging_leader;
mod large;
mod lease_reads;
mod load;
mod manners;
mod membership;
mod migrations;
mod misdirected;
mod pipes;
mod proof;
mod quick_start;
mod quiet;
mod recover;
mod refusals;
mod released;
mod repair;
mod restarts;
mod restore;
mod retention;
mod runbooks;
mod saved;
mod schedule;
mod security;
mod stalls;
mod stores;
mod systemd;
mod topology;
mod traces;
mod transactions;
mod transcripts;
mod upgrade;
mod watches;
